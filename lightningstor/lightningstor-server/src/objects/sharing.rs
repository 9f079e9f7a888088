//! Copies of objects that share their data: one commit, however large the object is.
//!
//! Who shares data is counted. An object that shares its data and goes leaves a note, and whoever sweeps the disks counts one less;
//! the last one's data is dead.

use metadata_store::{Compare, MetadataStore as _, Version, Write};

use super::{ATTEMPTS_MAX, Condition, New, ObjectError, Objects, versions::Found};
use crate::{
    catalog::Bucket,
    clock,
    commits::Change,
    metadata::{
        head::{Details, Head, Listed, VersionId},
        keys,
        records::ShareRecord,
    },
};

impl Objects {
    /// Makes an object of the same data as another one. `about` has what else is said of it. `None`: it would take the place of what it
    /// is copied from, or be encrypted otherwise.
    pub(crate) async fn share(
        &self,
        (from, key, version): (&Bucket, &str, VersionId),
        to: &Bucket,
        copy: &str,
        about: &Details,
        condition: &Condition,
    ) -> Result<Option<Head>, ObjectError> {
        if from.record.id == to.record.id && key == copy {
            return Ok(None);
        }
        for _ in 0..ATTEMPTS_MAX {
            let found = self.find_version(from, key, version).await?.ok_or(ObjectError::NoVersion)?;
            let source = &found.known.1;
            let has_data = !source.details.stored.is_empty();
            let details = Details {
                headers: about.headers.clone(),
                lock: about.lock,
                acl: about.acl.clone(),
                is_shared: has_data,
                ..source.details.clone()
            };
            let listed =
                Listed { modified_unix_ms: clock::unix_ms(), turn: 0, nonce: 0, ..source.listed.clone() };
            let head = Head::new(listed, details, source.inline.clone()).charged(copy);
            let along = if has_data { self.shares(&found).await? } else { Change::default() };
            let new = New { head: &head, along: &along, was_begun: false };
            match self.replace(&mut to.clone(), copy, Some(new), condition).await {
                Ok(listed) => {
                    return Ok(Some(Head { listed: listed.unwrap_or_else(|| head.listed.clone()), ..head }));
                }
                // The data has to be encrypted, and so it has to be read.
                Err(ObjectError::NotSealed) => return Ok(None),
                // The source has changed, or somebody else has copied it.
                Err(ObjectError::TooLate) => {}
                Err(error) => return Err(error),
            }
        }
        Err(ObjectError::Contended)
    }

    /// The part of the copy's commit that counts one holder more, and marks the source as shared.
    async fn shares(&self, found: &Found) -> Result<Change, ObjectError> {
        let (version, source) = &found.known;
        let mut change = Change {
            compares: vec![Compare { key: found.path.clone(), version: *version }],
            ..Change::default()
        };
        if !source.details.is_shared {
            let details = Details { is_shared: true, ..source.details.clone() };
            let value = Head { details, ..source.clone() }.encode();
            change.writes.push(Write::Put { key: found.path.clone(), value });
        }
        let Some((first, _)) = source.stored().next() else { return Ok(change) };
        let key = keys::share(first);
        let known = self.store.get(&key, Version::ABSENT).await?;
        let (version, holders) = match known {
            Some(known) => (known.version, known.decode::<ShareRecord>()?.holders),
            None => (Version::ABSENT, 1),
        };
        let value = metadata_store::encode(&ShareRecord { holders: holders + 1 })?;
        change.compares.push(Compare { key: key.clone(), version });
        change.writes.push(Write::Put { key, value });
        Ok(change)
    }
}
