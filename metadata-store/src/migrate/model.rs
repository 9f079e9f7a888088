//! The cut-over as a model that is explored to its end: every order in which two clients, two migrators and an operator can
//! come between each other, while locks are lost and their holders go on, and answers to commits are lost.

mod client;
mod clusters;
mod explore;
mod migrator;

use flaredb_proto::v1::r#move::State as MoveState;

use self::{
    client::{Call, Client},
    clusters::{ChainFire, Cluster, Counter, Namespace},
    explore::Explored,
    migrator::{Migrator, Step},
};
use super::Phase;

/// What keeps a move safe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Safety {
    GateInCommits,
    GateInReads,
    DrainBeforeOpening,
    EpochCheck,
    OnlyWhatIsBackIsForgotten,
    AllIsBroughtBack,
    PausedMovesStayOpen,
    DoubtsAreAskedWhereTheyAre,
    CopyIsForgottenFirst,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    chainfire: ChainFire,
    flaredb: Option<Namespace>,
    clients: [Client; 2],
    migrators: [Migrator; 2],
    /// What may still happen: locks that are lost while their holder sleeps, and an operator's decisions.
    lost_locks: u8,
    may_roll_back: bool,
    may_complete: bool,
    may_pause: bool,
    /// All that are wanted.
    increments: u8,
    read_too_old: bool,
    /// What is taken away, to see that it is needed.
    without: Option<Safety>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Action {
    Client(usize, Call),
    TakeLock(usize),
    /// Takes the lock to have the service go on with ChainFire, which is closed.
    TakeBack(usize),
    Migrator(usize, Step),
    Close(usize),
    /// The answer to a step was lost: it is looked again where the records are.
    LookAgain(usize),
    LoseLock,
    NoticeLoss(usize),
    Leave,
    ForgetWayBack,
    Pause,
    Resume,
}

impl State {
    /// Each client wants so many increments.
    fn start(increments: u8) -> State {
        let counter = Some(Counter { value: 0, version: 1 });
        State {
            chainfire: ChainFire { revision: 1, counter, gate: None, lock: None, paused: false },
            flaredb: None,
            clients: [Client::new(increments); 2],
            migrators: [Migrator { epoch: 0, step: Step::Stopped }; 2],
            lost_locks: 1,
            may_roll_back: true,
            may_complete: false,
            may_pause: false,
            increments: 2 * increments,
            read_too_old: false,
            without: None,
        }
    }

