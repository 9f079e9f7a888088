//! Migration gates: a key ending in [`GATE`] marks the keys under its prefix as moved to another store.
//!
//! PhotonCloud's services compare the gate themselves, which also works on etcd. ChainFire additionally
//! rejects writes from any other client that is unaware of the migration. The migration itself includes the
//! gate in each transaction's compares.

use bytes::Bytes;
use chainfire_proto::{GATE, KeyRange, etcdserverpb::Compare};

use super::ApplyContext;
use crate::{
    StoreError,
    refusal::{MOVED, TOO_MANY_GATES},
};

/// Maximum number of gated prefixes. Every write is checked against all of them.
const GATES_MAX: usize = 256;

/// Returns the prefix that `key` gates, or `None` if it is not a gate key.
fn gated_prefix(key: &[u8]) -> Option<&[u8]> {
    key.strip_suffix(GATE.as_bytes()).filter(|prefix| prefix.ends_with(b"/"))
}

impl ApplyContext<'_, '_> {
    /// Rejects a write under a gated prefix unless `compares` includes the gate. The gate key itself can
    /// always be written.
    pub(super) fn check_gates(&self, range: &KeyRange, compares: &[Compare]) -> Result<(), StoreError> {
        let gate = |prefix: &Bytes| Bytes::from([prefix, GATE.as_bytes()].concat());
        let overlaps_range = |prefix: &&Bytes| KeyRange::prefix((*prefix).clone()).overlaps(range);
        let mut gates = self.settings.gates.iter().filter(overlaps_range).map(gate);
        let is_compared = |gate: &Bytes| compares.iter().any(|compare| compare.key == gate);
        match gates.find(|gate| *range != KeyRange::One(gate.clone()) && !is_compared(gate)) {
            Some(_) => Err(MOVED.into()),
            None => Ok(()),
        }
    }

    /// Rejects a gate key once [`GATES_MAX`] is reached.
    pub(super) fn check_gate_limit(&self, key: &[u8]) -> Result<(), StoreError> {
        let is_full = self.settings.gates.len() >= GATES_MAX;
        if is_full && gated_prefix(key).is_some() { Err(TOO_MANY_GATES.into()) } else { Ok(()) }
    }

    /// Updates the list of gates after `key` was written or deleted.
    pub(crate) fn update_gates(&mut self, key: &Bytes, exists: bool) {
        let Some(prefix) = gated_prefix(key) else { return };
        let gates = &mut self.settings.gates;
        match gates.iter().position(|gated| gated == prefix) {
            None if exists => gates.push(key.slice_ref(prefix)),
            Some(index) if !exists => drop(gates.remove(index)),
            _ => return,
        }
        self.save_settings();
    }
}
