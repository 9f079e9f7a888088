//! Records that expire.
//!
//! A namespace with expiring records has a replicated *expiry clock*, which the leader's [`ExpiryTimer`] advances
//! through the log. The clock stands still without a leader and in a backup, so neither a wall clock nor a
//! restore can shorten a record's life, and no failover restarts its countdown.
//!
//! A write carries no time, because it may come from any node. Its countdown starts with the first tick that was
//! measured after the write was applied.
//!
//! # Invariants
//! - Between two ticks, the clock advances by no more than the real time between their measurements.
//! - An expiring record has one lifetime row and one queue row. Any write to the record removes both.
//! - A namespace without expiring records has no expiry state, and its writes look up no lifetime.

pub(crate) mod rows;
mod timer;

use bytes::Bytes;
use flaredb_proto::v1::RecordWithTtl;

use self::rows::Lifetime;
pub use self::timer::ExpiryTimer;
use crate::{
    EngineError, NamespaceId, NamespaceInfo, ReadError, Region, engine::RAW, keys, read::namespace_in,
    versions::VersionReader,
};

impl Region {
    /// Like [`Region::get`], with the time that the record has left.
    ///
    /// # Errors
    /// If the namespace does not exist or the state cannot be read.
    pub fn get_with_ttl(
        &self,
        namespace: NamespaceId,
        key: Bytes,
    ) -> Result<(Option<RecordWithTtl>, u64), ReadError> {
        self.guarded_read(|| {
            let view = self.engine().db.snapshot();
            let info = namespace_in(&view, self, namespace)?;
            let latest = VersionReader::in_view(self.engine(), &view)?.newest_owned(namespace, &key)?;
            let Some((version, Some(value))) = latest else { return Ok((None, info.revision)) };
            let ttl_ms = self.time_left_ms(&view, &info, &key)?;
            Ok((Some(RecordWithTtl { key, value, version, ttl_ms, superseded: false }), info.revision))
        })
    }

    /// Adds the time left to records that were read at `revision`, or marks them as superseded since.
    ///
    /// # Errors
    /// If the namespace does not exist or the state cannot be read.
    pub fn add_ttls(
        &self,
        namespace: NamespaceId,
        revision: u64,
        records: &mut [RecordWithTtl],
    ) -> Result<(), ReadError> {
        self.guarded_read(|| {
            let view = self.engine().db.snapshot();
            let info = namespace_in(&view, self, namespace)?;
            let mut versions = VersionReader::in_view(self.engine(), &view)?;
            for record in records {
                if info.revision != revision {
                    let newest = versions.newest(&keys::versions_start(namespace, &record.key))?;
                    record.superseded = newest.is_none_or(|newest| newest.number != record.version);
                }
                if !record.superseded {
                    record.ttl_ms = self.time_left_ms(&view, &info, &record.key)?;
                }
            }
            Ok(())
        })
    }

    /// Returns 0 for a permanent record.
    fn time_left_ms(
        &self,
        view: &rocksdb::Snapshot<'_>,
        info: &NamespaceInfo,
        key: &[u8],
    ) -> Result<u64, EngineError> {
        if info.expiring_records() == 0 {
            return Ok(0);
        }
        let row_key = keys::record(info.id, &rows::lifetime_key(key));
        let Some(row) = view.get_cf(self.engine().family(RAW)?, row_key)? else { return Ok(0) };
        Ok(Lifetime::decode(&row)?.left_ms(info.expiry.clock_ms))
    }
}
