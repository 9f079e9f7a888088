//! Creates and removes interfaces.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    sync::Arc,
};

use photon_addresses::link::is_routable;
use prismnet_fabric::{Device, LocalState, Mac, reserved::NAT_NETWORK};
use prismnet_proto::hosts::alias_interface;
use rtnetlink::{LinkUnspec, packet_route::RouteNetlinkMessage};
use uuid::Uuid;

use super::{
    Arranged, DeviceError, DeviceErrors, DeviceSpecs, Devices, OVERLAY, OWN_MTU, Outside, Purpose, TO_NAT,
    TO_ROOM, addressing, create, host,
    links::Link,
    namespace::Namespace,
    steps::{Form, Steps, steps},
    tap::Tap,
};
use crate::{
    metadata::records::PlugRecord,
    plan::{Plug, hosts},
};

const VETH: &str = "veth";
const TAP: &str = "tun";
const VLAN: &str = "vlan";
const VXLAN: &str = "vxlan";

impl Devices {
    /// Makes all interfaces that are wanted, as far as that is possible, and takes away all others of the machine's own. New ones are not up yet.
    pub(crate) fn arrange(&mut self, wishes: &DeviceSpecs) -> io::Result<Arranged> {
        self.graves.learn(&self.links);
        let mut errors = DeviceErrors::new();
        let wanted = self.wanted(wishes, &mut errors);
        let steps = steps(&wanted, &self.links, self.mark, &self.graves.buried);
        let Steps { bury, resize, make, refused } = steps;
        bury.into_iter().for_each(|index| self.bury(index));
        let mut note = |name: &str, done: Result<(), DeviceError>| {
            errors.extend(done.err().map(|problem| (wanted[name].purpose, problem)));
        };
        for name in refused {
            note(name, self.adopt_prepared(name, wanted[name]));
        }
        for name in resize {
            note(name, self.resize(name, wanted[name].mtu));
        }
        for name in make {
            note(name, self.make(name, wanted[name], wishes));
        }
        self.graves.dig(self.mark | 1)?;
        if self.settled.len() > wishes.plugs.len() {
            self.settled.retain(|id, _| wishes.plugs.contains_key(id));
        }
        let mut arranged = self.arranged(wishes, errors);
        if !wishes.outsides.is_empty() {
            arranged.addresses = addressing::all_addresses(&mut self.kernel)?
                .into_keys()
                .filter(|address| is_routable(*address))
                .collect();
        }
        Ok(arranged)
    }

