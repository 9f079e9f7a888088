//! Brings interfaces up and configures the guest side of ports.

use std::{collections::BTreeSet, fs, io, sync::Arc, time::Instant};

use prismnet_fabric::reserved::NAT_NETWORK;
use rtnetlink::{LinkUnspec, packet_route::RouteNetlinkMessage};
use uuid::Uuid;

use super::{
    ConfiguredPort, DeviceError, DeviceSpecs, DeviceState, Devices, NAT_LINK, OVERLAY, Purpose,
    SERVICES_LINK, host,
    iptables::Traffic,
    links::Link,
    namespace::{self, Namespace},
};
use crate::{
    metadata::records::PlugRecord,
    plan::{LocalPort, hosts},
};

impl Devices {
    /// Brings up the interfaces in `state`. Call it only after the program is attached to them.
    pub(crate) fn activate(&mut self, specs: &DeviceSpecs, state: &mut DeviceState) {
        if let Some(overlay) = state.overlay
            && let Err(error) = self.bring_up(overlay)
        {
            let device_error = match error.kind() {
                io::ErrorKind::AddrInUse => DeviceError::NoOverlay(specs.vxlan_port(), error),
                _ => DeviceError::Configure(OVERLAY.to_owned(), error),
            };
            state.errors.insert(Purpose::Overlay, device_error);
        }
        if let Some(services) = state.services
            && let Err(device_error) = self.bring_up_services(specs, services)
        {
            state.errors.insert(Purpose::Services, device_error);
        }
        let mut traffic = self.traffic();
        // The cache learns of a new pair's other end only from its event.
        traffic.has_vips |= !state.vips.is_empty();
        self.iptables.ensure(traffic);
        match state.local.outsides.get(&NAT_NETWORK) {
            Some(link) => {
                self.nat.set_forwards(specs.plugs.values().flat_map(|plug| &plug.forwards));
                let result = self
                    .nat
                    .ensure(&mut self.netlink, *link, specs.vxlan_port())
                    .and_then(|()| self.bring_up_nat(*link));
                state.errors.extend(
                    result.err().map(|error| (Purpose::Uplink(NAT_NETWORK), DeviceError::Nat(error))),
                );
            }
            None => self.remove_nat(),
        }
        for (vni, index) in &state.local.outsides {
            let vlan = specs.uplinks.get(vni).and_then(|vlan| vlan.vlan.as_ref());
            // Bring up only our VLAN interfaces. PrismNET does not own the physical ones.
            if let Some((_, device)) = vlan
                && self.links.get_by_name(device).is_some_and(|link| link.index == *index)
                && let Err(error) = isolate_vlan(device).and_then(|()| self.bring_up(*index))
            {
                let device_error = DeviceError::Configure(device.clone(), error);
                state.errors.insert(Purpose::Uplink(*vni), device_error);
            }
        }
        self.activate_lans(state);
        for (id, device) in &state.local.devices {
            if let Some(plug) = specs.plugs.get(id)
                && let Err(device_error) = self.configure_port(*id, plug, device.interface)
            {
                state.errors.insert(Purpose::Port(*id), device_error);
            }
        }
    }

    /// Returns the traffic of the existing interfaces, including those of other nodes in this namespace.
    fn traffic(&self) -> Traffic {
        // The name of a port's device can start with `pnb` too.
        let is_bridge_port = |link: &Link| link.master.is_some() && link.name.starts_with("pnb");
        Traffic {
            has_nat: self.links.get_by_name(NAT_LINK).is_some(),
            has_vips: self.links.all().any(|link| link.name.starts_with("pnh21")),
            has_bridge_ports: self.links.all().any(is_bridge_port),
        }
    }

    /// Leaves the rules alone if they belong to another node in this namespace.
    fn remove_nat(&mut self) {
        if self.links.get_by_name(NAT_LINK).is_none_or(|link| link.group == self.link_group) {
            self.nat.remove();
        }
    }

    fn bring_up(&mut self, index: u32) -> io::Result<()> {
        if !self.links.is_up(index) {
            let up = LinkUnspec::new_with_ifindex(index).up().build();
            self.netlink.execute(RouteNetlinkMessage::SetLink(up), 0)?;
            self.links.mark_up(index);
        }
        Ok(())
    }

