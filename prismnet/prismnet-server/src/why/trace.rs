//! Describes the eBPF program's trace of a packet.
//!
//! What is said here was decided by the program, and not by the networks that [`TenantView`] knows. These have only the names.

use std::net::IpAddr;

use prismnet_ebpf::{Decision, Disposition, TestRun};
use prismnet_fabric::{Mac, Reason, Vni, rows::RuleNumber};
use uuid::Uuid;

use super::{
    End, Question, Step,
    probe::{CLIENT_PORT, HOPS, Traffic},
    report::{name, passed},
    view::TenantView,
};
use crate::{editor::EditError, metadata::records::PortRecord, reconciler::Way, spec::Invalid};

/// A packet that a port could send, and where it is plugged in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Described {
    pub(crate) machine: String,
    pub(crate) port: Uuid,
    pub(crate) frame: Vec<u8>,
}

/// What a machine does with a packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stage {
    pub(crate) steps: Vec<Step>,
    /// Why it is dropped, as metrics have it; empty: it is not.
    pub(crate) reason: &'static str,
    pub(crate) next: Option<Next>,
}

/// The machine that gets a packet, from whom, and for which network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Next {
    pub(crate) machine: String,
    pub(crate) from: IpAddr,
    pub(crate) vni: Vni,
}

impl TenantView {
    /// The packet that a question is about.
    ///
    /// # Errors
    /// When nobody in the networks can send it.
    pub(crate) fn described(&self, question: &Question) -> Result<Described, EditError> {
        let Question { from, to, traffic } = *question;
        let (id, own) = match from {
            End::Port(id) => (id, None),
            End::Host => return Err(Invalid::new("from", "host", "a port").into()),
            End::Address(address) => {
                let accepted = "a port: packets from outside cannot be traced";
                let holder = self.holder(address, None)?;
                let (id, own) = holder.ok_or_else(|| Invalid::new("from", address, accepted))?;
                (id, Some(own))
            }
        };
        let port = self.found(id)?;
        let targets = match to {
            End::Port(id) => self.targets(id)?,
            End::Host => self.node_of(id).into_iter().collect(),
            End::Address(address) => vec![address],
        };
        let ends = targets.into_iter().find_map(|to| {
            let mut addresses = port.addresses.iter().map(|own| own.address);
            let is_like = |address: &IpAddr| address.is_ipv4() == to.is_ipv4();
            let from = own.map_or_else(|| addresses.find(is_like), |own| Some(own).filter(is_like))?;
            Some((from, to))
        });
        let name = self.port_name(id);
        let ends = ends.ok_or_else(|| {
            Invalid::new(
                "to",
                "no address of the sender's family",
                "a destination that the sender can address",
            )
        })?;
        let binding = port.binding.as_ref();
        let binding = binding.ok_or_else(|| Invalid::new("from", name, "a port that is plugged in"))?;
        Ok(Described { machine: binding.machine.clone(), port: id, frame: frame(port.mac, ends, traffic) })
    }

    /// What a machine has done with a packet that has come by some way.
    pub(crate) fn tried(&self, (machine, way): (&str, Way), trial: &TestRun, traffic: Traffic) -> Stage {
        let arrival = trial.steps.iter().find(|step| step.decision == Decision::Receiver);
        let receiver = arrival.and_then(|step| self.at(step.network, step.ends.1));
        let sender = match way {
            Way::Sent(port) => Some(port),
            Way::Received(..) => None,
        };
        let mut steps = Vec::new();
        for step in &trial.steps {
            let (from, to) = step.ends;
            let rule = step.rule.and_then(|number| self.rule(number));
            steps.extend(match step.decision {
                Decision::Sender => sender.map(|id| {
                    passed(
                        format!("port {} sends {traffic} from {from}, as it may", self.port_name(id)),
                        None,
                    )
                }),
                Decision::Receiver => Some(passed(self.arrival(step.network, (from, to), receiver), None)),
                Decision::KnownFlow => Some(passed("it belongs to an established flow".to_owned(), None)),
                Decision::LetOut => sender.and_then(|id| self.let_pass(id, rule, "out")),
                Decision::LetIn => receiver.and_then(|(id, _)| self.let_pass(id, rule, "in")),
            });
        }
        let ends = arrival.map(|step| step.ends);
        let mut next = None;
        let refused = |id: Option<Uuid>, is_sent, other: Option<IpAddr>| {
            id.zip(other).map(|(id, other)| self.refused(id, is_sent, other, traffic).why)
        };
        let (passes, message) = match trial.fate {
            Disposition::Dropped(reason) => {
                let why = match reason {
                    Reason::RefusedOut => {
                        let outside = sender.zip(arrival).filter(|_| receiver.is_none());
                        let closed = outside
                            .and_then(|(id, step)| self.closed(id, step.network, step.ends.1, traffic));
                        closed
                            .map(|blocker| blocker.why)
                            .or_else(|| refused(sender, true, ends.map(|(_, to)| to)))
                    }
                    Reason::RefusedIn => {
                        refused(receiver.map(|(id, _)| id), false, ends.map(|(from, _)| from))
                    }
                    _ => None,
                };
                (false, why.unwrap_or_else(|| format!("{machine} drops it ({})", name(reason))))
            }
            Disposition::Ignored => (false, "it is ignored".to_owned()),
            Disposition::Answered => (true, "the network itself answers".to_owned()),
            Disposition::Served => (true, "the network's services get it".to_owned()),
            Disposition::Released => (true, "it leaves the cloud".to_owned()),
            Disposition::Delivered(_) => {
                let name = receiver.map(|(id, _)| self.port_name(id)).unwrap_or_default();
                (true, format!("port {name} gets it"))
            }
            Disposition::Carried => {
                let binding = receiver.and_then(|(_, port)| port.binding.as_ref());
                let from = self.wanted.hosts.get(machine).copied();
                next = binding.zip(from).zip(arrival).map(|((binding, from), step)| Next {
                    machine: binding.machine.clone(),
                    from,
                    vni: step.network,
                });
                let to = next.as_ref().map_or("a node that has no such port", |next| next.machine.as_str());
                (next.is_some(), format!("{machine} sends it to {to}"))
            }
        };
        steps.push(Step { passes, message, rule: None });
        let reason = match trial.fate {
            Disposition::Dropped(reason) => name(reason),
            _ => "",
        };
        Stage { steps, reason, next }
    }

