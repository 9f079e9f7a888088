//! Failure confirmation: turns gossip's failure hints into verdicts for the registry's writer. No clock or
//! I/O.
//!
//! A hint opens a case, and the node is probed several times over a path other than gossip. Any response
//! keeps it up. If all probes time out and the ejection budget of each of its services allows it, a verdict
//! is proposed.
//!
//! Each [`step`](FailureConfirmer::step) receives the committed state. A lost proposal is therefore repeated,
//! and a new leader's confirmer resumes from that state.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    budget::{Census, DOWN_PERCENT_MAX, exhausted},
    damping::Damping,
    identity::NodeId,
};

/// Settings of a [`FailureConfirmer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Number of probes that must all time out.
    pub questions: u8,
    /// Interval between those probes.
    pub spacing: Duration,
    /// Timeout of one probe.
    pub timeout: Duration,
    /// Delay before probing a disputed or down node again.
    pub again_after: Duration,
    /// Percentage of a service's instances that may be marked down. Capped at 50.
    pub down_percent: u8,
    /// Number of recent failures tolerated. With more, the node stays marked down until the count decays.
    pub flaps_allowed: u32,
    /// Interval at which a node's failure count decreases by one.
    pub forgive_after: Duration,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            questions: 4,
            spacing: Duration::from_millis(100),
            timeout: Duration::from_millis(300),
            again_after: Duration::from_secs(1),
            down_percent: DOWN_PERCENT_MAX,
            flaps_allowed: 3,
            forgive_after: Duration::from_secs(60),
        }
    }
}

/// A probe of a node over a path other than gossip. Report its outcome to [`FailureConfirmer::answered`] or
/// [`FailureConfirmer::silent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LivenessProbe {
    /// The node to probe.
    pub node: NodeId,
    /// When the probe was issued.
    pub asked_at: Duration,
}

/// A node status to write to the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The node is down.
    Failed,
    /// The node has recovered.
    Alive,
    /// The node left gracefully.
    Left,
}

/// An action for the caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Probe the node, waiting up to [`Rules::timeout`] for a response.
    Ask(LivenessProbe),
    /// Write the verdict to the registry.
    Propose(NodeId, Verdict),
    /// No action: the node is unreachable, but the named service's ejection budget is exhausted. The node is
    /// checked again later.
    Withheld(NodeId, String),
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Probes are in progress.
    Probing { sent: u8, timed_out: u8 },
    /// Gossip reports a failure, but the node responded or the verdict was withheld.
    Disputed,
    /// The failure is confirmed, but the verdict may not be committed yet.
    Confirmed,
    /// The registry marks the node down. `answered` is set if it has responded since.
    Down { answered: bool },
    /// The node left gracefully.
    Departed,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    stage: Stage,
    opened_at: Duration,
    next_at: Duration,
}

/// Confirms suspected node failures and proposes verdicts.
#[derive(Debug)]
pub struct FailureConfirmer {
    rules: Rules,
    damping: Damping,
    cases: BTreeMap<NodeId, Case>,
}

impl FailureConfirmer {
    /// Creates a confirmer. `questions` is raised to at least 1, and `again_after` to at least 1 ms.
    pub fn new(mut rules: Rules) -> Self {
        rules.questions = rules.questions.max(1);
        rules.again_after = rules.again_after.max(Duration::from_millis(1));
        let damping = Damping::new(rules.flaps_allowed, rules.forgive_after);
        Self { rules, damping, cases: BTreeMap::new() }
    }

    /// Records a failure hint from gossip.
    pub fn hint(&mut self, now: Duration, node: NodeId) {
        let case = Case { stage: Stage::Probing { sent: 0, timed_out: 0 }, opened_at: now, next_at: now };
        let current = self.cases.entry(node).or_insert(case);
        if matches!(current.stage, Stage::Disputed) {
            *current = case;
        }
    }

    /// Records that gossip sees the node alive again.
    pub fn returned(&mut self, now: Duration, node: NodeId) {
        match self.cases.get_mut(&node) {
            Some(case) if matches!(case.stage, Stage::Down { .. }) => case.next_at = now,
            _ => drop(self.cases.remove(&node)),
        }
    }

    /// Records that the node left gracefully.
    pub fn left(&mut self, now: Duration, node: NodeId) {
        self.cases.insert(node, Case { stage: Stage::Departed, opened_at: now, next_at: now });
    }

    /// Stops tracking the node.
    pub fn forget(&mut self, node: NodeId) {
        self.cases.remove(&node);
    }

    /// Records a successful probe.
    pub fn answered(&mut self, now: Duration, probe: LivenessProbe) {
        let Some(case) = self.cases.get_mut(&probe.node) else { return };
        match &mut case.stage {
            Stage::Down { answered } => {
                *answered = true;
                case.next_at = now;
            }
            Stage::Probing { .. } | Stage::Confirmed => {
                case.stage = Stage::Disputed;
                case.next_at = now + self.rules.again_after;
            }
            Stage::Disputed | Stage::Departed => {}
        }
    }

