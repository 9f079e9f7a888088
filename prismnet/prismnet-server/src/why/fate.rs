//! What is said of a packet: what becomes of it, in a sentence, and what has decided that, step by step.

use std::net::IpAddr;

use prismnet_fabric::{Explanation, REASONS, Reason, Verdict, reserved::NAT_NETWORK};
use uuid::Uuid;

use super::{
    Ends, Outcome, Step, Told,
    obstacles::Obstacle,
    sight::Sight,
    trip::{Trip, is_stranger},
};

/// What becomes of packets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fate {
    Reached,
    OneWay(Obstacle),
    Stopped(Obstacle),
    /// With what is known of where they are then.
    Beyond(String),
}

impl Ends {
    /// Nothing gets from one end to the other one, whatever is sent.
    pub(super) fn stopped(&self, obstacle: Obstacle) -> Told {
        let message = self.sentence(&Fate::Stopped(obstacle.clone()));
        let steps = vec![Step { passes: false, message: obstacle.why, rule: None }];
        let (remedy, outcome) = (obstacle.remedy, Outcome::Stopped);
        Told { outcome, message, remedy, steps, addresses: None, reason: "" }
    }

    fn sentence(&self, fate: &Fate) -> String {
        let Self { from, to, traffic } = self;
        match fate {
            Fate::Reached => format!("{from} reaches {to} with {traffic}"),
            Fate::OneWay(Obstacle { why, .. }) => {
                format!("{from} reaches {to} with {traffic}, but answers do not come back: {why}")
            }
            Fate::Stopped(Obstacle { why, .. }) => {
                format!("{from} does not reach {to} with {traffic}: {why}")
            }
            Fate::Beyond(place) => format!("{from} may send {traffic} to {to}, {place}"),
        }
    }
}

impl Sight {
    /// What becomes of a packet, and why. `named`: the port that it is for, whatever its address says.
    pub(super) fn fate(&self, trip: &Trip, named: Option<Uuid>) -> Fate {
        if let Some(named) = named.filter(|_| trip.receiver() != named) {
            return Fate::Stopped(self.missed(trip, named));
        }
        match trip.there.verdict {
            Verdict::Answered | Verdict::Services => Fate::Reached,
            Verdict::Delivered { to, .. } if is_stranger(to) => {
                let place =
                    "where somebody of another project may be; whether they let it in, only they know";
                Fate::Beyond(place.to_owned())
            }
            Verdict::Delivered { to, .. } => match self.way_back(trip) {
                Some(obstacle) => Fate::OneWay(obstacle),
                None if self.has(to, trip.ends.1) => Fate::Reached,
                None => {
                    let name = self.port_name(to);
                    Fate::Beyond(format!("which goes to port {name}, and that has to send it on"))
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
                    Some(obstacle) => Fate::Stopped(obstacle),
                    None if self.node_of(trip.sender) == Some(trip.to) => Fate::Reached,
                    None => Fate::Beyond(format!(
                        "outside, where it comes from {from}; the rest is not known here"
                    )),
                }
            }
            Verdict::Dropped(reason) => Fate::Stopped(self.dropped(trip, reason)),
            Verdict::Ignored => Fate::Stopped(self.dropped(trip, Reason::NoReceiver)),
        }
    }

    /// Whether a port has an address itself.
    fn has(&self, id: Uuid, address: IpAddr) -> bool {
        self.wanted.port(id).is_some_and(|port| port.addresses.iter().any(|own| own.address == address))
    }

    /// Why a packet does not get to the port that it is for, but to somebody else or to nobody.
    fn missed(&self, trip: &Trip, named: Uuid) -> Obstacle {
        let between = self.between((trip.sender, trip.from), (named, trip.to));
        between.unwrap_or_else(|| Obstacle::new(format!("packets to {} go elsewhere", trip.to), &[]))
    }

    fn dropped(&self, trip: &Trip, reason: Reason) -> Obstacle {
        let refused = |id, is_sent, other| self.refused(id, is_sent, other, trip.traffic);
        match (reason, trip.receiver()) {
            (Reason::RefusedOut, _) => refused(trip.sender, true, trip.to),
            (Reason::RefusedIn, _) if super::hosts::is_host(trip.to) => {
                Obstacle::new(format!("a node gets only answers at {}", trip.to), &[])
            }
            (Reason::RefusedIn, Some(receiver)) => refused(receiver, false, trip.ends.0),
            _ => {
                let beside = self.wanted.network_of(trip.sender);
                let meant = self.holder(trip.to, beside).ok().flatten().map(|(id, _)| id);
                let obstacle = meant.and_then(|meant| {
                    self.standing(meant).or_else(|| self.between((trip.sender, trip.from), (meant, trip.to)))
                });
                let obstacle = obstacle.or_else(|| self.to_nobody(trip));
                obstacle.unwrap_or_else(|| Obstacle::new(format!("it is dropped ({})", name(reason)), &[]))
            }
        }
    }

    /// Why answers do not come back, if they do not.
    fn way_back(&self, trip: &Trip) -> Option<Obstacle> {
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
                Some(Obstacle::new(why, &["port", "update", &name, "--allow-address", &allowed]))
            }
            _ => {
                let gap = self.between((by, own), (trip.sender, trip.from));
                let why = || format!("port {} has no way back to {seen}", self.port_name(by));
                Some(gap.unwrap_or_else(|| Obstacle::new(why(), &[])))
            }
        }
    }

    /// All that is to be said of a packet.
    pub(super) fn told(&self, trip: &Trip, fate: Fate, ends: &Ends) -> Told {
        let (message, mut steps) = (ends.sentence(&fate), self.steps(trip));
        let (outcome, last) = match fate {
            Fate::Reached => (Outcome::Reached, None),
            Fate::Beyond(_) => (Outcome::Beyond, None),
            Fate::OneWay(obstacle) => (Outcome::OneWay, Some(obstacle)),
            Fate::Stopped(obstacle) => (Outcome::Stopped, Some(obstacle)),
        };
        let (why, remedy) = last.map(|Obstacle { why, remedy }| (why, remedy)).unzip();
        steps.extend(why.map(|message| Step { passes: false, message, rule: None }));
        let reason = match trip.there.verdict {
            Verdict::Dropped(reason) => name(reason),
            _ => "",
        };
        let addresses = Some((trip.from, trip.to));
        Told { outcome, message, remedy: remedy.unwrap_or_default(), steps, addresses, reason }
    }

    /// What lets a packet pass, as far as it gets.
    fn steps(&self, trip: &Trip) -> Vec<Step> {
        let Explanation { verdict, route, egress, ingress, .. } = trip.there;
        let Trip { from, to, traffic, .. } = trip;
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
