//! Creates and removes interfaces.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    sync::Arc,
};

use photon_addresses::link::is_routable;
use prismnet_fabric::{
    Device, LocalState, Mac, Vni,
    reserved::{NAT_NETWORK, ROUTED_NETWORK},
};
use prismnet_proto::hosts::alias_interface;
use rtnetlink::{LinkUnspec, packet_route::RouteNetlinkMessage};
use uuid::Uuid;

use super::{
    DeviceError, DeviceErrors, DeviceSpecs, DeviceState, Devices, INTERNAL_MTU, NAT_LINK, OVERLAY, Purpose,
    SERVICES_LINK, Uplink, addressing, create, host,
    links::Link,
    namespace::Namespace,
    routes,
    steps::{LinkSpec, Steps, plan_steps},
    tap::Tap,
};
use crate::{
    metadata::records::PlugRecord,
    plan::{LocalPort, hosts},
};

const VETH: &str = "veth";
const TAP: &str = "tun";
const VLAN: &str = "vlan";
const VXLAN: &str = "vxlan";

impl Devices {
    /// Creates the desired interfaces where possible, and deletes our other ones. New interfaces stay down.
    pub(crate) fn reconcile(&mut self, specs: &DeviceSpecs) -> io::Result<DeviceState> {
        self.deletions.prune(&self.links);
        let mut errors = DeviceErrors::new();
        let desired = self.desired_links(specs, &mut errors);
        let steps = plan_steps(&desired, &self.links, self.link_group, &self.deletions.deleting);
        let Steps { delete, set_mtu, create, conflicts } = steps;
        delete.into_iter().for_each(|index| self.schedule_deletion(index));
        let mut record_error = |name: &str, result: Result<(), DeviceError>| {
            errors.extend(result.err().map(|error| (desired[name].purpose, error)));
        };
        for name in conflicts {
            record_error(name, self.adopt_prepared(name, desired[name]));
        }
        for name in set_mtu {
            record_error(name, self.set_mtu(name, desired[name].mtu));
        }
        for name in create {
            record_error(name, self.create_link(name, desired[name], specs));
        }
        self.deletions.start_worker(self.link_group | 1)?;
        if self.configured_ports.len() > specs.plugs.len() {
            self.configured_ports.retain(|id, _| specs.plugs.contains_key(id));
        }
        let mut state = self.collect_state(specs, errors);
        self.claim_cards(&mut state)?;
        if specs.uplinks.contains_key(&ROUTED_NETWORK) {
            let routes = routes::read(&mut self.netlink)?;
            match self.routed_uplink(&routes, &state.local.outsides) {
                Ok(index) => drop(state.local.outsides.insert(ROUTED_NETWORK, index)),
                Err(error) => drop(state.errors.insert(Purpose::Uplink(ROUTED_NETWORK), error)),
            }
        }
        if !specs.uplinks.is_empty() {
            state.addresses = addressing::all_addresses(&mut self.netlink)?
                .into_keys()
                .filter(|address| is_routable(*address))
                .collect();
        }
        Ok(state)
    }

