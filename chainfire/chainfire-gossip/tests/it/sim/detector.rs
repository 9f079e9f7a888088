//! The simulated registry and its leader. There are five voters, two of which stall; a stalled leader is
//! replaced.

use std::{collections::BTreeSet, time::Duration};

use chainfire_gossip::{Census, Event, FailureConfirmer, NodeId, Rules, Status, Step, Verdict};

use super::world::{SimEvent, World};

/// A leader that stalls for longer is replaced.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// How often followers check the leader.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(100);

/// The leader's failure confirmer and the committed registry state.
#[derive(Debug)]
pub(crate) struct FailureDetector {
    voters: Vec<usize>,
    pub(crate) leader: usize,
    pub(crate) term: u64,
    confirmer: FailureConfirmer,
    pub(crate) census: Census,
    pub(crate) down: BTreeSet<NodeId>,
}

impl FailureDetector {
    pub(crate) fn new(nodes: usize, census: Census) -> Self {
        let voters = vec![0, nodes - 1, 1, nodes - 2, 2];
        let confirmer = FailureConfirmer::new(Rules::default());
        Self { voters, leader: 0, term: 1, confirmer, census, down: BTreeSet::new() }
    }

    /// Whether more than half of any service's instances are marked down.
    pub(crate) fn exceeds_budget(&self) -> bool {
        self.census.values().any(|instances| instances.intersection(&self.down).count() * 2 > instances.len())
    }
}

impl World {
    /// Elects a new leader if the current one is dead or stalled.
    pub(crate) fn elect(&mut self) {
        let is_unavailable = |world: &Self, node: usize| {
            let node = &world.nodes[node];
            !node.alive || node.frozen_since.is_some_and(|since| world.now - since >= ELECTION_TIMEOUT)
        };
        if is_unavailable(self, self.detector.leader) {
            let next = self.detector.voters.iter().find(|voter| !is_unavailable(self, **voter)).copied();
            next.into_iter().for_each(|voter| self.become_leader(voter));
        }
        self.schedule_after(HEARTBEAT, SimEvent::Heartbeat);
    }

    fn become_leader(&mut self, voter: usize) {
        self.detector.leader = voter;
        self.detector.term += 1;
        self.detector.confirmer = FailureConfirmer::new(Rules::default());
        let is_failed = |member: &&chainfire_gossip::Member| member.status == Status::Failed;
        for member in self.nodes[voter].gossip.members().filter(is_failed) {
            self.detector.confirmer.hint(self.now, member.identity.node);
        }
        self.step_confirmer();
    }

    /// Forwards one of the leader's gossip events to its confirmer.
    pub(crate) fn handle_leader_event(&mut self, event: Event) {
        let now = self.now;
        let node = event.node();
        match event {
            Event::FailedHint(_) => self.detector.confirmer.hint(now, node),
            Event::Joined(_) | Event::Returned(_) => self.detector.confirmer.returned(now, node),
            Event::Left(_) => self.detector.confirmer.left(now, node),
            Event::Suspected(_) | Event::Refuted(_) | Event::MetadataChanged(_) => return,
        }
        self.step_confirmer();
    }

    /// Executes the confirmer's due steps, unless the leader is frozen.
    pub(crate) fn step_confirmer(&mut self) {
        if self.is_frozen(self.detector.leader) {
            return;
        }
        let FailureDetector { confirmer, census, down, term, .. } = &mut self.detector;
        let steps = confirmer.step(self.now, census, down);
        let term = *term;
        for step in steps {
            match step {
                Step::Ask(probe) => {
                    let (delay, answered) = self.probe(probe.node);
                    self.schedule_after(delay, SimEvent::ProbeResult { term, probe, answered });
                }
                // One proposal in twenty is lost.
                Step::Propose(node, verdict) if !self.net.should_drop() => {
                    self.schedule_after(Duration::from_millis(3), SimEvent::Commit { term, node, verdict });
                }
                Step::Propose(..) | Step::Withheld(..) => {}
            }
        }
        if let Some(at) = self.detector.confirmer.step_at() {
            self.schedule_at(at.max(self.now + Duration::from_millis(1)), SimEvent::StepConfirmer { term });
        }
    }

    /// Simulates a probe over a new connection. Returns its duration and whether it succeeded.
    fn probe(&mut self, node: NodeId) -> (Duration, bool) {
        let timeout = Rules::default().timeout;
        let target = &self.nodes[usize::try_from(node.0).unwrap()];
        let frozen_for = target.frozen_until.map_or(Duration::ZERO, |until| until.saturating_sub(self.now));
        let alive = target.alive;
        let latency = self.net.handshake() + self.net.stream().max(frozen_for) + self.net.stream();
        if alive && latency < timeout { (latency, true) } else { (timeout, false) }
    }

    pub(crate) fn handle_probe_result(
        &mut self,
        term: u64,
        probe: chainfire_gossip::LivenessProbe,
        answered: bool,
    ) {
        if term != self.detector.term {
            return;
        }
        // A frozen leader sees the result when it resumes.
        if let Some(until) = self.nodes[self.detector.leader].frozen_until {
            return self.schedule_at(until, SimEvent::ProbeResult { term, probe, answered });
        }
        if answered {
            self.detector.confirmer.answered(self.now, probe);
        } else {
            self.detector.confirmer.silent(self.now, probe);
        }
        self.step_confirmer();
    }

    pub(crate) fn commit(&mut self, term: u64, node: NodeId, verdict: Verdict) {
        if term != self.detector.term {
            return;
        }
        let index = usize::try_from(node.0).unwrap();
        match verdict {
            Verdict::Failed => {
                self.detector.down.insert(node);
                self.record_marked_down(index);
            }
            Verdict::Alive | Verdict::Left => drop(self.detector.down.remove(&node)),
        }
        self.report.budget_violations += usize::from(self.detector.exceeds_budget());
        self.step_confirmer();
    }
}