    /// Where a packet arrives, and from whom it seems to come there.
    fn arrival(
        &self,
        vni: Vni,
        (from, to): (IpAddr, IpAddr),
        receiver: Option<(Uuid, &PortRecord)>,
    ) -> String {
        let network = self.network(vni).map(|(id, _)| self.network_name(id)).unwrap_or_default();
        match receiver {
            Some((id, _)) => {
                format!("{to} is port {} in network {network}, which gets it from {from}", self.port_name(id))
            }
            None => format!("network {network} has a route to {to}, where it comes from {from}"),
        }
    }

    /// The port that has an address in a network.
    fn at(&self, vni: Vni, address: IpAddr) -> Option<(Uuid, &PortRecord)> {
        let (network, _) = self.network(vni)?;
        let mut ports = self.wanted.ports.get(&network)?.iter();
        let has = |port: &PortRecord| port.addresses.iter().any(|own| own.address == address);
        ports.find(|(_, port)| has(port)).map(|(id, port)| (*id, &**port))
    }

    fn rule(&self, number: RuleNumber) -> Option<Uuid> {
        let records = self.wanted.rules.values().flat_map(|records| records.values());
        let mut rules = records.flat_map(|some| some.rules.keys());
        rules.find(|id| id.as_u64_pair().1 == number).copied()
    }
}

/// What a port sends. Without checksums, as nobody gets it.
fn frame(mac: Mac, (from, to): (IpAddr, IpAddr), traffic: Traffic) -> Vec<u8> {
    let ports = |to: u16| [CLIENT_PORT.to_be_bytes(), to.to_be_bytes()].concat();
    let (protocol, body) = match traffic {
        // A SYN without options.
        Traffic::Tcp(to) => (6, [&ports(to)[..], &[0; 8], &[5 << 4, 2, 0xff, 0xff, 0, 0, 0, 0]].concat()),
        Traffic::Udp(to) => (17, [&ports(to)[..], &[0, 8, 0, 0]].concat()),
        Traffic::Ports(protocol, to) => (protocol, [&ports(to)[..], &[0; 8]].concat()),
        Traffic::Ping if from.is_ipv6() => (58, vec![128, 0, 0, 0, 0, 1, 0, 1]),
        Traffic::Ping => (1, vec![8, 0, 0, 0, 0, 1, 0, 1]),
    };
    // Of a few bytes.
    let bytes = |count: usize| u16::try_from(count).unwrap_or_default().to_be_bytes();
    let (kind, head) = match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let rest = [0, 0, 0, 0, HOPS, protocol, 0, 0];
            let head = [&[0x45, 0][..], &bytes(20 + body.len()), &rest].concat();
            ([8, 0], [&head[..], &from.octets(), &to.octets()].concat())
        }
        _ => {
            let octets = |address: IpAddr| match address {
                IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
                IpAddr::V6(address) => address.octets(),
            };
            let head = [&[6 << 4, 0, 0, 0][..], &bytes(body.len()), &[protocol, HOPS]].concat();
            ([0x86, 0xdd], [&head[..], &octets(from), &octets(to)].concat())
        }
    };
    [&Mac::NETWORK.0[..], &mac.0, &kind, &head, &body].concat()
}
