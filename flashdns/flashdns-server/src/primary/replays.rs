//! Recognizes an update that arrives again, by its MAC, so that it cannot undo a later one.
//!
//! An update that changed its zone is recorded in the same commit, so every node knows it. This module
//! remembers the responses of one node, including those to updates that changed nothing. Comparing times
//! instead (RFC 8945 §5.2.3) would miss replays within a second, and reject hosts that share a key.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use flashdns_core::message::Rcode;
use parking_lot::Mutex;

use crate::metadata::records::Id;

/// TSIG accepts a message from five minutes before its time until five minutes after it.
pub(crate) const REPLAY_WINDOW_MS: i64 = 15 * 60 * 1000;
const REPLAY_WINDOW: Duration = Duration::from_millis(REPLAY_WINDOW_MS.unsigned_abs());
/// The start of the idempotency IDs of updates.
pub(crate) const ID_PREFIX: &str = "tsig-mac-";
const RESPONSES_PER_ZONE_MAX: usize = 4096;

/// The start of a MAC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UpdateId([u8; 16]);

impl UpdateId {
    pub(crate) fn new(mac: &[u8]) -> UpdateId {
        UpdateId(mac.first_chunk().copied().unwrap_or_default())
    }

    pub(super) fn idempotency_id(self) -> String {
        format!("{ID_PREFIX}{:032x}", u128::from_be_bytes(self.0))
    }
}

type Responses = VecDeque<(UpdateId, Instant, Rcode)>;

/// Recent responses by zone, oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Replays(Arc<Mutex<HashMap<Id, Responses>>>);

impl Replays {
    pub(super) fn response(&self, zone: Id, update: UpdateId) -> Option<Rcode> {
        self.0.lock().get(&zone)?.iter().find(|(id, ..)| *id == update).map(|(.., rcode)| *rcode)
    }

    pub(super) fn remember(&self, zone: Id, update: UpdateId, rcode: Rcode) {
        let is_expired = |(_, at, _): &(UpdateId, Instant, Rcode)| at.elapsed() > REPLAY_WINDOW;
        let mut zones = self.0.lock();
        if !zones.contains_key(&zone) {
            zones.retain(|_, responses| !responses.back().is_some_and(is_expired));
        }
        let responses = zones.entry(zone).or_default();
        while responses.len() >= RESPONSES_PER_ZONE_MAX || responses.front().is_some_and(is_expired) {
            responses.pop_front();
        }
        responses.push_back((update, Instant::now(), rcode));
    }
}
