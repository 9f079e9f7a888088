//! The results of a simulation run.

use std::{collections::BTreeSet, time::Duration};

use chainfire_gossip::{Event, Member, NodeId, Status};

use super::world::World;

/// A killed node and how quickly its failure was detected.
#[derive(Debug)]
pub(crate) struct Kill {
    pub(crate) node: usize,
    pub(crate) at: Duration,
    /// Time until every healthy node had a failure hint.
    pub(crate) known_after: Duration,
    /// Time until the registry marked the node down.
    pub(crate) marked_after: Duration,
}

/// The results for one seed.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) kills: Vec<Kill>,
    /// Healthy nodes that the registry marked down.
    pub(crate) wrongly_marked: Vec<(Duration, usize)>,
    /// Failure hints about healthy nodes, which the confirmer must reject.
    pub(crate) wrong_hints: usize,
    /// Hints about nodes that stall.
    pub(crate) stall_hints: usize,
    /// Nodes marked down while stalled.
    pub(crate) stalls_marked: usize,
    /// Number of times that more than half of a service was marked down.
    pub(crate) budget_violations: usize,
    /// Pairs of running nodes in which one does not see the other as active, at the end of the run.
    pub(crate) missing_members: usize,
    /// Pairs of running nodes in which one lacks the other's current metadata, at the end of the run.
    pub(crate) missing_metadata: usize,
    /// Failure hints about nodes that left gracefully.
    pub(crate) hints_after_leave: usize,
    /// Running nodes that missed another node's graceful leave.
    pub(crate) missed_leaves: usize,
    /// Packets rejected as replays.
    pub(crate) replayed: u64,
    /// Authentic packets that failed to decode.
    pub(crate) malformed: u64,
    /// Errors from the SWIM state machine.
    pub(crate) swim_errors: u64,
    pub(crate) packets: u64,
    pub(crate) trace: u64,
}

pub(crate) fn p99(values: impl Iterator<Item = Duration>) -> Duration {
    quantile(values, 99)
}

fn quantile(values: impl Iterator<Item = Duration>, percent: usize) -> Duration {
    let mut values = values.collect::<Vec<_>>();
    values.sort();
    let index = (values.len() * percent).div_ceil(100).saturating_sub(1);
    values.get(index).copied().unwrap_or(Duration::MAX)
}

/// A one-line summary for the test output.
pub(crate) fn summary(reports: &[Report]) -> String {
    let kills = || reports.iter().flat_map(|report| &report.kills);
    let line = |name: &str, metric: &dyn Fn(&Kill) -> Duration| {
        let percentile = |percent| quantile(kills().map(metric), percent);
        format!("{name} p50 {:?} p99 {:?} max {:?}", percentile(50), percentile(99), percentile(100))
    };
    format!(
        "{} seeds, {} kills: {}; {}; wrong hints {}, wrong verdicts {}, \
         hints about stalled nodes {}, marked while stalled {}, packets {}",
        reports.len(),
        kills().count(),
        line("known to all", &|kill| kill.known_after),
        line("marked", &|kill| kill.marked_after),
        reports.iter().map(|report| report.wrong_hints).sum::<usize>(),
        reports.iter().map(|report| report.wrongly_marked.len()).sum::<usize>(),
        reports.iter().map(|report| report.stall_hints).sum::<usize>(),
        reports.iter().map(|report| report.stalls_marked).sum::<usize>(),
        reports.iter().map(|report| report.packets).sum::<u64>(),
    )
}

impl World {
    /// Nodes that are running and never stall.
    pub(crate) fn healthy(&self) -> BTreeSet<usize> {
        let steady = self.plan.nodes - self.plan.stalling;
        (0..steady).filter(|node| self.nodes[*node].alive && !self.nodes[*node].left).collect()
    }

    pub(crate) fn record_event(&mut self, observer: usize, event: Event) {
        self.trace(&(self.now, observer, event));
        if let Event::FailedHint(node) = event {
            self.nodes[observer].failed.insert(node, self.now);
            self.count_hint(usize::try_from(node.0).unwrap());
        }
        if observer == self.detector.leader {
            self.handle_leader_event(event);
        }
    }

    fn count_hint(&mut self, node: usize) {
        let stalls = node >= self.plan.nodes - self.plan.stalling;
        self.report.wrong_hints += usize::from(self.healthy().contains(&node));
        self.report.hints_after_leave += usize::from(self.nodes[node].left);
        self.report.stall_hints += usize::from(stalls);
    }

    pub(crate) fn record_marked_down(&mut self, node: usize) {
        self.trace(&(self.now, node));
        self.report.stalls_marked += usize::from(self.is_frozen(node));
        if self.healthy().contains(&node) {
            self.report.wrongly_marked.push((self.now, node));
        }
        let now = self.now;
        for kill in self.report.kills.iter_mut().filter(|kill| kill.node == node) {
            kill.marked_after = kill.marked_after.min(now - kill.at);
        }
    }

    fn trace(&mut self, value: &impl std::fmt::Debug) {
        for byte in format!("{value:?}").bytes() {
            self.report.trace = (self.report.trace ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }

    pub(crate) fn finish(mut self) -> Report {
        let healthy = self.healthy();
        for kill in &mut self.report.kills {
            let id = NodeId(kill.node as u64);
            let detection_times =
                healthy.iter().map(|node| self.nodes[*node].failed.get(&id).map(|at| *at - kill.at));
            let last = detection_times.map(|delay| delay.unwrap_or(Duration::MAX)).max();
            kill.known_after = last.unwrap_or(Duration::MAX);
        }
        for observer in &healthy {
            (0..self.plan.nodes)
                .filter(|other| other != observer)
                .for_each(|other| self.check_view(*observer, other));
        }
        self.report.replayed = self.nodes.iter().map(|node| node.metrics.replayed.get()).sum();
        self.report.malformed = self.nodes.iter().map(|node| node.metrics.malformed.get()).sum();
        self.report.swim_errors = self.nodes.iter().map(|node| node.metrics.swim_errors.get()).sum();
        self.report
    }

    /// Checks `observer`'s final view of `other`.
    fn check_view(&mut self, observer: usize, other: usize) {
        let member = self.nodes[observer].gossip.member(NodeId(other as u64));
        let actual = &self.nodes[other];
        if actual.left {
            let missed = member.is_none_or(|member| member.status != Status::Left);
            self.report.missed_leaves += usize::from(missed);
        } else if self.healthy().contains(&other) {
            let has_metadata = member.and_then(|member| member.metadata.as_ref()) == Some(&actual.metadata);
            self.report.missing_members += usize::from(!member.is_some_and(Member::is_active));
            self.report.missing_metadata += usize::from(!has_metadata);
        }
    }
}
