//! The report on a packet: its verdict and each deciding step.

use std::net::IpAddr;

use prismnet_fabric::{Explanation, REASONS, Reason, Verdict, reserved::NAT_NETWORK};
use uuid::Uuid;

use super::{
    Diagnosis, Ends, Outcome, Step,
    blockers::Blocker,
    probe::{Probe, is_stranger},
    view::TenantView,
};

/// What becomes of packets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PacketReport {
    Reached,
    OneWay(Blocker),
    Stopped(Blocker),
    /// With what is known of where they are then.
    Beyond(String),
}

impl Ends {
    /// Nothing gets from one end to the other one, whatever is sent.
    pub(super) fn stopped(&self, obstacle: Blocker) -> Diagnosis {
        let message = self.sentence(&PacketReport::Stopped(obstacle.clone()));
        let steps = vec![Step { passes: false, message: obstacle.why, rule: None }];
        let (remedy, outcome) = (obstacle.remedy, Outcome::Stopped);
        Diagnosis { outcome, message, remedy, steps, addresses: None, reason: "" }
    }

    fn sentence(&self, fate: &PacketReport) -> String {
        let Self { from, to, traffic } = self;
        match fate {
            PacketReport::Reached => format!("{from} reaches {to} with {traffic}"),
            PacketReport::OneWay(Blocker { why, .. }) => {
                format!("{from} reaches {to} with {traffic}, but answers do not come back: {why}")
            }
            PacketReport::Stopped(Blocker { why, .. }) => {
                format!("{from} does not reach {to} with {traffic}: {why}")
            }
            PacketReport::Beyond(place) => format!("{from} may send {traffic} to {to}, {place}"),
        }
    }
}

impl TenantView {
    /// What becomes of a packet, and why. `named`: the port that it is for, whatever its address says.
    pub(super) fn fate(&self, trip: &Probe, named: Option<Uuid>) -> PacketReport {
        if let Some(named) = named.filter(|_| trip.receiver() != named) {
            return PacketReport::Stopped(self.missed(trip, named));
        }
        if let Some(blocker) = self.closed_to_probe(trip) {
            return PacketReport::Stopped(blocker);
        }
        match trip.there.verdict {
            Verdict::Answered | Verdict::Services => PacketReport::Reached,
            Verdict::Delivered { to, .. } if is_stranger(to) => {
                let place = "which may belong to another project, whose rules are not visible to you";
                PacketReport::Beyond(place.to_owned())
            }
            Verdict::Delivered { to, .. } => match self.way_back(trip) {
                Some(obstacle) => PacketReport::OneWay(obstacle),
                None if self.has(to, trip.ends.1) => PacketReport::Reached,
                None => {
                    let name = self.port_name(to);
                    PacketReport::Beyond(format!("which goes to port {name}, which must forward it"))
                }
            },
            Verdict::Outside { network, from } => {
                let dead_end = self.network(network).and_then(|(id, _)| self.dead_end(id));
                let from = if network == NAT_NETWORK {
                    "the address of its node".to_owned()
                } else {
                    from.to_string()
                };
                match dead_end {
                    Some(obstacle) => PacketReport::Stopped(obstacle),
                    None if self.node_of(trip.sender) == Some(trip.to) => PacketReport::Reached,
                    None => PacketReport::Beyond(format!(
                        "outside, where it comes from {from}; the rest is not known here"
                    )),
                }
            }
            Verdict::Dropped(reason) => PacketReport::Stopped(self.dropped(trip, reason)),
            Verdict::Ignored => PacketReport::Stopped(self.dropped(trip, Reason::NoReceiver)),
        }
    }

    /// Whether a port has an address itself.
    fn has(&self, id: Uuid, address: IpAddr) -> bool {
        self.wanted.port(id).is_some_and(|port| port.addresses.iter().any(|own| own.address == address))
    }

    /// Why a packet does not get to the port that it is for, but to somebody else or to nobody.
    fn missed(&self, trip: &Probe, named: Uuid) -> Blocker {
        let between = self.between((trip.sender, trip.from), (named, trip.to));
        between.unwrap_or_else(|| Blocker::new(format!("packets to {} go elsewhere", trip.to), &[]))
    }

    fn dropped(&self, trip: &Probe, reason: Reason) -> Blocker {
        let refused = |id, is_sent, other| self.refused(id, is_sent, other, trip.traffic);
        match (reason, trip.receiver()) {
            (Reason::RefusedOut, _) => refused(trip.sender, true, trip.to),
            (Reason::RefusedIn, _) if super::hosts::is_host(trip.to) => {
                Blocker::new(format!("a node gets only answers at {}", trip.to), &[])
            }
            (Reason::RefusedIn, Some(receiver)) => refused(receiver, false, trip.ends.0),
            _ => {
                let beside = self.wanted.network_of(trip.sender);
                let meant = self.holder(trip.to, beside).ok().flatten().map(|(id, _)| id);
                let obstacle = meant.and_then(|meant| {
                    self.standing(meant).or_else(|| self.between((trip.sender, trip.from), (meant, trip.to)))
                });
                let obstacle = obstacle.or_else(|| self.to_nobody(trip));
                obstacle.unwrap_or_else(|| Blocker::new(format!("it is dropped ({})", name(reason)), &[]))
            }
        }
    }

