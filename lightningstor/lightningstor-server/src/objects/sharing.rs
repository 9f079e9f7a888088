//! Object copies that share their data, and so take one commit regardless of size.
//!
//! Shared data is reference-counted. Deleting an object leaves a marker, from which the sweeper decrements
//! the count. The data becomes garbage when the count reaches zero.
//!
//! A copy onto the same key is no exception: it adds a reference, and the version that it replaces releases one.

use metadata_store::{Compare, MetadataStore as _, Version, Write};

use super::{ATTEMPTS_MAX, Cause, Condition, NewHead, ObjectError, Objects, versions::VersionRecord};
use crate::{
    catalog::Bucket,
    clock,
    commits::Change,
    metadata::{
        head::{Details, Head, HeadSummary},
        keys,
        records::ShareRecord,
    },
};

impl Objects {
    /// Copies the version `expected` by sharing its data, with the headers, lock and ACL in `metadata`.
    /// Returns `None` if that version is gone, or if the copy needs different encryption.
    pub(crate) async fn share(
        &self,
        (from, key, expected): (&Bucket, &str, &HeadSummary),
        to: &Bucket,
        target_key: &str,
        metadata: &Details,
        condition: &Condition,
    ) -> Result<Option<Head>, ObjectError> {
        for _ in 0..ATTEMPTS_MAX {
            // The `null` version may be another object by now.
            let source_version = self.find_version(from, key, expected.version()).await?;
            let Some(source_version) = source_version.filter(|source| source.record.1.summary == *expected)
            else {
                return Ok(None);
            };
            // A concurrent deletion has made the version current, so the rollback must decide again.
            if to.actor.cause == Cause::Rollback && source_version.is_current {
                return Ok(None);
            }
            let source = &source_version.record.1;
            let has_data = !source.details.stored.is_empty();
            let details = Details {
                headers: metadata.headers.clone(),
                lock: metadata.lock,
                acl: metadata.acl.clone(),
                is_shared: has_data,
                ..source.details.clone()
            };
            let summary = HeadSummary {
                modified_unix_ms: clock::latest_unix_ms(),
                sequence: 0,
                nonce: 0,
                ..source.summary.clone()
            };
            let head = super::new_head(summary, details, source.inline.clone()).with_charge(target_key);
            let extra_change =
                if has_data { self.add_reference(&source_version).await? } else { Change::default() };
            let new = NewHead { head: &head, extra_change: &extra_change, is_prechecked: false };
            match self.replace(&mut to.clone(), target_key, Some(new), condition).await {
                Ok(summary) => {
                    return Ok(Some(Head {
                        summary: summary.unwrap_or_else(|| head.summary.clone()),
                        ..head
                    }));
                }
                // The data must be rewritten to encrypt it.
                Err(ObjectError::NotSealed) => return Ok(None),
                // The source was changed or copied concurrently.
                Err(ObjectError::ClaimLost) => {}
                Err(error) => return Err(error),
            }
        }
        Err(ObjectError::Contended)
    }

    /// Builds the change that increments the reference count and marks the source as shared.
    async fn add_reference(&self, source_version: &VersionRecord) -> Result<Change, ObjectError> {
        let (version, source) = &source_version.record;
        let mut change = Change {
            compares: vec![Compare { key: source_version.path.clone(), version: *version }],
            ..Change::default()
        };
        if !source.details.is_shared {
            let details = Details { is_shared: true, ..source.details.clone() };
            let value = Head { details, ..source.clone() }.encode();
            change.writes.push(Write::Put { key: source_version.path.clone(), value });
        }
        let Some((first, _)) = source.stored().next() else { return Ok(change) };
        let key = keys::share(first);
        let record = self.store.get(&key, Version::ABSENT).await?;
        let (version, holders) = match record {
            Some(record) => (record.version, record.decode::<ShareRecord>()?.holders),
            None => (Version::ABSENT, 1),
        };
        let value = metadata_store::encode(&ShareRecord { holders: holders + 1 })?;
        change.compares.push(Compare { key: key.clone(), version });
        change.writes.push(Write::Put { key, value });
        Ok(change)
    }
}