    fn bring_up_services(&mut self, specs: &DeviceSpecs, index: u32) -> Result<(), DeviceError> {
        if self.links.is_up(index) {
            return Ok(());
        }
        self.bring_up(index).map_err(|error| DeviceError::Configure(SERVICES_LINK.to_owned(), error))?;
        specs.service_namespace.as_ref().map_or(Ok(()), |namespace| namespace.sync_peer_carrier(index))
    }

    fn bring_up_nat(&mut self, index: u32) -> io::Result<()> {
        if self.links.is_up(index) {
            return Ok(());
        }
        self.bring_up(index)?;
        Link::sync_carrier(&mut self.netlink, hosts::interface_index(NAT_NETWORK))
    }

    /// Brings a port up, and configures its other end if the port is new or changed.
    fn configure_port(&mut self, id: Uuid, plug: &Arc<LocalPort>, interface: u32) -> Result<(), DeviceError> {
        let configure_error = |error| DeviceError::Configure(plug.device.clone(), error);
        self.bring_up(interface).map_err(configure_error)?;
        let previous = self.configured_ports.get(&id).filter(|port| port.interface == interface);
        let is_down = matches!(plug.attachment, PlugRecord::Host { index, .. } if !self.links.is_up(index));
        if !is_down && previous.is_some_and(|port| Arc::ptr_eq(&port.plug, plug)) {
            return Ok(());
        }
        let namespace = match &plug.attachment {
            PlugRecord::Tap { .. } => None,
            PlugRecord::Host { index, address } => {
                let result = host::configure(&mut self.netlink, *index, (*address).into(), plug.mtu.into());
                result.map_err(|error| DeviceError::Configure(host::name(*index), error))?;
                None
            }
            PlugRecord::Namespace { path, interface: name } => match Namespace::open(path) {
                Ok(namespace) => {
                    namespace.configure_peer(name, interface, plug)?;
                    namespace::identity(path)
                }
                // The file is gone, but the namespace must still exist, or the veth pair would be gone too.
                Err(DeviceError::NoNamespace(_)) => None,
                Err(device_error) => return Err(device_error),
            },
        };
        Link::sync_carrier(&mut self.netlink, interface).map_err(configure_error)?;
        self.configured_ports.insert(
            id,
            ConfiguredPort { plug: Arc::clone(plug), interface, namespace, time: Instant::now() },
        );
        Ok(())
    }

    /// Undoes all changes to the host, and waits until our interfaces are gone.
    pub(crate) fn remove(mut self) -> io::Result<()> {
        self.remove_nat();
        self.release_cards(|_| false);
        let owned =
            self.links.all().filter(|link| link.group | 1 == self.link_group | 1).map(|link| link.index);
        let owned: BTreeSet<u32> = owned.collect();
        let deleting = self.deletions.deleting.clone();
        owned.difference(&deleting).for_each(|index| self.schedule_deletion(*index));
        self.deletions.wait(self.link_group | 1)?;
        self.reload()?;
        self.iptables.ensure(self.traffic());
        Ok(())
    }
}

/// Gives our VLAN interface an IPv6 link-local address, with which the kernel resolves the guests' neighbours,
/// and keeps it from taking addresses and routes from the VLAN's router.
fn isolate_vlan(name: &str) -> io::Result<()> {
    let path = |setting: &str| format!("/proc/sys/net/ipv6/conf/{name}/{setting}");
    match ["accept_ra", "addr_gen_mode"].map(|setting| fs::read_to_string(path(setting))) {
        // The kernel has no IPv6.
        [Err(error), _] if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        [Ok(accepts), Ok(mode)] if accepts == "0\n" && mode == "0\n" => return Ok(()),
        _ => {}
    }
    // Switching IPv6 off drops what an earlier release let the interface learn.
    let settings = [
        ("disable_ipv6", "1"),
        ("accept_ra", "0"),
        ("accept_dad", "0"),
        ("addr_gen_mode", "0"),
        ("disable_ipv6", "0"),
    ];
    settings.into_iter().try_for_each(|(setting, value)| fs::write(path(setting), value))
}
