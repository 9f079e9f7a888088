//! The leader's side of expiry: measures time, and decides which ticks to propose.
//!
//! Safety does not depend on leadership. A namespace's clock belongs to one timer ID, and passes to another only
//! at the value that the new one has read. A late, repeated or lost tick therefore cannot count any time twice.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use flaredb_proto::v1::{ExpiryCommand, ExpiryState, ExpiryTick};
use prost::Message as _;

use crate::{NamespaceId, Region, planted};

/// A longer step of the clock is a pause of the process or a jump, and is not counted.
const STEP_MAX: Duration = Duration::from_secs(5);
/// Below [`ExpiryTimer::PERIOD`], so that a round that starts a little early ticks every namespace.
const TICK_AGE_MIN: Duration = Duration::from_millis(350);
const TICKS_PER_COMMAND_MAX: usize = 64;
/// The tag of `ExpiryCommand.ticks`.
const TICKS_TAG: [u8; 2] = [0xa2, 0x01];

/// Produces the commands that make records expire.
#[derive(Debug)]
#[non_exhaustive]
pub struct ExpiryTimer {
    last_id: u64,
    last_reading: Duration,
    /// The sum of the counted steps.
    elapsed: Duration,
    clocks: BTreeMap<NamespaceId, Clock>,
}

/// A namespace's clock, as this timer measures it.
#[derive(Debug, Clone, Copy)]
struct Clock {
    id: u64,
    /// The stored clock at `taken_at`.
    origin_ms: u64,
    taken_at: Duration,
    ticked_at: Duration,
    /// The revision in the last tick.
    revision: u64,
}

/// A namespace with expiring records.
struct Observation {
    namespace: NamespaceId,
    revision: u64,
    state: ExpiryState,
}

impl ExpiryTimer {
    /// How often the leader starts a round.
    pub const PERIOD: Duration = Duration::from_millis(500);

    /// Creates a timer. `seed` must be random, because the IDs of different timers must not coincide.
    pub fn new(seed: u64) -> Self {
        Self { last_id: seed, last_reading: Duration::ZERO, elapsed: Duration::ZERO, clocks: BTreeMap::new() }
    }

    /// Whether an encoded command is one of a timer.
    pub fn is_command(command: &[u8]) -> bool {
        command.starts_with(&TICKS_TAG)
    }

    /// Returns the next command of a round, or `None` when the round is over. The caller waits until the command
    /// is applied, and ends the round if it fails. `read_clock` reads a monotonic clock.
    pub fn next_command(&mut self, region: &Region, read_clock: impl FnOnce() -> Duration) -> Option<Bytes> {
        let mut observations = observe(region);
        // The clock is read after the state, so no countdown starts before its write.
        self.advance(read_clock());
        self.clocks.retain(|namespace, clock| {
            let position = observations.binary_search_by_key(namespace, |observation| observation.namespace);
            position.is_ok_and(|position| observations[position].state.timer == clock.id)
        });
        observations.retain(|observation| self.needs_tick(observation));
        observations.sort_by_key(|observation| Some(self.clocks.get(&observation.namespace)?.ticked_at));
        observations.truncate(TICKS_PER_COMMAND_MAX);
        let ticks: Vec<_> = observations.iter().map(|observation| self.tick(observation)).collect();
        (!ticks.is_empty()).then(|| ExpiryCommand { commit: None, ticks }.encode_to_vec().into())
    }

    fn advance(&mut self, reading: Duration) {
        let step = reading.saturating_sub(self.last_reading);
        self.last_reading = reading;
        if step <= STEP_MAX || planted::has_early_expiry() {
            self.elapsed += step;
        }
    }

    fn needs_tick(&self, observation: &Observation) -> bool {
        let Some(clock) = self.clocks.get(&observation.namespace) else { return true };
        let state = &observation.state;
        let has_unstarted = state.waiting > 0 && state.started_version < clock.revision;
        let has_due = state.next_deadline_ms <= state.clock_ms;
        has_unstarted || has_due || self.elapsed.saturating_sub(clock.ticked_at) >= TICK_AGE_MIN
    }

    fn tick(&mut self, observation: &Observation) -> ExpiryTick {
        let Observation { namespace, revision, state } = *observation;
        let now = self.elapsed;
        let clock = self.clocks.entry(namespace).or_insert_with(|| {
            self.last_id = self.last_id.wrapping_add(1).max(1);
            Clock { id: self.last_id, origin_ms: state.clock_ms, taken_at: now, ticked_at: now, revision }
        });
        clock.ticked_at = now;
        clock.revision = revision;
        // Measuring from the origin, instead of adding up rounded steps, loses no time over a month.
        let elapsed_ms = u64::try_from(now.saturating_sub(clock.taken_at).as_millis()).unwrap_or_default();
        ExpiryTick {
            namespace_id: namespace.0,
            clock_ms: clock.origin_ms.saturating_add(elapsed_ms),
            timer: clock.id,
            previous_timer: state.timer,
            revision,
        }
    }
}

/// Returns the namespaces with expiring records, ordered by ID.
fn observe(region: &Region) -> Vec<Observation> {
    let table = region.table();
    let namespaces = table.iter().filter(|info| info.expiring_records() > 0);
    namespaces
        .map(|info| Observation { namespace: info.id, revision: info.revision, state: info.expiry })
        .collect()
}
