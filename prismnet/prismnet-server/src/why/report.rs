//! The report on a packet: its verdict and each deciding step.

use std::net::IpAddr;

use prismnet_fabric::{Explanation, REASONS, Reason, Verdict, reserved::NAT_NETWORK};
use uuid::Uuid;

use super::{
    Diagnosis, Outcome, QueryLabels, Step,
    blockers::Blocker,
    probe::{Probe, is_placeholder},
    view::TenantView,
};
use crate::refusals::allow_address;

/// The outcome of a probe, with its explanation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PacketReport {
    Reached,
    OneWay(Blocker),
    Stopped(Blocker),
    /// The packet leaves the caller's view. The text describes where it goes.
    Beyond(String),
}

impl QueryLabels {
    /// Builds the diagnosis for a blocker that stops all traffic between the endpoints.
    pub(super) fn stopped(&self, blocker: Blocker) -> Diagnosis {
        let message = self.summary(&PacketReport::Stopped(blocker.clone()));
        let steps = vec![Step { passes: false, message: blocker.reason, rule: None }];
        let outcome = Outcome::Stopped;
        Diagnosis { outcome, message, fix: blocker.fix, steps, addresses: None, reason: "" }
    }

    fn summary(&self, report: &PacketReport) -> String {
        let Self { from, to, traffic } = self;
        match report {
            PacketReport::Reached => format!("{from} reaches {to} with {traffic}"),
            PacketReport::OneWay(Blocker { reason: cause, .. }) => {
                format!("{from} reaches {to} with {traffic}, but replies do not return: {cause}")
            }
            PacketReport::Stopped(Blocker { reason: cause, .. }) => {
                format!("{from} does not reach {to} with {traffic}: {cause}")
            }
            PacketReport::Beyond(description) => format!("{from} may send {traffic} to {to}, {description}"),
        }
    }
}

impl TenantView {
    /// Determines a probe's outcome. `target_port` is the port that the query names, which the packet may not
    /// reach.
    pub(super) fn evaluate(&self, probe: &Probe, target_port: Option<Uuid>) -> PacketReport {
        if let Some(target_port) = target_port.filter(|_| probe.receiver() != target_port) {
            return PacketReport::Stopped(self.misrouted_blocker(probe, target_port));
        }
        if let Some(blocker) = self.probe_access_blocker(probe) {
            return PacketReport::Stopped(blocker);
        }
        match probe.forward.verdict {
            Verdict::Answered | Verdict::Services => PacketReport::Reached,
            Verdict::Delivered { to, .. } if is_placeholder(to) => {
                let description = "which may belong to another project, whose rules are not visible to you";
                PacketReport::Beyond(description.to_owned())
            }
            Verdict::Delivered { to, .. } => match self.reply_blocker(probe) {
                Some(blocker) => PacketReport::OneWay(blocker),
                None if self.has_fixed_address(to, probe.delivered_addresses.1) => PacketReport::Reached,
                None => {
                    let name = self.port_name(to);
                    PacketReport::Beyond(format!("which goes to port {name}, which must forward it"))
                }
            },
            Verdict::Outside { network, from } => {
                let missing_uplink =
                    self.network(network).and_then(|(id, _)| self.missing_uplink_blocker(id));
                let from = if network == NAT_NETWORK {
                    "the address of its node".to_owned()
                } else {
                    from.to_string()
                };
                match missing_uplink {
                    Some(blocker) => PacketReport::Stopped(blocker),
                    None if self.node_address(probe.sender) == Some(probe.to) => PacketReport::Reached,
                    None => PacketReport::Beyond(format!(
                        "which is external and sees it from {from}; the path outside the cloud is not checked"
                    )),
                }
            }
            Verdict::Dropped(reason) => PacketReport::Stopped(self.drop_blocker(probe, reason)),
            Verdict::Ignored => PacketReport::Stopped(self.drop_blocker(probe, Reason::NoReceiver)),
        }
    }

    fn has_fixed_address(&self, id: Uuid, address: IpAddr) -> bool {
        self.desired.port(id).is_some_and(|port| port.addresses.iter().any(|fixed| fixed.address == address))
    }

    /// Explains why a packet is not routed to the intended port.
    fn misrouted_blocker(&self, probe: &Probe, target_port: Uuid) -> Blocker {
        let routing_blocker = self.routing_blocker((probe.sender, probe.from), (target_port, probe.to));
        routing_blocker.unwrap_or_else(|| {
            Blocker::new(format!("packets to {} are routed to another destination", probe.to), None)
        })
    }

