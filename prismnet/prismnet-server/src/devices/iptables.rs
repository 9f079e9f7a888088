//! Admits PrismNET's traffic in the iptables chains that Docker and ufw close.
//!
//! The rules follow from the interfaces that exist, so a process also removes those of its predecessor. In
//! `FORWARD`, they stay behind the operator's rules, and ahead of a final rule that refuses everything else.
//! `photon uninstall` knows the rules and [`COMMENT`] too.

use std::{
    io,
    path::Path,
    time::{Duration, Instant},
};

use super::command::run;

/// How often flushed or overtaken rules are restored.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Bounds the changes to a chain that another program keeps rewriting.
const STEPS_MAX: usize = 16;
/// Marks the tables and chains that exist only for our rules.
const COMMENT: &str = "comment \"created by PrismNET\";";

// The rules are spelled as `iptables --list-rules` prints them.
const NAT_RULES: [&str; 2] = ["-i pnh20000ffe -j ACCEPT", "-o pnh20000ffe -j ACCEPT"];
const BRIDGE_RULES: [&str; 2] = [
    "-m physdev --physdev-in pnb+ --physdev-is-bridged -j ACCEPT",
    "-m physdev --physdev-out pnb+ --physdev-is-bridged -j ACCEPT",
];
/// On load balancers' links, the program passes nothing but packets for their sockets. Input on the NAT link
/// stays subject to the operator's rules.
const VIP_RULE: &str = "-i pnh21+ -j ACCEPT";

/// The kinds of traffic to admit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Traffic {
    pub(super) has_nat: bool,
    pub(super) has_vips: bool,
    pub(super) has_bridge_ports: bool,
}

#[derive(Debug, Default)]
pub(super) struct Iptables {
    checks: [Option<Check>; 3],
}

/// The last check of a chain.
#[derive(Debug)]
struct Check {
    desired: Vec<&'static str>,
    time: Instant,
    /// The chain has none of our rules and needs none, so that it is not checked again.
    is_final: bool,
}

#[derive(Debug, Clone, Copy)]
struct Chain {
    program: &'static str,
    /// The nftables family behind `program`.
    family: &'static str,
    name: &'static str,
}

const CHAINS: [Chain; 3] = [
    Chain { program: "iptables", family: "ip", name: "INPUT" },
    Chain { program: "iptables", family: "ip", name: "FORWARD" },
    Chain { program: "ip6tables", family: "ip6", name: "FORWARD" },
];