    /// Why answers do not come back, if they do not.
    fn way_back(&self, trip: &Probe) -> Option<Blocker> {
        let ((by, verdict), (seen, own)) = (trip.back?, trip.ends);
        match verdict {
            Verdict::Delivered { to, .. } if to == trip.sender => None,
            Verdict::Dropped(Reason::SpoofedAddress) => {
                let name = self.port_name(by);
                let why = format!("port {name} may not send from {own}");
                // The list that is given replaces the one that there is.
                let pairs = self.wanted.port(by).into_iter().flat_map(|port| &port.pairs);
                let pairs = pairs.map(|pair| match pair.mac {
                    Some(mac) => format!("{}={mac}", pair.prefix),
                    None => pair.prefix.to_string(),
                });
                let allowed = pairs.chain([own.to_string()]).collect::<Vec<_>>().join(",");
                Some(Blocker::new(why, &["port", "update", &name, "--allow-address", &allowed]))
            }
            _ => {
                let gap = self.between((by, own), (trip.sender, trip.from));
                let why = || format!("port {} has no way back to {seen}", self.port_name(by));
                Some(gap.unwrap_or_else(|| Blocker::new(why(), &[])))
            }
        }
    }

    /// All that is to be said of a packet.
    pub(super) fn told(&self, trip: &Probe, fate: PacketReport, ends: &Ends) -> Diagnosis {
        let (message, mut steps) = (ends.sentence(&fate), self.steps(trip));
        let (outcome, last) = match fate {
            PacketReport::Reached => (Outcome::Reached, None),
            PacketReport::Beyond(_) => (Outcome::Beyond, None),
            PacketReport::OneWay(obstacle) => (Outcome::OneWay, Some(obstacle)),
            PacketReport::Stopped(obstacle) => (Outcome::Stopped, Some(obstacle)),
        };
        let (why, remedy) = last.map(|Blocker { why, remedy }| (why, remedy)).unzip();
        steps.extend(why.map(|message| Step { passes: false, message, rule: None }));
        let reason = match trip.there.verdict {
            Verdict::Dropped(reason) => name(reason),
            _ if self.closed_to_probe(trip).is_some() => name(Reason::RefusedOut),
            _ => "",
        };
        let addresses = Some((trip.from, trip.to));
        Diagnosis { outcome, message, remedy: remedy.unwrap_or_default(), steps, addresses, reason }
    }

    /// What lets a packet pass, as far as it gets.
    fn steps(&self, trip: &Probe) -> Vec<Step> {
        let Explanation { verdict, route, egress, ingress, .. } = trip.there;
        let Probe { from, to, traffic, .. } = trip;
        let mut steps = vec![passed(format!("{from} sends {traffic} to {to}"), None)];
        steps.extend(route.and_then(|(vni, prefix)| {
            let (network, _) = self.network(vni)?;
            let network = self.network_name(network);
            Some(passed(format!("network {network} has a route to {prefix}"), None))
        }));
        let is_out = matches!(
            verdict,
            Verdict::Delivered { .. } | Verdict::Outside { .. } | Verdict::Dropped(Reason::RefusedIn)
        );
        if is_out {
            steps.extend(self.let_pass(trip.sender, egress, "out"));
        }
        if let Verdict::Delivered { to, .. } = verdict {
            steps.extend(self.let_pass(to, ingress, "in"));
        }
        steps
    }

    /// How a port lets something pass. Of strangers, nothing is said.
    pub(super) fn let_pass(&self, id: Uuid, rule: Option<Uuid>, way: &str) -> Option<Step> {
        let (port, name) = (self.wanted.port(id)?, self.port_name(id));
        if !port.is_guarded {
            return Some(passed(
                format!("port {name} has no port security, and lets everything {way}"),
                None,
            ));
        }
        let id = rule?;
        let mut groups = self.wanted.rules.iter();
        let (group, _) =
            groups.find(|(_, records)| records.values().any(|some| some.rules.contains_key(&id)))?;
        let group = self.groups.get(group).cloned().unwrap_or_else(|| group.to_string());
        Some(passed(format!("security group {group} of port {name} lets it {way}"), rule))
    }
}

pub(super) fn passed(message: String, rule: Option<Uuid>) -> Step {
    Step { passes: true, message, rule }
}

/// What metrics call it.
pub(super) fn name(reason: Reason) -> &'static str {
    REASONS.iter().find(|(known, _)| *known == reason).map_or("", |(_, name)| *name)
}
