//! An exhaustive model check of the cutover. It explores every interleaving of two clients, two migrators and
//! an operator, including lost commit responses and migrators that keep running after losing the lock.

mod client;
mod clusters;
mod explore;
mod migrator;

use flaredb_proto::v1::r#move::State as MoveState;

use self::{
    client::{Call, Client},
    clusters::{ChainFire, Cluster, Counter, Namespace},
    explore::StateGraph,
    migrator::{Migrator, Step},
};
use super::Phase;

/// The safety mechanisms, which tests disable one at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Safeguard {
    GateInCommits,
    GateInReads,
    DrainBeforeOpening,
    EpochCheck,
    OpenedAtCheck,
    DrainBeforeReopening,
    NoCutoverWhilePaused,
    RetryOnOriginalCluster,
    DiscardCopyBeforeReopening,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    chainfire: ChainFire,
    flaredb: Option<Namespace>,
    clients: [Client; 2],
    migrators: [Migrator; 2],
    /// How many more times a stalled migrator may lose its lock. The `may_*` flags limit operator actions
    /// likewise.
    lock_losses_left: u8,
    may_roll_back: bool,
    may_complete: bool,
    may_pause: bool,
    /// The total number of increments across all clients.
    increments: u8,
    saw_stale_read: bool,
    /// The safeguard that is disabled, to show that it is necessary.
    disabled: Option<Safeguard>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Action {
    Client(usize, Call),
    TakeLock(usize),
    /// Takes the lock to reopen ChainFire after an interrupted cutover.
    AbortCutover(usize),
    Migrator(usize, Step),
    Close(usize),
    /// A step's response was lost, so the migrator rereads the phase.
    RereadState(usize),
    LoseLock,
    NoticeLoss(usize),
    Leave,
    DisableRollback,
    Pause,
    Resume,
}

impl State {
    /// The initial state, in which each client has `increments` increments to perform.
    fn start(increments: u8) -> State {
        let counter = Some(Counter { value: 0, version: 1 });
        State {
            chainfire: ChainFire { revision: 1, counter, gate: None, lock: None, paused: false },
            flaredb: None,
            clients: [Client::new(increments); 2],
            migrators: [Migrator { epoch: 0, step: Step::Stopped }; 2],
            lock_losses_left: 1,
            may_roll_back: true,
            may_complete: false,
            may_pause: false,
            increments: 2 * increments,
            saw_stale_read: false,
            disabled: None,
        }
    }

