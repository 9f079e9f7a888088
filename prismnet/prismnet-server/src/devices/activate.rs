//! Brings interfaces up and hands ports to their owners.

use std::{collections::BTreeSet, io, sync::Arc};

use prismnet_fabric::reserved::NAT_NETWORK;
use rtnetlink::{LinkUnspec, packet_route::RouteNetlinkMessage};
use uuid::Uuid;

use super::{
    Arranged, DeviceError, DeviceSpecs, Devices, OVERLAY, Purpose, Settled, TO_ROOM, host,
    namespace::{self, Namespace},
};
use crate::{metadata::records::PlugRecord, plan::Plug};

impl Devices {
    /// Puts all interfaces up that are arranged, once the program handles what comes by them.
    pub(crate) fn open(&mut self, wishes: &DeviceSpecs, arranged: &mut Arranged) {
        if let Some(overlay) = arranged.overlay
            && let Err(error) = self.raise(overlay)
        {
            let problem = match error.kind() {
                io::ErrorKind::AddrInUse => DeviceError::NoOverlay(wishes.vxlan_port(), error),
                _ => DeviceError::Change(OVERLAY.to_owned(), error),
            };
            arranged.errors.insert(Purpose::Overlay, problem);
        }
        if let Some(services) = arranged.services
            && let Err(error) = self.raise(services)
        {
            arranged.errors.insert(Purpose::Services, DeviceError::Change(TO_ROOM.to_owned(), error));
        }
        match arranged.here.outsides.get(&NAT_NETWORK) {
            Some(link) => {
                let ready = self
                    .nat
                    .ensure(&mut self.kernel, *link, wishes.vxlan_port())
                    .and_then(|()| self.raise(*link));
                arranged.errors.extend(
                    ready.err().map(|error| (Purpose::Outside(NAT_NETWORK), DeviceError::Nat(error))),
                );
            }
            None => self.nat.remove(),
        }
        for (vni, index) in &arranged.here.outsides {
            let outside = wishes.outsides.get(vni).and_then(|outside| outside.vlan.as_ref());
            // Other interfaces are not PrismNET's to put up.
            if let Some((_, device)) = outside
                && let Err(error) = self.raise(*index)
            {
                let problem = DeviceError::Change(device.clone(), error);
                arranged.errors.insert(Purpose::Outside(*vni), problem);
            }
        }
        for (id, device) in &arranged.here.devices {
            if let Some(plug) = wishes.plugs.get(id)
                && let Err(problem) = self.give(*id, plug, device.interface)
            {
                arranged.errors.insert(Purpose::Port(*id), problem);
            }
        }
    }

    fn raise(&mut self, index: u32) -> io::Result<()> {
        if !self.links.is_up(index) {
            let up = LinkUnspec::new_with_index(index).up().build();
            self.kernel.order(RouteNetlinkMessage::SetLink(up), 0)?;
            self.links.raise(index);
        }
        Ok(())
    }

    /// Gives a port to whom it is for, if that has not happened or the port has changed.
    fn give(&mut self, id: Uuid, plug: &Arc<Plug>, interface: u32) -> Result<(), DeviceError> {
        self.raise(interface).map_err(|error| DeviceError::Change(plug.device.clone(), error))?;
        let known = self.settled.get(&id).filter(|settled| settled.interface == interface);
        let is_down = matches!(plug.place, PlugRecord::Host { index, .. } if !self.links.is_up(index));
        if !is_down && known.is_some_and(|settled| Arc::ptr_eq(&settled.plug, plug)) {
            return Ok(());
        }
        let namespace = match &plug.place {
            PlugRecord::Tap { .. } => None,
            PlugRecord::Host { index, address } => {
                let configured =
                    host::configure(&mut self.kernel, *index, (*address).into(), plug.mtu.into());
                configured.map_err(|error| DeviceError::Change(host::name(*index), error))?;
                None
            }
            PlugRecord::Namespace { path, interface: name } => match Namespace::open(path) {
                Ok(namespace) => {
                    namespace.settle(name, interface, plug)?;
                    namespace::identity(path)
                }
                // Its file is gone, but the namespace is there, or the interface would not be.
                Err(DeviceError::NoNamespace(_)) => None,
                Err(problem) => return Err(problem),
            },
        };
        self.settled.insert(id, Settled { plug: Arc::clone(plug), interface, namespace });
        Ok(())
    }

    /// Takes away all interfaces of the machine's own, and waits until they are gone.
    pub(crate) fn remove(mut self) -> io::Result<()> {
        self.nat.remove();
        let own = self.links.all().filter(|link| link.group | 1 == self.mark | 1).map(|link| link.index);
        let own: BTreeSet<u32> = own.collect();
        let going = self.graves.buried.clone();
        own.difference(&going).for_each(|index| self.bury(*index));
        self.graves.wait(self.mark | 1)?;
        Ok(())
    }
}