#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Inserts a rule at an index, which starts at 0.
    Insert(usize, &'static str),
    /// Deletes the first copy of a rule. An index could name another program's rule by then.
    Delete(&'static str),
}

impl Iptables {
    /// Adds, moves and removes rules. A failure is only logged: without working iptables, no policy of theirs
    /// applies, and the probes report any other consequence.
    pub(super) fn ensure(&mut self, traffic: Traffic) {
        // A `physdev` rule would load br_netfilter, and so subject all of the host's bridges to its firewall.
        let has_bridge_rules = traffic.has_bridge_ports && Path::new("/proc/sys/net/bridge").exists();
        let bridge_rules = if has_bridge_rules { &BRIDGE_RULES[..] } else { &[] };
        let nat_rules = if traffic.has_nat { &NAT_RULES[..] } else { &[] };
        let vip_rules = Vec::from_iter(traffic.has_vips.then_some(VIP_RULE));
        let rules = [vip_rules, [nat_rules, bridge_rules].concat(), bridge_rules.to_vec()];
        for ((chain, desired), check) in CHAINS.into_iter().zip(rules).zip(&mut self.checks) {
            let is_valid = |check: &Check| {
                check.desired == desired && (check.is_final || check.time.elapsed() < CHECK_INTERVAL)
            };
            if check.as_ref().is_some_and(is_valid) {
                continue;
            }
            let result = chain.reconcile(&desired);
            let is_missing = result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
            let is_final = desired.is_empty() && (result.is_ok() || is_missing);
            if let Err(error) = result {
                tracing::debug!(%error, chain = chain.name, "could not update the iptables rules");
            }
            *check = Some(Check { desired, time: Instant::now(), is_final });
        }
    }
}

impl Chain {
    fn reconcile(self, desired: &[&'static str]) -> io::Result<()> {
        let prefix = format!("-A {} ", self.name);
        for _ in 0..STEPS_MAX {
            let listing = self.run("--list-rules", "")?;
            let rules: Vec<&str> = listing.lines().filter_map(|line| line.strip_prefix(&prefix)).collect();
            match next_step(&rules, desired) {
                None => return Ok(()),
                Some(Step::Delete(rule)) => self.run("--delete", rule)?,
                Some(Step::Insert(index, rule)) => {
                    if rules.is_empty() {
                        self.create();
                    }
                    self.run("--insert", &format!("{} {rule}", index + 1))?
                }
            };
        }
        Err(io::Error::other("the chain keeps changing"))
    }

    /// Creates the table and the chain as iptables-nft would, but with [`COMMENT`].
    fn create(self) {
        let Self { program, family, name } = self;
        if run(program, &["--version"]).is_ok_and(|version| version.contains("nf_tables")) {
            let hook = name.to_lowercase();
            let commands = format!(
                "add table {family} filter {{ {COMMENT} }}; \
                 create chain {family} filter {name} {{ type filter hook {hook} priority filter; {COMMENT} }}"
            );
            // This fails without an effect if the chain exists.
            drop(run("nft", &[&commands]));
        }
    }

    fn run(self, command: &str, arguments: &str) -> io::Result<String> {
        let command = ["--wait", "1", command, self.name].into_iter();
        run(self.program, &command.chain(arguments.split_whitespace()).collect::<Vec<_>>())
    }
}

/// Returns the next change to a chain's rules, or `None` if it has exactly the desired ones of ours, in place.
fn next_step(rules: &[&str], desired: &[&'static str]) -> Option<Step> {
    let own_rules = || NAT_RULES.into_iter().chain(BRIDGE_RULES).chain([VIP_RULE]);
    let is_selective = |rule: &&str| !is_final_verdict(rule) && own_rules().all(|own| own != *rule);
    let start = rules.iter().rposition(is_selective).map_or(0, |index| index + 1);
    let end = (start..rules.len()).find(|index| is_final_verdict(rules[*index])).unwrap_or(rules.len());
    own_rules().find_map(|rule| {
        let copies: Vec<usize> = (0..rules.len()).filter(|index| rules[*index] == rule).collect();
        match copies[..] {
            [] if !desired.contains(&rule) => None,
            _ if !desired.contains(&rule) => Some(Step::Delete(rule)),
            [] if rule == VIP_RULE => Some(Step::Insert(0, rule)),
            [index] if rule == VIP_RULE || (start..end).contains(&index) => None,
            [] => Some(Step::Insert(end, rule)),
            // The old copy admits the traffic until the new one exists.
            [index] if index < start => Some(Step::Insert(end, rule)),
            _ => Some(Step::Delete(rule)),
        }
    })
}

/// Whether a rule stands for the chain's policy, by treating all remaining packets alike.
fn is_final_verdict(rule: &str) -> bool {
    const UFW_CHAINS: [&str; 3] = ["-after-logging-forward", "-reject-forward", "-track-forward"];
    let Some(target) = rule.strip_prefix("-j ").and_then(|rest| rest.split(' ').next()) else { return false };
    let is_ufw = target.starts_with("ufw") && UFW_CHAINS.iter().any(|suffix| target.ends_with(suffix));
    is_ufw || ["DROP", "LOG", "REJECT"].contains(&target)
}

#[cfg(test)]
mod tests {
    use prismnet_fabric::reserved::NAT_NETWORK;

    use super::*;
    use crate::{devices::host, plan::hosts::interface_index};

    const NAT: &str = NAT_RULES[0];
    const DENY: &str = "-s 192.0.2.9/32 -j DROP";
    const REJECT: &str = "-j REJECT --reject-with icmp-host-prohibited";

    /// Returns the chain after each step.
    fn converge(rules: &[&'static str], desired: &[&'static str]) -> Vec<Vec<&'static str>> {
        let mut rules = rules.to_vec();
        let mut history = vec![rules.clone()];
        while let Some(step) = next_step(&rules, desired) {
            match step {
                Step::Insert(index, rule) => rules.insert(index, rule),
                Step::Delete(rule) => {
                    rules.remove(rules.iter().position(|other| *other == rule).unwrap());
                }
            }
            history.push(rules.clone());
            assert!(history.len() < STEPS_MAX, "{history:?}");
        }
        history
    }

    #[test]
    fn rules_end_up_between_the_operators_and_the_final_verdict() {
        let ufw = ["-j ufw6-before-forward", "-j ufw6-reject-forward", "-j ufw6-track-forward"];
        let cases: [(&[&str], &[&str]); 6] = [
            (&[], &[NAT]),
            (&[DENY, REJECT], &[DENY, NAT, REJECT]),
            (&[DENY, REJECT, NAT], &[DENY, NAT, REJECT]),
            (&[NAT, DENY, NAT, REJECT, NAT], &[DENY, NAT, REJECT]),
            (&[NAT, ufw[0], ufw[1], ufw[2]], &[ufw[0], NAT, ufw[1], ufw[2]]),
            // A verdict that hides the operator's own rules is meant to stop everything.
            (&["-j DROP", DENY], &["-j DROP", DENY, NAT]),
        ];
        for (before, expected) in cases {
            assert_eq!(converge(before, &[NAT]).last().unwrap(), expected, "{before:?}");
        }
    }

    #[test]
    fn overtaken_rule_moves_without_a_gap() {
        assert_eq!(converge(&[NAT, DENY], &[NAT]), [&[NAT, DENY][..], &[NAT, DENY, NAT], &[DENY, NAT]]);
    }

    #[test]
    fn only_own_undesired_rules_are_deleted() {
        let rules = [NAT, DENY, BRIDGE_RULES[1], NAT, VIP_RULE];
        assert_eq!(converge(&rules, &[]).last().unwrap(), &[DENY]);
    }

    #[test]
    fn balancers_rule_is_inserted_first_and_then_left_alone() {
        assert_eq!(converge(&[DENY], &[VIP_RULE]).last().unwrap(), &[VIP_RULE, DENY]);
        assert_eq!(next_step(&[REJECT, VIP_RULE, DENY], &[VIP_RULE]), None);
    }

    #[test]
    fn rules_name_the_nat_link() {
        assert!(NAT_RULES.iter().all(|rule| rule.contains(&host::name(interface_index(NAT_NETWORK)))));
    }
}