    fn actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.serves(Cluster::FlareDb) && self.may_roll_back {
            actions.push(Action::Leave);
        }
        // The operator saw the records in FlareDB, but the request may arrive late.
        if self.flaredb.is_some_and(|namespace| namespace.state != MoveState::Arriving) && self.may_complete {
            actions.push(Action::DisableRollback);
        }
        if self.chainfire.paused {
            actions.push(Action::Resume);
        } else if self.may_pause && self.chainfire.gate.is_none() {
            actions.push(Action::Pause);
        }
        for index in 0..2 {
            let calls = self.clients[index].calls(self.disabled);
            actions.extend(calls.into_iter().map(|call| Action::Client(index, call)));
            self.add_migrator_actions(index, &mut actions);
        }
        actions
    }

    fn add_migrator_actions(&self, index: usize, actions: &mut Vec<Action>) {
        let Migrator { epoch, step } = self.migrators[index];
        let holds_lock = self.chainfire.lock == Some(epoch);
        match step {
            Step::Stopped if self.chainfire.lock.is_none() && !self.is_over() => {
                actions.push(Action::TakeLock(index));
                if self.may_roll_back && self.phase(self.chainfire.gate) == Some(Phase::Closed) {
                    actions.push(Action::AbortCutover(index));
                }
            }
            Step::Stopped => {}
            Step::Begin { .. } if self.has_unresolved_flaredb_commit() => {}
            _ => actions.push(Action::Migrator(index, step)),
        }
        if step == Step::Follow && holds_lock {
            actions.push(Action::Close(index));
        }
        if step != Step::Stopped {
            actions.push(if holds_lock { Action::RereadState(index) } else { Action::NoticeLoss(index) });
        }
        if holds_lock && self.lock_losses_left > 0 {
            actions.push(Action::LoseLock);
        }
    }

    /// A new migration after a rollback discards FlareDB's idempotency ids. The model assumes that all
    /// commits are resolved by then; the real code does not enforce it.
    fn has_unresolved_flaredb_commit(&self) -> bool {
        let is_gone = self.flaredb.is_some_and(|namespace| namespace.state == MoveState::Gone);
        is_gone && self.clients.iter().any(|client| client.in_doubt_on == Some(Cluster::FlareDb))
    }

    fn apply(&self, action: Action) -> State {
        let mut next = *self;
        match action {
            Action::Client(index, call) => next.call(index, call),
            Action::TakeLock(index) => next.take_lock(index),
            Action::AbortCutover(index) => {
                next.take_lock(index);
                next.migrators[index].step = Step::AbortCutover {
                    seen_opened_at: self.flaredb.map_or(0, |namespace| namespace.opened_at),
                };
                next.may_roll_back = false;
            }
            Action::Migrator(index, _) => next.advance(index),
            Action::Close(index) => next.close(index),
            Action::RereadState(index) => next.migrators[index].step = Step::ReadGate,
            Action::LoseLock => {
                next.chainfire.lock = None;
                next.lock_losses_left = self.lock_losses_left - 1;
            }
            Action::NoticeLoss(index) => next.stop(index),
            Action::Leave => {
                next.leave();
                next.may_roll_back = false;
            }
            Action::DisableRollback => {
                next.chainfire.gate = self.chainfire.gate.map(|(closed_at, _)| (closed_at, None));
                next.may_complete = false;
            }
            Action::Pause => {
                next.chainfire.paused = true;
                next.may_pause = false;
            }
            Action::Resume => next.chainfire.paused = false,
        }
        next
    }

    /// True once the migration is fully rolled back or completed.
    fn is_over(&self) -> bool {
        match self.phase(self.chainfire.gate) {
            Some(Phase::Untouched) => !self.may_roll_back,
            Some(Phase::Completed) => self.chainfire.counter.is_none(),
            _ => false,
        }
    }

    fn counter(&self, cluster: Cluster) -> Option<Counter> {
        match cluster {
            Cluster::ChainFire => self.chainfire.counter,
            Cluster::FlareDb => self.flaredb.map(|namespace| namespace.counter),
        }
    }

    /// Whether a cluster accepts the service's writes.
    fn serves(&self, cluster: Cluster) -> bool {
        match cluster {
            Cluster::ChainFire => {
                self.chainfire.gate.is_none() || self.disabled == Some(Safeguard::GateInCommits)
            }
            Cluster::FlareDb => self.flaredb.is_some_and(|namespace| namespace.state == MoveState::Here),
        }
    }

    fn acknowledged(&self) -> u8 {
        self.increments - self.clients.iter().map(|client| client.remaining).sum::<u8>()
    }

    fn is_finished(&self) -> bool {
        self.acknowledged() == self.increments
    }

    /// Sorts the clients and migrators, so that symmetric states compare equal.
    fn canonical(&self) -> State {
        let mut canonical = *self;
        canonical.clients.sort_unstable();
        canonical.migrators.sort_unstable();
        canonical
    }

    /// Returns the first invariant that this state violates.
    fn violated_invariant(&self) -> Option<&'static str> {
        if self.serves(Cluster::ChainFire) && self.serves(Cluster::FlareDb) {
            return Some("at most one cluster accepts writes");
        }
        let owner = match self.phase(self.chainfire.gate) {
            Some(Phase::Untouched | Phase::Copying | Phase::Closed) => Cluster::ChainFire,
            Some(Phase::Moved | Phase::Returning | Phase::Completed) => Cluster::FlareDb,
            None => return Some("the phase is always defined"),
        };
        let value = self.counter(owner).map_or(0, |counter| counter.value);
        let invariants = [
            ("no acknowledged increment is lost", value >= self.acknowledged()),
            ("no increment counts twice", value <= self.increments),
            ("a read is never older than an acknowledged write before it", !self.saw_stale_read),
            (
                "a paused migration never blocks the service",
                !(self.chainfire.paused && self.chainfire.gate.is_some()),
            ),
        ];
        invariants.into_iter().find(|(_, holds)| !holds).map(|(invariant, _)| invariant)
    }
}

