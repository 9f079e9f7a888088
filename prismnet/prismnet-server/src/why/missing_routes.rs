//! Finds missing routers, routes and floating IPs between networks and to the outside.

use std::{net::IpAddr, sync::Arc};

use photon_runtime::advice::{Fix, FixKind};
use prismnet_fabric::{Hop, SERVICES, Vni};
use uuid::Uuid;

use super::{
    blockers::Blocker,
    probe::Probe,
    view::{TenantView, name_or_id},
};
use crate::metadata::records::{PortRecord, RouterRecord, SubnetRecord};

/// A subnet and its ID.
struct SubnetRef<'a> {
    id: Uuid,
    subnet: &'a SubnetRecord,
}

impl SubnetRef<'_> {
    fn display_name(&self) -> String {
        name_or_id(&self.subnet.name, self.id)
    }
}

impl TenantView {
    fn subnet_of(&self, port: &PortRecord, address: IpAddr) -> Option<SubnetRef<'_>> {
        let fixed = port.addresses.iter().find(|fixed| fixed.address == address)?;
        self.desired.subnets.get(&fixed.subnet).map(|subnet| SubnetRef { id: fixed.subnet, subnet })
    }

    fn has_interface_in(&self, router: &RouterRecord, network: Uuid) -> bool {
        let mut subnets = router.interfaces.keys().filter_map(|subnet| self.desired.subnets.get(subnet));
        subnets.any(|subnet| subnet.network == network)
    }

    /// Returns the routers on a network that are visible to the caller.
    fn routers(&self, network: Uuid) -> impl Iterator<Item = (Uuid, &Arc<RouterRecord>)> {
        let routers = self.desired.routers.iter();
        let visible = routers
            .filter(move |(id, router)| self.is_visible(**id) && self.has_interface_in(router, network));
        visible.map(|(id, router)| (*id, router))
    }

    /// Explains why there is no route between two existing ports, given as (port, address) pairs. Security
    /// rules are not considered.
    pub(super) fn routing_blocker(&self, from: (Uuid, IpAddr), to: (Uuid, IpAddr)) -> Option<Blocker> {
        let sender = self.desired.port(from.0)?;
        let receiver = self.desired.port(to.0)?;
        let source = self.subnet_of(sender, from.1)?;
        let destination = self.subnet_of(receiver, to.1)?;
        let source_network = self.network_name(source.subnet.network);
        let destination_network = self.network_name(destination.subnet.network);
        let source_cidr = source.subnet.cidr;
        let destination_cidr = destination.subnet.cidr;
        if source_cidr.contains(&destination_cidr) || destination_cidr.contains(&source_cidr) {
            let name = self.port_name(to.0);
            let reason = format!(
                "networks {source_network} and {destination_network} overlap, so no router can connect them"
            );
            return Some(Blocker::new(reason, FixKind::CreateFloatingIp.fix().with("port", &name)));
        }
        let mut common_routers = self
            .routers(source.subnet.network)
            .filter(|(_, router)| self.has_interface_in(router, destination.subnet.network));
        if let Some((id, router)) = common_routers.next() {
            let name = name_or_id(&router.name, id);
            return Some(match router.is_enabled {
                false => {
                    let reason = format!(
                        "router {name}, which connects networks {source_network} and {destination_network}, is disabled"
                    );
                    Blocker::new(reason, FixKind::EnableRouter.fix().with("router", &name))
                }
                true => {
                    let reason = format!(
                        "network {source_network} has a route to {} that bypasses router {name}",
                        to.1
                    );
                    Blocker::new(reason, FixKind::ShowRouter.fix().with("router", &name))
                }
            });
        }
        let reason =
            format!("no router connects network {source_network} with network {destination_network}");
        Some(Blocker::new(reason, self.connect_fix(&source, &destination)))
    }

    /// Returns the fix that connects two subnets. If both already have a router, the gateway addresses
    /// are in use and an explicit port is required.
    fn connect_fix(&self, source: &SubnetRef<'_>, destination: &SubnetRef<'_>) -> Fix {
        let source_router = self.routers(source.subnet.network).next();
        let destination_router = self.routers(destination.subnet.network).next();
        let source_subnet = source.display_name();
        let destination_subnet = destination.display_name();
        let name = |(id, router): (Uuid, &Arc<RouterRecord>)| name_or_id(&router.name, id);
        let connect = |kind: FixKind, router: String, subnet: &str| {
            kind.fix().with("router", router).with("subnet", subnet)
        };
        match (source_router.map(name), destination_router.map(name)) {
            (Some(router), None) => connect(FixKind::ConnectSubnet, router, &destination_subnet),
            (None, Some(router)) => connect(FixKind::ConnectSubnet, router, &source_subnet),
            (Some(router), Some(_)) => connect(FixKind::ConnectSubnetAtPort, router, &destination_subnet),
            (None, None) => {
                FixKind::CreateRouter.fix().with("first", source_subnet).with("second", destination_subnet)
            }
        }
    }

    /// Explains why a packet is not delivered when no visible port has its destination address.
    pub(super) fn unknown_destination_blocker(&self, probe: &Probe) -> Option<Blocker> {
        let Probe { sender, to, .. } = *probe;
        let port = self.desired.port(sender)?;
        if SERVICES.contains(&to) {
            let reason = format!("{to} answers tcp:53, udp:53, tcp:80, tcp:9000 and pings, and nothing else");
            return Some(Blocker::new(reason, None));
        }
        if is_link_local(to) {
            return Some(Blocker::new(format!("link-local addresses such as {to} are not reachable"), None));
        }
        let is_in_sender_network =
            |subnet: &Arc<SubnetRecord>| subnet.network == port.network && subnet.cidr.contains(&to);
        if self.desired.subnets.values().any(is_in_sender_network) {
            return Some(self.unassigned_address_blocker(port.network, to));
        }
        let Some((vni, prefix)) = probe.forward.route else {
            return Some(self.external_route_blocker(port, probe));
        };
        let hop = self.fabric.networks.get(&vni)?.routes.get(&prefix)?;
        Some(match hop {
            Hop::Network(next) => self.unassigned_address_blocker(self.network(*next)?.0, to),
            Hop::Port(next) => {
                let reason =
                    format!("the route to {prefix} has next hop {next}, but no active port has that address");
                Blocker::new(reason, FixKind::ListPorts.fix())
            }
            Hop::Outside { network, .. } => match self.is_gateway(*network, to) {
                true => self.unassigned_address_blocker(self.network(*network)?.0, to),
                false if to.is_ipv6() => {
                    let router =
                        self.routers(port.network).next().map(|(id, router)| name_or_id(&router.name, id));
                    let external = self.network_name(self.network(*network)?.0);
                    let fix =
                        FixKind::SetGateway.fix().with_optional("router", router).with("network", external);
                    Blocker::new("no operator has allowed the subnet to be routed outside", fix)
                }
                false => {
                    let name = self.port_name(sender);
                    let reason =
                        format!("port {name} has no floating IP, and no router provides source NAT for it");
                    Blocker::new(reason, FixKind::CreateFloatingIp.fix().with("port", &name))
                }
            },
        })
    }

    fn is_gateway(&self, vni: Vni, address: IpAddr) -> bool {
        self.fabric.networks.get(&vni).is_some_and(|network| network.gateways.contains(&address))
    }

    /// Explains that an address in a network is unassigned or belongs to a router.
    fn unassigned_address_blocker(&self, id: Uuid, address: IpAddr) -> Blocker {
        let vni = self.desired.networks.get(&id).map(|network| network.vni);
        if vni.is_some_and(|vni| self.is_gateway(vni, address)) {
            return Blocker::new(format!("{address} belongs to a router, which answers only pings"), None);
        }
        let name = self.network_name(id);
        let fix = FixKind::ListNetworkPorts.fix().with("network", &name);
        Blocker::new(format!("no port in network {name} has the address {address}"), fix)
    }

    /// Explains why there is no route to an external network.
    fn external_route_blocker(&self, port: &PortRecord, probe: &Probe) -> Blocker {
        let network = self.network_name(port.network);
        let external = self.external_network_name();
        let subnet = self.subnet_of(port, probe.from).map(|subnet_ref| subnet_ref.display_name());
        let Some((id, router)) = self.routers(port.network).next() else {
            let reason = format!("no router connects network {network} to {}", probe.to);
            let fix = FixKind::CreateGateway
                .fix()
                .with_optional("subnet", subnet)
                .with_optional("network", external);
            return Blocker::new(reason, fix);
        };
        let name = name_or_id(&router.name, id);
        if !router.is_enabled {
            let fix = FixKind::EnableRouter.fix().with("router", &name);
            return Blocker::new(format!("router {name} is disabled"), fix);
        }
        match &router.outside {
            None => {
                let fix = FixKind::SetGateway.fix().with("router", &name).with_optional("network", external);
                Blocker::new(format!("router {name} has no external gateway"), fix)
            }
            Some(outside) => {
                let external = self.network_name(outside.network);
                let family = if probe.to.is_ipv6() { "IPv6" } else { "IPv4" };
                let reason =
                    format!("router {name} has its gateway in network {external}, which has no {family}");
                Blocker::new(reason, FixKind::CreateSubnet.fix().with("network", external))
            }
        }
    }

    /// Returns the name of the external network, if there is exactly one.
    fn external_network_name(&self) -> Option<String> {
        let mut external = self.desired.networks.iter().filter(|(_, network)| network.is_external);
        match (external.next(), external.next()) {
            (Some((id, network)), None) => Some(name_or_id(&network.name, *id)),
            _ => None,
        }
    }

    /// Returns a blocker if an external network has no physical network and so cannot carry traffic to or
    /// from the outside.
    pub(super) fn missing_uplink_blocker(&self, network: Uuid) -> Option<Blocker> {
        let record = self
            .desired
            .networks
            .get(&network)
            .filter(|network| network.physical.is_none() && network.lan.is_none())?;
        let name = name_or_id(&record.name, network);
        let reason = format!(
            "external network {name} has no uplink, because it was created without a physical network"
        );
        Some(Blocker::new(reason, None))
    }
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}