    /// Records a probe timeout. A timeout that is reported very late does not count, because it means that
    /// this process stalled.
    pub fn silent(&mut self, now: Duration, probe: LivenessProbe) {
        let Some(case) = self.cases.get_mut(&probe.node) else { return };
        let Stage::Probing { sent, timed_out } = &mut case.stage else { return };
        if probe.asked_at < case.opened_at {
            return;
        }
        if now.saturating_sub(probe.asked_at) > self.rules.timeout * 2 {
            *sent = sent.saturating_sub(1);
            case.next_at = now;
        } else {
            *timed_out += 1;
            if *timed_out >= self.rules.questions {
                case.next_at = now;
            }
        }
    }

    /// When [`step`](FailureConfirmer::step) is next due. Also call `step` after any other method.
    pub fn step_at(&self) -> Option<Duration> {
        self.cases.values().map(|case| case.next_at).min()
    }

    /// Returns the actions that are due, given the registry's instances (`census`) and the nodes it marks
    /// `down`.
    pub fn step(&mut self, now: Duration, census: &Census, down: &BTreeSet<NodeId>) -> Vec<Step> {
        self.sync_with_committed(now, down);
        let due = self.cases.iter().filter(|(_, case)| case.next_at <= now).map(|(node, _)| *node);
        let due = due.collect::<Vec<_>>();
        due.into_iter().flat_map(|node| self.advance(now, node, census, down)).collect()
    }

    /// Updates the cases from the committed set of down nodes.
    fn sync_with_committed(&mut self, now: Duration, down: &BTreeSet<NodeId>) {
        for node in down {
            let case = Case { stage: Stage::Down { answered: false }, opened_at: now, next_at: now };
            let current = self.cases.entry(*node).or_insert(case);
            if !matches!(current.stage, Stage::Down { .. } | Stage::Departed) {
                *current = case;
            }
        }
        self.cases.retain(|node, case| !matches!(case.stage, Stage::Down { .. }) || down.contains(node));
    }

    fn advance(
        &mut self,
        now: Duration,
        node: NodeId,
        census: &Census,
        down: &BTreeSet<NodeId>,
    ) -> Vec<Step> {
        let Some(case) = self.cases.get_mut(&node) else { return Vec::new() };
        case.next_at = now + self.rules.again_after;
        let probe_step = Step::Ask(LivenessProbe { node, asked_at: now });
        match &mut case.stage {
            Stage::Probing { timed_out, .. } if *timed_out >= self.rules.questions => {
                self.confirm_failure(now, node, census, down)
            }
            Stage::Probing { sent, .. } if *sent < self.rules.questions => {
                *sent += 1;
                case.next_at = now + self.rules.spacing;
                vec![probe_step]
            }
            Stage::Probing { .. } => Vec::new(),
            Stage::Disputed => {
                case.stage = Stage::Probing { sent: 1, timed_out: 0 };
                case.opened_at = now;
                case.next_at = now + self.rules.spacing;
                vec![probe_step]
            }
            Stage::Confirmed => vec![Step::Propose(node, Verdict::Failed)],
            Stage::Down { answered: true } if !self.damping.is_suppressed(now, node) => {
                case.stage = Stage::Down { answered: false };
                vec![Step::Propose(node, Verdict::Alive)]
            }
            Stage::Down { answered } => {
                *answered = false;
                vec![probe_step]
            }
            Stage::Departed => {
                self.cases.remove(&node);
                vec![Step::Propose(node, Verdict::Left)]
            }
        }
    }

    /// Proposes a failure verdict after all probes timed out, if the budget allows it. Uncommitted proposals
    /// count against the budget.
    fn confirm_failure(
        &mut self,
        now: Duration,
        node: NodeId,
        census: &Census,
        down: &BTreeSet<NodeId>,
    ) -> Vec<Step> {
        let confirmed = self.cases.iter().filter(|(_, case)| matches!(case.stage, Stage::Confirmed));
        let down = confirmed.map(|(node, _)| *node).chain(down.iter().copied()).collect();
        let exhausted_service = exhausted(node, census, &down, self.rules.down_percent);
        let Some(case) = self.cases.get_mut(&node) else { return Vec::new() };
        if let Some(service) = exhausted_service {
            // Probe the node again before rechecking the budget.
            case.stage = Stage::Disputed;
            case.opened_at = now;
            return vec![Step::Withheld(node, service.to_owned())];
        }
        case.stage = Stage::Confirmed;
        self.damping.record_failure(now, node);
        vec![Step::Propose(node, Verdict::Failed)]
    }
}

#[cfg(test)]
mod tests;
