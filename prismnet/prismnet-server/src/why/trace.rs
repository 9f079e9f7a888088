//! Describes the eBPF program's trace of a packet.
//!
//! All decisions come from the program. [`TenantView`] only supplies the names of resources.

use std::net::IpAddr;

use prismnet_ebpf::{Decision, Disposition, TestRun};
use prismnet_fabric::{Mac, Reason, Vni, rows::RuleNumber};
use uuid::Uuid;

use super::{
    QueryEndpoint, ReachabilityQuery, Step,
    probe::{CLIENT_PORT, HOP_LIMIT, Traffic},
    report::{passing_step, reason_label},
    view::TenantView,
};
use crate::{editor::EditError, metadata::records::PortRecord, reconciler::PacketOrigin, spec::InvalidField};

/// A test frame, with the sending port and its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TracePacket {
    pub(crate) node: String,
    pub(crate) port: Uuid,
    pub(crate) frame: Vec<u8>,
}

/// The trace of a packet on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeTrace {
    pub(crate) steps: Vec<Step>,
    /// The drop reason, as a metric label. Empty if the packet is not dropped.
    pub(crate) reason: &'static str,
    pub(crate) next: Option<TunnelHop>,
}

/// The node that a packet is tunnelled to, with the tunnel's source address and VNI.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TunnelHop {
    pub(crate) node: String,
    pub(crate) from: IpAddr,
    pub(crate) vni: Vni,
}

impl TenantView {
    /// Builds the test packet for a query. Fails if no attached port can send it.
    pub(crate) fn trace_packet(&self, query: &ReachabilityQuery) -> Result<TracePacket, EditError> {
        let ReachabilityQuery { from, to, traffic } = *query;
        let (id, source_address) = match from {
            QueryEndpoint::Port(id) => (id, None),
            QueryEndpoint::Host => return Err(InvalidField::new("from", "host", "a port").into()),
            QueryEndpoint::Address(address) => {
                let accepted = "a port: packets from outside cannot be traced";
                let holder = self.find_port_by_address(address, None)?;
                let (id, source_address) =
                    holder.ok_or_else(|| InvalidField::new("from", address, accepted))?;
                (id, Some(source_address))
            }
        };
        let port = self.require_port(id)?;
        if self.desired.networks.get(&port.network).is_some_and(|network| network.lan.is_some()) {
            let accepted = "a port outside LAN networks; use photon net why and photon net flows there";
            return Err(InvalidField::new("from", self.port_name(id), accepted).into());
        }
        let targets = match to {
            QueryEndpoint::Port(id) => self.target_addresses(id)?,
            QueryEndpoint::Host => self.node_address(id).into_iter().collect(),
            QueryEndpoint::Address(address) => vec![address],
        };
        let endpoints = targets.into_iter().find_map(|to| {
            let mut addresses = port.addresses.iter().map(|fixed| fixed.address);
            let is_same_family = |address: &IpAddr| address.is_ipv4() == to.is_ipv4();
            let from = source_address.map_or_else(
                || addresses.find(is_same_family),
                |source_address| Some(source_address).filter(is_same_family),
            )?;
            Some((from, to))
        });
        let name = self.port_name(id);
        let endpoints = endpoints.ok_or_else(|| {
            InvalidField::new(
                "to",
                "no address of the sender's family",
                "a destination that the sender can address",
            )
        })?;
        let binding = port.binding.as_ref();
        let binding = binding.ok_or_else(|| InvalidField::new("from", name, "an attached port"))?;
        Ok(TracePacket {
            node: binding.machine.clone(),
            port: id,
            frame: build_frame(port.mac, endpoints, traffic),
        })
    }

