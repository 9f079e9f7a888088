//! Restores the store's invariants in the copy of a damaged replica. A replica itself would diverge.

use std::{collections::BTreeSet, ops::ControlFlow, sync::PoisonError};

use flaredb_engine::{ReadError, Span};
use prost::Message as _;

use super::{Cache, KEYS, Store};
use crate::{
    ROOT,
    internal::{LeaseRow, Settings},
    number::signed,
    record::Header,
    rows,
};

/// Long enough for the holder of a recreated lease to reconnect and renew it.
const RECREATED_TTL_S: i64 = 60;

impl Store {
    /// The name of the engine namespace that holds the store.
    pub const NAMESPACE: &str = KEYS;

    /// Compacts a copy whose history was dropped, and corrects its settings.
    ///
    /// If the settings are lost, authentication is enabled if there is a root user. It is disabled if that
    /// user is lost, because the store could not be administered.
    pub fn mend_settings(&self) -> Result<(), ReadError> {
        let Some(info) = self.namespace() else { return Ok(()) };
        self.region().amend(|transaction| {
            let row = transaction.aux(info.id, rows::SETTINGS)?;
            let has_root = transaction.aux(info.id, &rows::user(ROOT))?.is_some();
            let is_lost = row.is_none();
            let mut settings: Settings = rows::decode(row)?;
            settings.compacted = settings.compacted.max(signed(info.revision));
            settings.auth_enabled = has_root && (settings.auth_enabled || is_lost);
            transaction.put_aux(info.id, rows::SETTINGS, settings.encode_to_vec());
            Ok(())
        })?;
        *self.0.cache.lock().unwrap_or_else(PoisonError::into_inner) = Cache::default();
        Ok(())
    }

    /// Recreates the missing leases of keys in a copy. Those keys would otherwise never expire.
    pub fn mend_leases(&self) -> Result<(), ReadError> {
        let Some(info) = self.namespace() else { return Ok(()) };
        let mut leases = BTreeSet::new();
        self.region().visit(info.id, &Span::default(), |record| {
            leases.extend(Header::decode(record.value).map(|(header, _)| header.lease));
            ControlFlow::Continue(())
        })?;
        leases.remove(&0);
        let lease = LeaseRow { ttl_s: RECREATED_TTL_S, ..LeaseRow::default() };
        self.region().amend(|transaction| {
            for id in &leases {
                if transaction.aux(info.id, &rows::lease(*id))?.is_none() {
                    transaction.put_aux(info.id, &rows::lease(*id), lease.encode_to_vec());
                }
            }
            Ok(())
        })?;
        Ok(())
    }
}