    fn drop_blocker(&self, probe: &Probe, reason: Reason) -> Blocker {
        let denied = |id, is_egress, peer| self.security_group_blocker(id, is_egress, peer, probe.traffic);
        match (reason, probe.receiver()) {
            (Reason::RefusedOut, _) => denied(probe.sender, true, probe.to),
            (Reason::RefusedIn, _) if super::hosts::is_host(probe.to) => {
                Blocker::new(format!("a node accepts only replies at {}", probe.to), None)
            }
            (Reason::RefusedIn, Some(receiver)) => denied(receiver, false, probe.delivered_addresses.0),
            _ => {
                let sender_network = self.desired.network_of(probe.sender);
                let intended_port =
                    self.find_port_by_address(probe.to, sender_network).ok().flatten().map(|(id, _)| id);
                let blocker = intended_port.and_then(|intended_port| {
                    self.port_state_blocker(intended_port).or_else(|| {
                        self.routing_blocker((probe.sender, probe.from), (intended_port, probe.to))
                    })
                });
                let blocker = blocker.or_else(|| self.unknown_destination_blocker(probe));
                blocker.unwrap_or_else(|| {
                    Blocker::new(format!("the packet is dropped ({})", reason_label(reason)), None)
                })
            }
        }
    }

    /// Returns the reason why replies do not return, if any.
    fn reply_blocker(&self, probe: &Probe) -> Option<Blocker> {
        let (responder, verdict) = probe.reply?;
        let (seen_source, reply_source) = probe.delivered_addresses;
        match verdict {
            Verdict::Delivered { to, .. } if to == probe.sender => None,
            Verdict::Dropped(Reason::SpoofedAddress) => {
                let name = self.port_name(responder);
                let cause = format!("port {name} may not send from {reply_source}");
                let fix = self.desired.port(responder).map(|port| allow_address(&name, port, reply_source));
                Some(Blocker::new(cause, fix))
            }
            _ => {
                let routing_blocker =
                    self.routing_blocker((responder, reply_source), (probe.sender, probe.from));
                let cause =
                    || format!("port {} has no route back to {seen_source}", self.port_name(responder));
                Some(routing_blocker.unwrap_or_else(|| Blocker::new(cause(), None)))
            }
        }
    }

    /// Builds the full diagnosis for a probe.
    pub(super) fn build_diagnosis(
        &self,
        probe: &Probe,
        report: PacketReport,
        labels: &QueryLabels,
    ) -> Diagnosis {
        let message = labels.summary(&report);
        let mut steps = self.passed_steps(probe);
        let (outcome, final_blocker) = match report {
            PacketReport::Reached => (Outcome::Reached, None),
            PacketReport::Beyond(_) => (Outcome::Beyond, None),
            PacketReport::OneWay(blocker) => (Outcome::OneWay, Some(blocker)),
            PacketReport::Stopped(blocker) => (Outcome::Stopped, Some(blocker)),
        };
        let (cause, fix) = final_blocker.map(|Blocker { reason: cause, fix }| (cause, fix)).unzip();
        steps.extend(cause.map(|message| Step { passes: false, message, rule: None }));
        let reason = match probe.forward.verdict {
            Verdict::Dropped(reason) => reason_label(reason),
            _ if self.probe_access_blocker(probe).is_some() => reason_label(Reason::RefusedOut),
            _ => "",
        };
        let addresses = Some((probe.from, probe.to));
        Diagnosis { outcome, message, fix: fix.flatten(), steps, addresses, reason }
    }

    /// Returns the checks that the packet passes, up to the point where it stops.
    fn passed_steps(&self, probe: &Probe) -> Vec<Step> {
        let Explanation { verdict, route, egress, ingress, .. } = probe.forward;
        let Probe { from, to, traffic, .. } = probe;
        let mut steps = vec![passing_step(format!("{from} sends {traffic} to {to}"), None)];
        steps.extend(route.and_then(|(vni, prefix)| {
            let (network, _) = self.network(vni)?;
            let network = self.network_name(network);
            Some(passing_step(format!("network {network} has a route to {prefix}"), None))
        }));
        let passed_egress = matches!(
            verdict,
            Verdict::Delivered { .. } | Verdict::Outside { .. } | Verdict::Dropped(Reason::RefusedIn)
        );
        if passed_egress {
            steps.extend(self.allow_step(probe.sender, egress, "egress"));
        }
        if let Verdict::Delivered { to, .. } = verdict {
            steps.extend(self.allow_step(to, ingress, "ingress"));
        }
        steps
    }

    /// Describes why a port allows the packet. Returns `None` for placeholders.
    pub(super) fn allow_step(&self, id: Uuid, rule: Option<Uuid>, direction: &str) -> Option<Step> {
        let port = self.desired.port(id)?;
        let name = self.port_name(id);
        if !port.is_guarded {
            return Some(passing_step(
                format!("port {name} has no port security, so all {direction} is allowed"),
                None,
            ));
        }
        let id = rule?;
        let mut groups = self.desired.rules.iter();
        let (group, _) =
            groups.find(|(_, records)| records.values().any(|page| page.rules.contains_key(&id)))?;
        let group = self.groups.get(group).cloned().unwrap_or_else(|| group.to_string());
        Some(passing_step(format!("security group {group} of port {name} allows {direction}"), rule))
    }
}

pub(super) fn passing_step(message: String, rule: Option<Uuid>) -> Step {
    Step { passes: true, message, rule }
}

/// Returns the metric label of a drop reason.
pub(super) fn reason_label(reason: Reason) -> &'static str {
    REASONS.iter().find(|(candidate, _)| *candidate == reason).map_or("", |(_, name)| *name)
}