    /// Describes the result of running a test packet on a node.
    pub(crate) fn describe_test_run(
        &self,
        (node, origin): (&str, PacketOrigin),
        test_run: &TestRun,
        traffic: Traffic,
    ) -> NodeTrace {
        let arrival = test_run.steps.iter().find(|step| step.decision == Decision::Receiver);
        let receiver = arrival.and_then(|step| self.port_with_address(step.network, step.ends.1));
        let sender = match origin {
            PacketOrigin::Sent(port) => Some(port),
            PacketOrigin::Received(..) => None,
        };
        let mut steps = Vec::new();
        for step in &test_run.steps {
            let (from, to) = step.ends;
            let rule = step.rule.and_then(|number| self.rule_id(number));
            steps.extend(match step.decision {
                Decision::Sender => sender.map(|id| {
                    passing_step(
                        format!(
                            "port {} sends {traffic} from {from}: source address allowed",
                            self.port_name(id)
                        ),
                        None,
                    )
                }),
                Decision::Receiver => {
                    Some(passing_step(self.describe_arrival(step.network, (from, to), receiver), None))
                }
                Decision::KnownFlow => {
                    Some(passing_step("the packet belongs to an established flow".to_owned(), None))
                }
                Decision::LetOut => sender.and_then(|id| self.allow_step(id, rule, "egress")),
                Decision::LetIn => receiver.and_then(|(id, _)| self.allow_step(id, rule, "ingress")),
            });
        }
        let endpoints = arrival.map(|step| step.ends);
        let mut next = None;
        let denial_reason = |id: Option<Uuid>, is_egress, peer: Option<IpAddr>| {
            id.zip(peer).map(|(id, peer)| self.security_group_blocker(id, is_egress, peer, traffic).reason)
        };
        let (passes, message) = match test_run.fate {
            Disposition::Dropped(reason) => {
                let explanation = match reason {
                    Reason::RefusedOut => {
                        let outside = sender.zip(arrival).filter(|_| receiver.is_none());
                        let access_blocker = outside.and_then(|(id, step)| {
                            self.access_blocker(id, step.network, step.ends.1, traffic)
                        });
                        access_blocker
                            .map(|blocker| blocker.reason)
                            .or_else(|| denial_reason(sender, true, endpoints.map(|(_, to)| to)))
                    }
                    Reason::RefusedIn => {
                        denial_reason(receiver.map(|(id, _)| id), false, endpoints.map(|(from, _)| from))
                    }
                    _ => None,
                };
                (
                    false,
                    explanation
                        .unwrap_or_else(|| format!("{node} drops the packet ({})", reason_label(reason))),
                )
            }
            Disposition::Ignored => (false, "the packet is ignored".to_owned()),
            Disposition::Answered => (true, "answered by the virtual network".to_owned()),
            Disposition::Served => (true, "delivered to the guest services".to_owned()),
            Disposition::Released => (true, "the packet leaves the cloud".to_owned()),
            Disposition::Delivered(_) => {
                let name = receiver.map(|(id, _)| self.port_name(id)).unwrap_or_default();
                (true, format!("delivered to port {name}"))
            }
            Disposition::Carried => {
                let binding = receiver.and_then(|(_, port)| port.binding.as_ref());
                let from = self.desired.hosts.get(node).copied();
                next = binding.zip(from).zip(arrival).map(|((binding, from), step)| TunnelHop {
                    node: binding.machine.clone(),
                    from,
                    vni: step.network,
                });
                let to = next.as_ref().map_or("a node that has no such port", |next| next.node.as_str());
                (next.is_some(), format!("{node} tunnels the packet to {to}"))
            }
        };
        steps.push(Step { passes, message, rule: None });
        let reason = match test_run.fate {
            Disposition::Dropped(reason) => reason_label(reason),
            _ => "",
        };
        NodeTrace { steps, reason, next }
    }

    /// Describes a packet's destination and the source address that the receiver sees.
    fn describe_arrival(
        &self,
        vni: Vni,
        (from, to): (IpAddr, IpAddr),
        receiver: Option<(Uuid, &PortRecord)>,
    ) -> String {
        let network = self.network(vni).map(|(id, _)| self.network_name(id)).unwrap_or_default();
        match receiver {
            Some((id, _)) => {
                format!(
                    "{to} is port {} in network {network}, which sees the source address {from}",
                    self.port_name(id)
                )
            }
            None => format!("network {network} has a route to {to}, with the source address {from}"),
        }
    }

    /// The port that has an address in a network.
    fn port_with_address(&self, vni: Vni, address: IpAddr) -> Option<(Uuid, &PortRecord)> {
        let (network, _) = self.network(vni)?;
        let mut ports = self.desired.ports.get(&network)?.iter();
        let has_address = |port: &PortRecord| port.addresses.iter().any(|fixed| fixed.address == address);
        ports.find(|(_, port)| has_address(port)).map(|(id, port)| (*id, &**port))
    }

    fn rule_id(&self, number: RuleNumber) -> Option<Uuid> {
        let records = self.desired.rules.values().flat_map(|records| records.values());
        let mut rules = records.flat_map(|page| page.rules.keys());
        rules.find(|id| id.as_u64_pair().1 == number).copied()
    }
}

/// Builds a test frame. It needs no checksums because it is never delivered.
fn build_frame(mac: Mac, (from, to): (IpAddr, IpAddr), traffic: Traffic) -> Vec<u8> {
    let ports = |to: u16| [CLIENT_PORT.to_be_bytes(), to.to_be_bytes()].concat();
    let (protocol, body) = match traffic {
        // A SYN without options.
        Traffic::Tcp(to) => (6, [&ports(to)[..], &[0; 8], &[5 << 4, 2, 0xff, 0xff, 0, 0, 0, 0]].concat()),
        Traffic::Udp(to) => (17, [&ports(to)[..], &[0, 8, 0, 0]].concat()),
        Traffic::Ports(protocol, to) => (protocol, [&ports(to)[..], &[0; 8]].concat()),
        Traffic::Ping if from.is_ipv6() => (58, vec![128, 0, 0, 0, 0, 1, 0, 1]),
        Traffic::Ping => (1, vec![8, 0, 0, 0, 0, 1, 0, 1]),
    };
    // The lengths are small, so the conversion cannot fail.
    let length_field = |count: usize| u16::try_from(count).unwrap_or_default().to_be_bytes();
    let (ether_type, header) = match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let rest = [0, 0, 0, 0, HOP_LIMIT, protocol, 0, 0];
            let header = [&[0x45, 0][..], &length_field(20 + body.len()), &rest].concat();
            ([8, 0], [&header[..], &from.octets(), &to.octets()].concat())
        }
        _ => {
            let octets = |address: IpAddr| match address {
                IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
                IpAddr::V6(address) => address.octets(),
            };
            let header = [&[6 << 4, 0, 0, 0][..], &length_field(body.len()), &[protocol, HOP_LIMIT]].concat();
            ([0x86, 0xdd], [&header[..], &octets(from), &octets(to)].concat())
        }
    };
    [&Mac::NETWORK.0[..], &mac.0, &ether_type, &header, &body].concat()
}