    fn actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.serves(Cluster::FlareDb) && self.may_roll_back {
            actions.push(Action::Leave);
        }
        // Whoever decides it has seen that the records were there, and may be late.
        if self.flaredb.is_some_and(|known| known.state != MoveState::Arriving) && self.may_complete {
            actions.push(Action::ForgetWayBack);
        }
        if self.chainfire.paused {
            actions.push(Action::Resume);
        } else if self.may_pause && self.chainfire.gate.is_none() {
            actions.push(Action::Pause);
        }
        for who in 0..2 {
            let calls = self.clients[who].calls(self.without);
            actions.extend(calls.into_iter().map(|call| Action::Client(who, call)));
            self.migrate(who, &mut actions);
        }
        actions
    }

    fn migrate(&self, who: usize, actions: &mut Vec<Action>) {
        let Migrator { epoch, step } = self.migrators[who];
        let holds_lock = self.chainfire.lock == Some(epoch);
        match step {
            Step::Stopped if self.chainfire.lock.is_none() && !self.is_over() => {
                actions.push(Action::TakeLock(who));
                if self.may_roll_back && self.phase(self.chainfire.gate) == Some(Phase::Closed) {
                    actions.push(Action::TakeBack(who));
                }
            }
            Step::Stopped => {}
            Step::Begin { .. } if self.ids_are_needed() => {}
            _ => actions.push(Action::Migrator(who, step)),
        }
        if step == Step::Follow && holds_lock {
            actions.push(Action::Close(who));
        }
        if step != Step::Stopped {
            actions.push(if holds_lock { Action::LookAgain(who) } else { Action::NoticeLoss(who) });
        }
        if holds_lock && self.lost_locks > 0 {
            actions.push(Action::LoseLock);
        }
    }

    /// When records come again, FlareDB forgets the ids of the commits that it took before they had gone back. Nothing sees to
    /// it that all of these are answered by then; here it is taken for granted.
    fn ids_are_needed(&self) -> bool {
        let is_gone = self.flaredb.is_some_and(|known| known.state == MoveState::Gone);
        is_gone && self.clients.iter().any(|client| client.doubt == Some(Cluster::FlareDb))
    }

    fn after(&self, action: Action) -> State {
        let mut next = *self;
        match action {
            Action::Client(who, call) => next.call(who, call),
            Action::TakeLock(who) => next.take_lock(who),
            Action::TakeBack(who) => {
                next.take_lock(who);
                next.migrators[who].step =
                    Step::TakeBack { seen: self.flaredb.map_or(0, |known| known.opened_at) };
                next.may_roll_back = false;
            }
            Action::Migrator(who, _) => next.advance(who),
            Action::Close(who) => next.close(who),
            Action::LookAgain(who) => next.migrators[who].step = Step::ReadGate,
            Action::LoseLock => (next.chainfire.lock, next.lost_locks) = (None, self.lost_locks - 1),
            Action::NoticeLoss(who) => next.stop(who),
            Action::Leave => {
                next.leave();
                next.may_roll_back = false;
            }
            Action::ForgetWayBack => {
                next.chainfire.gate = self.chainfire.gate.map(|(closed_at, _)| (closed_at, None));
                next.may_complete = false;
            }
            Action::Pause => (next.chainfire.paused, next.may_pause) = (true, false),
            Action::Resume => next.chainfire.paused = false,
        }
        next
    }

    /// Whether nobody has a reason to move anything any more.
    fn is_over(&self) -> bool {
        match self.phase(self.chainfire.gate) {
            Some(Phase::Untouched) => !self.may_roll_back,
            Some(Phase::Completed) => self.chainfire.counter.is_none(),
            _ => false,
        }
    }

    fn counter(&self, at: Cluster) -> Option<Counter> {
        match at {
            Cluster::ChainFire => self.chainfire.counter,
            Cluster::FlareDb => self.flaredb.map(|known| known.counter),
        }
    }

    /// Whether a cluster takes the service's writes.
    fn serves(&self, at: Cluster) -> bool {
        match at {
            Cluster::ChainFire => {
                self.chainfire.gate.is_none() || self.without == Some(Safety::GateInCommits)
            }
            Cluster::FlareDb => self.flaredb.is_some_and(|known| known.state == MoveState::Here),
        }
    }

    fn acknowledged(&self) -> u8 {
        self.increments - self.clients.iter().map(|client| client.left).sum::<u8>()
    }

    fn is_finished(&self) -> bool {
        self.acknowledged() == self.increments
    }

    /// The same state, whichever client and whichever migrator is the first one.
    fn representative(&self) -> State {
        let mut same = *self;
        same.clients.sort_unstable();
        same.migrators.sort_unstable();
        same
    }

    /// The promise that does not hold.
    fn breaks(&self) -> Option<&'static str> {
        if self.serves(Cluster::ChainFire) && self.serves(Cluster::FlareDb) {
            return Some("never two clusters take a service's writes");
        }
        let home = match self.phase(self.chainfire.gate) {
            Some(Phase::Untouched | Phase::Copying | Phase::Closed) => Cluster::ChainFire,
            Some(Phase::Moved | Phase::Returning | Phase::Completed) => Cluster::FlareDb,
            None => return Some("it is known where the records are"),
        };
        let value = self.counter(home).map_or(0, |counter| counter.value);
        let promises = [
            ("no acknowledged increment is lost", value >= self.acknowledged()),
            ("no increment counts twice", value <= self.increments),
            ("a read is never older than an acknowledged write before it", !self.read_too_old),
            (
                "a service never waits for a move that is paused",
                !(self.chainfire.paused && self.chainfire.gate.is_some()),
            ),
        ];
        promises.into_iter().find(|(_, holds)| !holds).map(|(promise, _)| promise)
    }
}

