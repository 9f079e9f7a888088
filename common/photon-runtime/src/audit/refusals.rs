//! Limits the rate at which refusals are recorded, so that a flood cannot fill the spool.
//!
//! Each project has a token bucket, as have the operators and the unauthenticated callers. Refusals beyond it
//! are counted, and the count is recorded.

use std::{collections::HashMap, mem, time::Instant};

use parking_lot::Mutex;

use super::{Entry, Outcome};

pub(super) const BURST: f64 = 1_000.0;
const PER_SECOND: f64 = 10.0;

#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<HashMap<Source, Bucket>>);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Source {
    Anonymous,
    Operators,
    Project(String),
}

#[derive(Debug)]
struct Bucket {
    tokens: f64,
    refilled_at: Instant,
    omitted: u64,
}

impl Source {
    fn of(entry: &Entry) -> Self {
        match entry {
            Entry { is_operator: true, .. } => Self::Operators,
            _ if entry.is_anonymous() => Self::Anonymous,
            Entry { project, .. } => Self::Project(project.clone()),
        }
    }
}

impl Bucket {
    fn full() -> Self {
        Self { tokens: BURST, refilled_at: Instant::now(), omitted: 0 }
    }

    fn refill(&mut self) -> f64 {
        let now = Instant::now();
        let elapsed = now.duration_since(mem::replace(&mut self.refilled_at, now));
        self.tokens = BURST.min(self.tokens + elapsed.as_secs_f64() * PER_SECOND);
        self.tokens
    }
}

impl Refusals {
    /// Whether all buckets are full. A refusal can then be omitted only after another was recorded.
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Whether a refusal of this entry's caller would be recorded.
    pub(super) fn has_capacity(&self, entry: &Entry) -> bool {
        self.0.lock().get_mut(&Source::of(entry)).is_none_or(|bucket| bucket.refill() >= 1.0)
    }

    /// Returns whether to record a refusal, or else counts it. An announced call always gets its outcome.
    pub(super) fn admit(&self, entry: &Entry, is_announced: bool) -> bool {
        let mut buckets = self.0.lock();
        let bucket = buckets.entry(Source::of(entry)).or_insert_with(Bucket::full);
        let is_admitted = bucket.refill() >= 1.0 || is_announced;
        if is_admitted {
            bucket.tokens -= 1.0;
        } else {
            bucket.omitted += 1;
        }
        is_admitted
    }

    /// Returns an entry for each source with omitted refusals, and resets the counts.
    pub(super) fn take_summaries(&self, service: &str) -> Vec<Entry> {
        let mut summaries = Vec::new();
        self.0.lock().retain(|source, bucket| {
            let omitted = mem::take(&mut bucket.omitted);
            if omitted > 0 {
                summaries.push(Entry {
                    action: "RefusalsOmitted".to_owned(),
                    is_operator: *source == Source::Operators,
                    project: if let Source::Project(project) = source {
                        project.clone()
                    } else {
                        String::new()
                    },
                    resource: format!("count={omitted}"),
                    outcome: Outcome::Refused,
                    code: "resource_exhausted".to_owned(),
                    ..Entry::now(service)
                });
            }
            bucket.refill() < BURST
        });
        summaries
    }
}