    /// What is wanted, by names. Of two ports with the same one, one is in trouble.
    fn wanted<'a>(&self, wishes: &'a DeviceSpecs, errors: &mut DeviceErrors) -> HashMap<&'a str, Form> {
        let is_moved = self
            .links
            .named(OVERLAY)
            .and_then(|link| link.vxlan_port)
            .is_some_and(|port| port != wishes.vxlan_port());
        let overlay = Form { purpose: Purpose::Overlay, kind: VXLAN, mtu: OWN_MTU, is_moved };
        let mut wanted = HashMap::with_capacity(2 + wishes.outsides.len() + wishes.plugs.len());
        wanted.insert(OVERLAY, overlay);
        if wishes.outsides.contains_key(&NAT_NETWORK) {
            wanted.insert(
                TO_NAT,
                Form { purpose: Purpose::Outside(NAT_NETWORK), kind: VETH, mtu: OWN_MTU, is_moved: false },
            );
        }
        if wishes.room.is_some() {
            let is_moved = self.links.named(TO_ROOM).is_some_and(|link| self.to_room != Some(link.index));
            let form = Form { purpose: Purpose::Services, kind: VETH, mtu: OWN_MTU, is_moved };
            wanted.insert(TO_ROOM, form);
        }
        for (vni, outside) in &wishes.outsides {
            let Some((_, device)) = &outside.vlan else { continue };
            // Without the interface below, it is told of when all is arranged.
            let Some(below) = self.below(outside) else { continue };
            let is_moved = self.links.named(device).is_some_and(|link| link.other != Some(below.index));
            let form = Form { purpose: Purpose::Outside(*vni), kind: VLAN, mtu: below.mtu, is_moved };
            wanted.insert(device, form);
        }
        for (id, plug) in &wishes.plugs {
            let kind = if matches!(plug.place, PlugRecord::Tap { .. }) { TAP } else { VETH };
            let (purpose, is_moved) = (Purpose::Port(*id), self.is_moved(*id, plug));
            let form = Form { purpose, kind, mtu: plug.mtu.into(), is_moved };
            if let Some(other) = wanted.insert(&plug.device, form) {
                wanted.insert(&plug.device, other);
                errors.insert(purpose, DeviceError::Twice(plug.device.clone()));
            }
        }
        wanted
    }

    /// Whether the interface of a port leads to another place than it is to.
    fn is_moved(&self, id: Uuid, plug: &Arc<Plug>) -> bool {
        let Some(link) = self.links.named(&plug.device) else { return false };
        let settled = self.settled.get(&id).filter(|settled| settled.interface == link.index);
        match (settled, &plug.place) {
            (Some(settled), place) => !Arc::ptr_eq(&settled.plug, plug) && settled.plug.place != *place,
            // An earlier process has plugged it in, or its file leads to another namespace now.
            (None, PlugRecord::Namespace { path, interface }) => {
                let is_there = Namespace::open(path).and_then(|place| place.has(interface, link.index));
                is_there.is_ok_and(|is_there| !is_there)
            }
            (None, PlugRecord::Tap { .. }) => false,
            (None, PlugRecord::Host { index, .. }) => link.other != Some(*index),
        }
    }

    /// The machine's own interface by which it gets outside.
    fn below(&self, outside: &Outside) -> Option<&Link> {
        self.links.named(outside.interface.as_deref()?)
    }

    pub(super) fn bury(&mut self, index: u32) {
        match self.graves.bury(&mut self.kernel, index) {
            Ok(name) => self.links.rename(index, name),
            Err(error) => tracing::warn!(index, %error, "could not remove an unused interface"),
        }
    }

    /// Takes over a tap device that PlasmaVMC has made for a migrating guest, before its port could be bound here. Such a device is down, and
    /// is named after the port.
    fn adopt_prepared(&mut self, name: &str, form: Form) -> Result<(), DeviceError> {
        let is_named = matches!(form.purpose, Purpose::Port(id) if name.starts_with(&format!("pv{:08x}", id.as_u128() & 0xffff_ffff)));
        let is_unused = |link: &Link| link.kind == TAP && link.group == 0 && !self.links.is_up(link.index);
        if form.kind != TAP || !is_named || !self.links.named(name).is_some_and(is_unused) {
            return Err(DeviceError::NotOurs(name.to_owned()));
        }
        let link = create::adopt(&mut self.kernel, name, form.mtu, self.mark);
        self.links.put(link.map_err(|error| DeviceError::Change(name.to_owned(), error))?);
        Ok(())
    }

    fn resize(&mut self, name: &str, mtu: u32) -> Result<(), DeviceError> {
        let resized = LinkUnspec::new_with_name(name).mtu(mtu).build();
        let resized = self.kernel.order(RouteNetlinkMessage::SetLink(resized), 0);
        resized.map_err(|error| DeviceError::Change(name.to_owned(), error))
    }

    fn make(&mut self, name: &str, form: Form, wishes: &DeviceSpecs) -> Result<(), DeviceError> {
        let failed = |error| DeviceError::Make(name.to_owned(), form.kind, error);
        let mut tap = None;
        match form.purpose {
            Purpose::Overlay => {
                create::overlay(&mut self.kernel, name, wishes.vxlan_port(), form.mtu, self.mark)
                    .map_err(failed)?
            }
            Purpose::Outside(NAT_NETWORK) => {
                host::create(&mut self.kernel, name, hosts::interface(NAT_NETWORK), Mac::NETWORK, self.mark)
                    .map_err(failed)?
            }
            Purpose::Outside(vni) => {
                let outside = wishes.outsides.get(&vni);
                let below = outside.and_then(|outside| self.below(outside)).map(|below| below.index);
                let vlan = outside.and_then(|outside| outside.vlan.as_ref());
                if let Some((below, (number, _))) = below.zip(vlan) {
                    let place = (below, *number);
                    create::vlan(&mut self.kernel, name, place, self.mark).map_err(failed)?;
                }
            }
            Purpose::Port(id) => match wishes.plugs.get(&id) {
                Some(plug) => tap = self.plug_in(plug)?,
                None => return Ok(()),
            },
            Purpose::Services => {
                if let Some(room) = &wishes.room {
                    let place = room.descriptor();
                    create::way_to(&mut self.kernel, name, place, form.mtu, self.mark).map_err(failed)?;
                }
            }
        }
        let link = create::adopt(&mut self.kernel, name, form.mtu, self.mark).map_err(failed)?;
        // Only now, so that none is left behind that nobody knows as PrismNET's.
        tap.map_or(Ok(()), Tap::keep).map_err(failed)?;
        tracing::info!(interface = name, "there is a new interface");
        let index = link.index;
        self.links.put(link);
        if let (Purpose::Services, Some(room)) = (form.purpose, &wishes.room) {
            room.settle(index)?;
            self.to_room = Some(index);
        }
        Ok(())
    }

    /// Makes the interface of a port. A device for virtual machines has to be kept.
    fn plug_in(&mut self, plug: &Plug) -> Result<Option<Tap>, DeviceError> {
        match &plug.place {
            PlugRecord::Host { index, .. } => {
                let made = host::create(&mut self.kernel, &plug.device, *index, plug.mac, self.mark);
                made.map(|()| None).map_err(|error| DeviceError::Make(plug.device.clone(), VETH, error))
            }
            PlugRecord::Tap { user, .. } => {
                let made = Tap::create(&plug.device, *user).map(Some);
                made.map_err(|error| DeviceError::Make(plug.device.clone(), TAP, error))
            }
            PlugRecord::Namespace { path, interface } => {
                let namespace = Namespace::open(path)?;
                let place = (namespace.descriptor(), interface.as_str());
                let mut made = create::pair(&mut self.kernel, plug, place, self.mark);
                // The interface that had the name may be one of those that are just being deleted.
                if made.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists)
                    && self.graves.wait(self.mark | 1).unwrap_or_default()
                {
                    made = create::pair(&mut self.kernel, plug, place, self.mark);
                }
                made.map(|()| None).map_err(|error| match error.kind() {
                    io::ErrorKind::AlreadyExists => DeviceError::NameInUse(interface.clone()),
                    io::ErrorKind::InvalidInput => DeviceError::NotNamespace(path.clone()),
                    _ => DeviceError::Make(plug.device.clone(), VETH, error),
                })
            }
        }
    }

    /// What the machine has now.
    fn arranged(&self, wishes: &DeviceSpecs, mut errors: DeviceErrors) -> Arranged {
        let own = |name: &str| self.links.named(name).filter(|link| link.group == self.mark);
        let (mut here, mut vips) = (LocalState::default(), BTreeMap::new());
        for (id, plug) in &wishes.plugs {
            let is_anothers = matches!(errors.get(&Purpose::Port(*id)), Some(DeviceError::Twice(_)));
            if let Some(Link { index, .. }) = own(&plug.device).filter(|_| !is_anothers) {
                let is_namespace = matches!(plug.place, PlugRecord::Namespace { .. });
                here.devices.insert(*id, Device { interface: *index, is_namespace });
                if let PlugRecord::Host { address, .. } = plug.place {
                    vips.extend(alias_interface(address).map(|index| (index, *id)));
                }
            }
        }
        for (vni, outside) in &wishes.outsides {
            let link = match &outside.vlan {
                Some((_, device)) => own(device),
                None => self.below(outside),
            };
            if let Some(link) = link
                && let Some(master) =
                    link.master.and_then(|master| self.links.all().find(|other| other.index == master))
                && master.kind != "vrf"
            {
                errors.insert(
                    Purpose::Outside(*vni),
                    DeviceError::Member(link.name.clone(), master.name.clone()),
                );
                continue;
            }
            if let Some(link) = link {
                here.outsides.insert(*vni, link.index);
                continue;
            }
            let physical = outside.physical.clone();
            let problem = || match &outside.interface {
                Some(interface) => DeviceError::NoInterface(interface.clone(), physical),
                None => DeviceError::NoWayOut(physical),
            };
            errors.entry(Purpose::Outside(*vni)).or_insert_with(problem);
        }
        let [overlay, services] = [OVERLAY, TO_ROOM].map(|name| own(name).map(|link| link.index));
        Arranged {
            here,
            overlay,
            services,
            errors,
            vips,
            addresses: Vec::new(),
            vxlan_port: wishes.vxlan_port(),
        }
    }
}