/// Explores everything, and finds nothing that is wrong.
fn check(start: State, reached: &[Phase]) {
    let explored = Explored::from(start);
    let count = explored.states.len();
    println!("{count} states");
    if let Some(broken) = explored.broken {
        panic!("not so: {broken}\n{}", explored.path(count - 1));
    }
    for phase in reached {
        let is_reached = |state: &State| state.phase(state.chainfire.gate) == Some(*phase);
        assert!(explored.states.iter().any(is_reached), "never {phase}");
    }
    let untouched = Some(Phase::Untouched);
    let is_back = |state: &State| !state.may_roll_back && state.phase(state.chainfire.gate) == untouched;
    assert!(explored.states.iter().any(is_back), "never back");
    if let Some(dead_end) = explored.dead_end(State::is_finished) {
        panic!("the clients cannot finish any more\n{}", explored.path(dead_end));
    }
    assert!(count > 10_000, "{count}");
}

/// Finds the promise that does not hold without one of the safeties.
fn broken(without: Safety) -> &'static str {
    let may_pause = without == Safety::PausedMovesStayOpen;
    let explored = Explored::from(State { without: Some(without), may_pause, ..faulty() });
    let broken = explored.broken.unwrap();
    println!("without {without:?}, not so: {broken}\n{}", explored.path(explored.states.len() - 1));
    broken
}

/// An answer is lost, a lock is lost, and operators may want both ways.
fn faulty() -> State {
    let mut start = State { may_complete: true, ..State::start(1) };
    start.clients[0].lost_answers = 1;
    start
}

#[test]
fn increments_count_once_and_finish_while_the_counter_moves_and_goes_back() {
    check(
        State { lost_locks: photon_testkit::cases(1, 2), ..State::start(2) },
        &[Phase::Moved, Phase::Returning],
    );
}

#[test]
fn increments_count_once_and_finish_when_answers_are_lost_and_operators_disagree() {
    check(faulty(), &[Phase::Moved, Phase::Returning, Phase::Completed]);
}

#[test]
fn increments_count_once_and_finish_while_the_move_is_paused_and_resumed() {
    check(State { may_pause: true, ..State::start(1) }, &[Phase::Moved, Phase::Returning]);
}

#[test]
fn commit_that_does_not_compare_the_gate_is_taken_beside_flaredbs() {
    assert_eq!(broken(Safety::GateInCommits), "never two clusters take a service's writes");
}

#[test]
fn read_that_does_not_compare_the_gate_is_too_old() {
    assert_eq!(broken(Safety::GateInReads), "a read is never older than an acknowledged write before it");
}

#[test]
fn increment_is_lost_by_opening_before_the_gate_has_come_by() {
    assert_eq!(broken(Safety::DrainBeforeOpening), "no acknowledged increment is lost");
}

#[test]
fn flaredb_opens_beside_chainfire_for_who_has_lost_the_lock_if_it_does_not_check_epochs() {
    assert_eq!(broken(Safety::EpochCheck), "never two clusters take a service's writes");
}

#[test]
fn increment_is_lost_by_beginning_anew_where_records_were_opened_meanwhile() {
    assert_eq!(broken(Safety::OnlyWhatIsBackIsForgotten), "no acknowledged increment is lost");
}

#[test]
fn increment_is_lost_by_removing_the_gate_before_all_is_brought_back() {
    assert_eq!(broken(Safety::AllIsBroughtBack), "no acknowledged increment is lost");
}

#[test]
fn chainfire_opens_beside_flaredb_if_a_copy_is_not_forgotten_first() {
    assert_eq!(broken(Safety::CopyIsForgottenFirst), "never two clusters take a service's writes");
}

#[test]
fn service_waits_for_a_paused_move_if_the_gate_is_put_all_the_same() {
    assert_eq!(broken(Safety::PausedMovesStayOpen), "a service never waits for a move that is paused");
}

#[test]
fn increment_counts_twice_if_the_new_cluster_is_asked_what_became_of_it_in_the_old_one() {
    assert_eq!(broken(Safety::DoubtsAreAskedWhereTheyAre), "no increment counts twice");
}