/// Explores all states, and asserts that the invariants hold, the expected phases are reached and the clients
/// can always finish.
fn check(start: State, expected_phases: &[Phase]) {
    let graph = StateGraph::explore(start);
    let count = graph.states.len();
    println!("{count} states");
    if let Some(violation) = graph.violation {
        panic!("violated: {violation}\n{}", graph.path(count - 1));
    }
    for phase in expected_phases {
        let is_reached = |state: &State| state.phase(state.chainfire.gate) == Some(*phase);
        assert!(graph.states.iter().any(is_reached), "never reached {phase}");
    }
    let untouched = Some(Phase::Untouched);
    let is_rolled_back =
        |state: &State| !state.may_roll_back && state.phase(state.chainfire.gate) == untouched;
    assert!(graph.states.iter().any(is_rolled_back), "never rolled back");
    if let Some(dead_end) = graph.dead_end(State::is_finished) {
        panic!("the clients cannot finish any more\n{}", graph.path(dead_end));
    }
    assert!(count > 10_000, "{count}");
}

/// Returns the invariant that is violated when a safeguard is disabled.
fn violation_without(disabled: Safeguard) -> &'static str {
    let may_pause = disabled == Safeguard::NoCutoverWhilePaused;
    let graph = StateGraph::explore(State { disabled: Some(disabled), may_pause, ..faulty_start() });
    let violation = graph.violation.unwrap();
    println!("without {disabled:?}, violated: {violation}\n{}", graph.path(graph.states.len() - 1));
    violation
}

/// An initial state that allows a lost response, a lost lock, and both rollback and completion.
fn faulty_start() -> State {
    let mut start = State { may_complete: true, ..State::start(1) };
    start.clients[0].timeouts_left = 1;
    start
}

#[test]
fn invariants_hold_across_migration_and_rollback() {
    check(
        State { lock_losses_left: photon_testkit::cases(1, 2), ..State::start(2) },
        &[Phase::Moved, Phase::Returning],
    );
}

#[test]
fn invariants_hold_with_lost_responses_and_racing_operators() {
    check(faulty_start(), &[Phase::Moved, Phase::Returning, Phase::Completed]);
}

#[test]
fn invariants_hold_across_pause_and_resume() {
    check(State { may_pause: true, ..State::start(1) }, &[Phase::Moved, Phase::Returning]);
}

#[test]
fn ungated_commit_causes_split_brain() {
    assert_eq!(violation_without(Safeguard::GateInCommits), "at most one cluster accepts writes");
}

#[test]
fn ungated_read_is_stale() {
    assert_eq!(
        violation_without(Safeguard::GateInReads),
        "a read is never older than an acknowledged write before it"
    );
}

#[test]
fn opening_before_drain_loses_writes() {
    assert_eq!(violation_without(Safeguard::DrainBeforeOpening), "no acknowledged increment is lost");
}

#[test]
fn missing_epoch_check_causes_split_brain() {
    assert_eq!(violation_without(Safeguard::EpochCheck), "at most one cluster accepts writes");
}

#[test]
fn stale_begin_after_cutover_loses_writes() {
    assert_eq!(violation_without(Safeguard::OpenedAtCheck), "no acknowledged increment is lost");
}

#[test]
fn reopening_before_drain_loses_writes() {
    assert_eq!(violation_without(Safeguard::DrainBeforeReopening), "no acknowledged increment is lost");
}

#[test]
fn reopening_before_discarding_copy_causes_split_brain() {
    assert_eq!(
        violation_without(Safeguard::DiscardCopyBeforeReopening),
        "at most one cluster accepts writes"
    );
}

#[test]
fn cutover_while_paused_blocks_service() {
    assert_eq!(
        violation_without(Safeguard::NoCutoverWhilePaused),
        "a paused migration never blocks the service"
    );
}

#[test]
fn retry_on_other_cluster_applies_twice() {
    assert_eq!(violation_without(Safeguard::RetryOnOriginalCluster), "no increment counts twice");
}
