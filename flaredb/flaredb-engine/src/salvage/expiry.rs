//! Makes the expiry rows of a damaged database match its records.
//!
//! The expiry clock may be lost or outdated, so every countdown restarts with the time that it had left.

use flaredb_proto::v1::ExpiryState;

use super::mend::edit;
use crate::{
    Engine, EngineError, NamespaceInfo,
    engine::RAW,
    expiry::rows::{LIFETIME_PREFIX, Lifetime, QUEUE_PREFIX, WAITING},
    keys,
    versions::VersionReader,
};

pub(super) fn mend(engine: &Engine, info: &mut NamespaceInfo) -> Result<(), EngineError> {
    let family = engine.family(RAW)?;
    edit(engine, RAW, &keys::record(info.id, &QUEUE_PREFIX), |row_key, _, batch| {
        batch.delete_cf(family, row_key);
        Ok(())
    })?;
    let prefix = keys::record(info.id, &LIFETIME_PREFIX);
    let mut versions = VersionReader::open(engine)?;
    let mut records = 0;
    edit(engine, RAW, &prefix, |row_key, row, batch| {
        let key = &row_key[prefix.len()..];
        let lifetime = Lifetime::decode(row)?;
        let newest = versions.newest(&keys::versions_start(info.id, key))?;
        if newest.is_none_or(|newest| newest.number != lifetime.version) {
            batch.delete_cf(family, row_key);
            return Ok(());
        }
        let ttl_ms = lifetime.left_ms(info.expiry.clock_ms);
        for (row_key, row) in (Lifetime { ttl_ms, deadline_ms: WAITING, ..lifetime }).rows(key) {
            batch.put_cf(family, keys::record(info.id, &row_key), row);
        }
        records += 1;
        Ok(())
    })?;
    info.expiry = ExpiryState { records, waiting: records, ..ExpiryState::default() };
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tempfile::TempDir;

    use super::*;
    use crate::{Options, RegionId};

    #[test]
    fn only_current_versions_keep_their_time_left() {
        let dir = TempDir::new().unwrap();
        let engine = Engine::open(dir.path(), Options::default()).unwrap();
        let region = engine.region(RegionId(1)).unwrap();
        let result = region.amend(|transaction| {
            let id = transaction.ensure_namespace("locks", 0)?;
            for (key, version) in [("kept", 1), ("rewritten", 2)] {
                transaction.import_record(id, &key.into(), Bytes::new(), version);
            }
            for key in ["kept", "rewritten", "lost"] {
                let lifetime = Lifetime { version: 1, ttl_ms: 9_000, deadline_ms: 0 }.started_at(1_000);
                for (row_key, row) in lifetime.rows(key.as_bytes()) {
                    transaction.put_aux(id, &row_key, row);
                }
            }
            Ok(())
        });
        result.unwrap();
        let mut info = region.namespaces().remove(0);
        info.expiry.clock_ms = 4_000;

        mend(&engine, &mut info).unwrap();

        let rows = region.aux_rows(info.id, &[], &[0xff; 2], 9).unwrap();
        let rows: Vec<_> = rows.into_iter().map(|(key, row)| (key.to_vec(), row.to_vec())).collect();
        assert_eq!(rows, Lifetime { version: 1, ttl_ms: 6_000, deadline_ms: WAITING }.rows(b"kept"));
        assert_eq!((info.expiry.records, info.expiry.waiting), (1, 1));
    }
}