    /// Returns the desired links by name. If two ports use the same name, the second gets an error.
    fn desired_links<'a>(
        &self,
        specs: &'a DeviceSpecs,
        errors: &mut DeviceErrors,
    ) -> HashMap<&'a str, LinkSpec> {
        let current_port = self.links.get_by_name(OVERLAY).and_then(|link| link.vxlan_port);
        let must_recreate = current_port.is_some_and(|port| port != specs.vxlan_port());
        let overlay = LinkSpec { purpose: Purpose::Overlay, kind: VXLAN, mtu: INTERNAL_MTU, must_recreate };
        let mut desired = HashMap::with_capacity(2 + specs.uplinks.len() + specs.plugs.len());
        desired.insert(OVERLAY, overlay);
        if specs.uplinks.contains_key(&NAT_NETWORK) {
            desired.insert(
                NAT_LINK,
                LinkSpec {
                    purpose: Purpose::Uplink(NAT_NETWORK),
                    kind: VETH,
                    mtu: INTERNAL_MTU,
                    must_recreate: false,
                },
            );
        }
        if specs.service_namespace.is_some() {
            let must_recreate = self
                .links
                .get_by_name(SERVICES_LINK)
                .is_some_and(|link| self.services_link != Some(link.index));
            let spec = LinkSpec { purpose: Purpose::Services, kind: VETH, mtu: INTERNAL_MTU, must_recreate };
            desired.insert(SERVICES_LINK, spec);
        }
        for (vni, uplink) in &specs.uplinks {
            let Some((_, device)) = &uplink.vlan else { continue };
            // A missing parent interface is reported later, when the state is collected.
            let Some(parent) = self.physical_link(uplink).filter(|_| self.host_vlan(uplink).is_none()) else {
                continue;
            };
            let must_recreate =
                self.links.get_by_name(device).is_some_and(|link| link.peer_or_parent != Some(parent.index));
            let spec =
                LinkSpec { purpose: Purpose::Uplink(*vni), kind: VLAN, mtu: parent.mtu, must_recreate };
            desired.insert(device, spec);
        }
        desired.extend(self.desired_patches(specs));
        for (id, plug) in &specs.plugs {
            let kind = if matches!(plug.attachment, PlugRecord::Tap { .. }) { TAP } else { VETH };
            let purpose = Purpose::Port(*id);
            let must_recreate = self.must_recreate(*id, plug);
            let spec = LinkSpec { purpose, kind, mtu: plug.mtu.into(), must_recreate };
            if let Some(first) = desired.insert(&plug.device, spec) {
                desired.insert(&plug.device, first);
                errors.insert(purpose, DeviceError::DuplicateDevice(plug.device.clone()));
            }
        }
        desired
    }

    /// Returns whether a port's existing interface is connected to the wrong place.
    fn must_recreate(&self, id: Uuid, plug: &Arc<LocalPort>) -> bool {
        let Some(link) = self.links.get_by_name(&plug.device) else { return false };
        let configured =
            self.configured_ports.get(&id).filter(|configured| configured.interface == link.index);
        match (configured, &plug.attachment) {
            (Some(configured), place) => {
                !Arc::ptr_eq(&configured.plug, plug) && configured.plug.attachment != *place
            }
            // An earlier process attached the port, or the path now refers to another namespace.
            (None, PlugRecord::Namespace { path, interface }) => {
                let has_peer =
                    Namespace::open(path).and_then(|namespace| namespace.has_peer(interface, link.index));
                has_peer.is_ok_and(|has_peer| !has_peer)
            }
            (None, PlugRecord::Tap { .. }) => false,
            (None, PlugRecord::Host { index, .. }) => link.peer_or_parent != Some(*index),
        }
    }

    fn physical_link(&self, uplink: &Uplink) -> Option<&Link> {
        self.links.get_by_name(uplink.interface.as_deref()?)
    }

    /// Returns the host's own interface in an uplink's VLAN. A card can have only one per VLAN.
    fn host_vlan(&self, uplink: &Uplink) -> Option<&Link> {
        let (vlan, _) = uplink.vlan.as_ref()?;
        let parent = self.physical_link(uplink)?.index;
        let mut foreign = self.links.all().filter(|link| link.group | 1 != self.link_group | 1);
        foreign.find(|link| link.vlan == Some(*vlan) && link.peer_or_parent == Some(parent))
    }

    /// Returns the interface of the IPv6 default route. An interface can be the uplink of only one network.
    fn routed_uplink(
        &self,
        routes: &[routes::Route],
        uplinks: &BTreeMap<Vni, u32>,
    ) -> Result<u32, DeviceError> {
        let link = routes::ipv6_default_interface(routes).and_then(|index| self.links.get(index));
        let link = link.ok_or(DeviceError::NoIpv6Route)?;
        match uplinks.values().any(|index| *index == link.index) {
            true => Err(DeviceError::UplinkInUse(link.name.clone())),
            false => Ok(link.index),
        }
    }

    pub(super) fn schedule_deletion(&mut self, index: u32) {
        match self.deletions.enqueue(&mut self.netlink, index) {
            Ok(name) => self.links.rename(index, name),
            Err(error) => tracing::warn!(index, %error, "could not remove an unused interface"),
        }
    }

    /// Adopts a TAP device that PlasmaVMC created for a migrating guest before its port could be bound here.
    /// Such a device is down and is named after the port.
    fn adopt_prepared(&mut self, name: &str, spec: LinkSpec) -> Result<(), DeviceError> {
        let prefix = |id: Uuid| format!("pv{:08x}", id.as_u128() & 0xffff_ffff);
        let is_named_after_port = matches!(spec.purpose, Purpose::Port(id) if name.starts_with(&prefix(id)));
        let is_unused = |link: &Link| link.kind == TAP && link.group == 0 && !self.links.is_up(link.index);
        if spec.kind != TAP || !is_named_after_port || !self.links.get_by_name(name).is_some_and(is_unused) {
            return Err(DeviceError::ForeignInterface(name.to_owned()));
        }
        let link = create::adopt(&mut self.netlink, name, spec.mtu, self.link_group);
        self.links.put(link.map_err(|error| DeviceError::Configure(name.to_owned(), error))?);
        Ok(())
    }

    fn set_mtu(&mut self, name: &str, mtu: u32) -> Result<(), DeviceError> {
        let message = LinkUnspec::new_with_name(name).mtu(mtu).build();
        let result = self.netlink.execute(RouteNetlinkMessage::SetLink(message), 0);
        result.map_err(|error| DeviceError::Configure(name.to_owned(), error))
    }

    fn create_link(&mut self, name: &str, spec: LinkSpec, specs: &DeviceSpecs) -> Result<(), DeviceError> {
        let create_error = |error| DeviceError::Create(name.to_owned(), spec.kind, error);
        let mut tap = None;
        match spec.purpose {
            Purpose::Overlay => {
                create::overlay(&mut self.netlink, name, specs.vxlan_port(), spec.mtu, self.link_group)
                    .map_err(create_error)?
            }
            Purpose::Uplink(NAT_NETWORK) => host::create(
                &mut self.netlink,
                name,
                hosts::interface_index(NAT_NETWORK),
                Mac::NETWORK,
                self.link_group,
            )
            .map_err(create_error)?,
            Purpose::Uplink(vni) if specs.lans.contains_key(&vni) => {
                self.create_patch(&specs.lans[&vni]).map_err(create_error)?;
            }
            Purpose::Uplink(vni) => {
                let uplink = specs.uplinks.get(&vni);
                let parent = uplink.and_then(|uplink| self.physical_link(uplink)).map(|parent| parent.index);
                let vlan = uplink.and_then(|uplink| uplink.vlan.as_ref());
                if let Some((parent, (vlan_id, _))) = parent.zip(vlan) {
                    let parent_and_id = (parent, *vlan_id);
                    create::vlan(&mut self.netlink, name, parent_and_id, self.link_group)
                        .map_err(create_error)?;
                }
            }
            Purpose::Port(id) => match specs.plugs.get(&id) {
                Some(plug) => tap = self.create_port_link(plug)?,
                None => return Ok(()),
            },
            Purpose::Services => {
                if let Some(namespace) = &specs.service_namespace {
                    let namespace_fd = namespace.descriptor();
                    create::services_link(&mut self.netlink, name, namespace_fd, spec.mtu, self.link_group)
                        .map_err(create_error)?;
                }
            }
        }
        let link = create::adopt(&mut self.netlink, name, spec.mtu, self.link_group).map_err(create_error)?;
        // Persist a TAP device only once it is in our link group, so that no unmarked device can leak.
        tap.map_or(Ok(()), Tap::persist).map_err(create_error)?;
        tracing::info!(interface = name, "created an interface");
        let index = link.index;
        self.links.put(link);
        if let (Purpose::Services, Some(namespace)) = (spec.purpose, &specs.service_namespace) {
            namespace.configure_peer(index)?;
            self.services_link = Some(index);
        }
        Ok(())
    }

    /// Creates a port's interface. The caller must persist a returned TAP device.
    fn create_port_link(&mut self, plug: &LocalPort) -> Result<Option<Tap>, DeviceError> {
        match &plug.attachment {
            PlugRecord::Host { index, .. } => {
                let result = host::create(&mut self.netlink, &plug.device, *index, plug.mac, self.link_group);
                result.map(|()| None).map_err(|error| DeviceError::Create(plug.device.clone(), VETH, error))
            }
            PlugRecord::Tap { user, .. } => {
                let result = Tap::create(&plug.device, *user).map(Some);
                result.map_err(|error| DeviceError::Create(plug.device.clone(), TAP, error))
            }
            PlugRecord::Namespace { path, interface } => {
                let namespace = Namespace::open(path)?;
                let peer = (namespace.descriptor(), interface.as_str());
                let mut result = create::veth_pair(&mut self.netlink, plug, peer, self.link_group);
                // The name may still belong to an interface that is being deleted.
                if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists)
                    && self.deletions.wait(self.link_group | 1).unwrap_or_default()
                {
                    result = create::veth_pair(&mut self.netlink, plug, peer, self.link_group);
                }
                result.map(|()| None).map_err(|error| match error.kind() {
                    io::ErrorKind::AlreadyExists => DeviceError::NameInUse(interface.clone()),
                    io::ErrorKind::InvalidInput => DeviceError::NotNamespace(path.clone()),
                    _ => DeviceError::Create(plug.device.clone(), VETH, error),
                })
            }
        }
    }

    fn collect_state(&self, specs: &DeviceSpecs, mut errors: DeviceErrors) -> DeviceState {
        let owned_link =
            |name: &str| self.links.get_by_name(name).filter(|link| link.group == self.link_group);
        let mut local = LocalState::default();
        let mut vips = BTreeMap::new();
        for (id, plug) in &specs.plugs {
            let is_duplicate =
                matches!(errors.get(&Purpose::Port(*id)), Some(DeviceError::DuplicateDevice(_)));
            if let Some(Link { index, .. }) = owned_link(&plug.device).filter(|_| !is_duplicate) {
                let is_namespace = matches!(plug.attachment, PlugRecord::Namespace { .. });
                local.devices.insert(*id, Device { interface: *index, is_namespace });
                if let PlugRecord::Host { address, .. } = plug.attachment {
                    vips.extend(alias_interface(address).map(|index| (index, *id)));
                }
            }
        }
        for (vni, uplink) in specs.uplinks.iter().filter(|(vni, _)| **vni != ROUTED_NETWORK) {
            let link = match &uplink.vlan {
                Some((_, device)) => owned_link(device).or_else(|| self.host_vlan(uplink)),
                None => self.physical_link(uplink),
            };
            if let Some(link) = link
                && let Some(master) =
                    link.master.and_then(|master| self.links.all().find(|other| other.index == master))
                && master.kind != "vrf"
            {
                errors.insert(
                    Purpose::Uplink(*vni),
                    DeviceError::HasMaster(link.name.clone(), master.name.clone()),
                );
                continue;
            }
            if let Some(link) = link {
                local.outsides.insert(*vni, link.index);
                continue;
            }
            let physical = uplink.physical.clone();
            let error = || match &uplink.interface {
                Some(interface) => DeviceError::NoInterface(interface.clone(), physical),
                None => DeviceError::NoUplink(physical),
            };
            errors.entry(Purpose::Uplink(*vni)).or_insert_with(error);
        }
        let overlay = owned_link(OVERLAY).map(|link| link.index);
        let services = owned_link(SERVICES_LINK).map(|link| link.index);
        DeviceState {
            local,
            overlay,
            services,
            lans: self.collect_lans(specs, &mut errors),
            errors,
            vips,
            addresses: Vec::new(),
            vxlan_port: specs.vxlan_port(),
        }
    }
}
