//! Versions of objects, one by one: read, and deleted for good.

use metadata_store::{Compare, MetadataStore as _, Scan, StoreError, Version, Write};

use super::{ATTEMPTS_MAX, Condition, ObjectError, Objects, replace::Known};
use crate::{
    acl::Acl,
    budgets::Footprint,
    catalog::Bucket,
    clock,
    commits::{Change, Refused},
    data::bury,
    locks::Lock,
    metadata::{
        head::{Details, Head, HeaderField, LISTED_BYTES_MAX, Listed, TAGS, VersionId},
        keys,
    },
    replication,
    tags::{self, Tags},
};

/// How many noncurrent versions of a key are searched for an imported version ID.
const IMPORTED_VERSIONS_MAX: usize = 1_000;

/// A version, and the record that has it.
pub(super) struct Found {
    pub(super) path: String,
    pub(super) known: Known,
    /// It is the object that is there now.
    pub(super) is_live: bool,
}

impl Objects {
    /// The head of a version; without one, of the object that is there now.
    pub(crate) async fn version(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
    ) -> Result<Head, ObjectError> {
        let Some(version) = version else { return self.head(bucket, key).await };
        let found = Box::pin(self.find_version(bucket, key, version)).await?;
        let (_, head) = found.ok_or(ObjectError::NoVersion)?.known;
        if head.listed.is_marker { Err(ObjectError::Marker) } else { Ok(head) }
    }

    /// The delete marker that this version is or, without one, the newest. `None`: it is no delete marker.
    pub(crate) async fn marker(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
    ) -> Result<Option<Listed>, ObjectError> {
        let head = match version {
            Some(version) => self.find_version(bucket, key, version).await?.map(|found| found.known.1),
            None => self.newest_versions(bucket, key, 1).await?.pop().map(|(_, (_, head))| head),
        };
        Ok(head.map(|head| head.listed).filter(|listed| listed.is_marker))
    }

    pub(super) async fn find_version(
        &self,
        bucket: &Bucket,
        key: &str,
        version: VersionId,
    ) -> Result<Option<Found>, ObjectError> {
        let path = keys::object(bucket.record.id, key);
        let is_wanted =
            |listed: &Listed| listed.version() == version || VersionId::Imported(listed.nonce) == version;
        if let Some(known) = self.there(&path).await?
            && is_wanted(&known.1.listed)
        {
            return Ok(Some(Found { path, known, is_live: true }));
        }
        let turn = match version {
            VersionId::Numbered { turn, .. } => Some(turn),
            VersionId::Imported(nonce) => Some(self.imported_turn(bucket, key, nonce).await?),
            VersionId::Null => self.null_version(bucket, key).await?.map(|(_, (_, head))| head.listed.turn),
        };
        let Some(turn) = turn else { return Ok(None) };
        let path = keys::version(bucket.record.id, key, turn);
        let known = self.there(&path).await?.filter(|(_, head)| is_wanted(&head.listed));
        Ok(known.map(|known| Found { path, known, is_live: false }))
    }

    async fn imported_turn(&self, bucket: &Bucket, key: &str, nonce: u64) -> Result<u64, ObjectError> {
        let all = keys::versions(bucket.record.id);
        let begins = keys::versions_of(bucket.record.id, key)[all.len()..].to_owned();
        let scan = Scan {
            begins,
            limit: IMPORTED_VERSIONS_MAX,
            value_bytes_max: Some(LISTED_BYTES_MAX),
            ..Scan::under(all)
        };
        for record in self.store.page(&scan, None).await?.records {
            let listed = Listed::decode_from(&record.value).map_err(StoreError::from)?;
            if listed.nonce == nonce {
                return Ok(listed.turn);
            }
        }
        Err(ObjectError::InvalidVersion)
    }

    /// Commits a change of one version. False: it conflicted, and the bucket was read again for the next attempt.
    async fn try_change(
        &self,
        bucket: &mut Bucket,
        key: &str,
        mut change: Change,
    ) -> Result<bool, ObjectError> {
        let current = keys::object(bucket.record.id, key);
        if change.writes.iter().any(|write| write.key() == current) {
            replication::track(bucket, key, &mut change)?;
        }
        match self.commit_in(bucket, change).await {
            Ok(()) => Ok(true),
            Err(Refused::Conflict(_)) => {
                *bucket = self.again(bucket).await?;
                Ok(false)
            }
            Err(refused) => Err(refused.into()),
        }
    }

    /// Replaces the ACL of the version that `authorized` is, unless its ACL has changed since.
    pub(crate) async fn set_acl(
        &self,
        bucket: &Bucket,
        key: &str,
        authorized: &Head,
        acl: Option<Acl>,
    ) -> Result<Listed, ObjectError> {
        let change = |details: &mut Details| {
            if details.acl != authorized.details.acl {
                return Err(ObjectError::Contended);
            }
            details.acl.clone_from(&acl);
            Ok(())
        };
        self.describe(bucket, key, Some(authorized.listed.version()), change).await
    }

    /// Changes the details of an object, or of a version of it; returns which version that is.
    async fn describe(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
        change: impl Fn(&mut Details) -> Result<(), ObjectError> + Send + Sync,
    ) -> Result<Listed, ObjectError> {
        let bucket = &mut bucket.clone();
        for _ in 0..ATTEMPTS_MAX {
            let version = match version {
                Some(version) => version,
                None => self.head(bucket, key).await?.listed.version(),
            };
            let found = self.find_version(bucket, key, version).await?.ok_or(ObjectError::NoVersion)?;
            let (version, mut head) = found.known;
            if head.listed.is_marker {
                return Err(ObjectError::Marker);
            }
            let paid = head.details.charged_bytes;
            let old_size = head.clone().charged(key).footprint();
            change(&mut head.details)?;
            head = head.charged(key);
            // Only growth raises the charge, also of an object that an earlier release did not charge.
            if head.footprint().bytes <= old_size.bytes {
                head.details.charged_bytes = head.details.charged_bytes.min(paid);
            }
            let mut change = Change {
                compares: vec![Compare { key: found.path.clone(), version }],
                writes: vec![Write::Put { key: found.path, value: head.encode() }],
                ..Change::default()
            };
            change.charge(bucket.record.id, head.footprint() + -Footprint::of(paid));
            if self.try_change(bucket, key, change).await? {
                return Ok(head.listed);
            }
        }
        Err(ObjectError::Contended)
    }

    /// Replaces the tags of an object.
    pub(crate) async fn set_tags(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
        tags: &Tags,
    ) -> Result<Listed, ObjectError> {
        let change = |details: &mut Details| {
            details.headers.retain(|field| field.name != TAGS);
            if !tags.is_empty() {
                details.headers.push(HeaderField { name: TAGS.to_owned(), value: tags::format(tags) });
            }
            Ok(())
        };
        self.describe(bucket, key, version, change).await
    }

    /// Changes until when an object is retained, or ends its retention.
    pub(crate) async fn retain(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
        wanted: Lock,
        bypasses: bool,
    ) -> Result<(), ObjectError> {
        let now = self.data.earliest_unix_ms();
        let limits = self.budgets.limits(&bucket.record.project).await?;
        let change = |details: &mut Details| {
            let lock = details.lock.unwrap_or_default();
            if !lock.may_become(&wanted, now, bypasses) {
                return Err(ObjectError::Locked);
            }
            if wanted.until_unix_ms > lock.until_unix_ms || wanted.mode != lock.mode {
                limits.check_retention(&bucket.record, &wanted, clock::unix_ms()).map_err(Refused::from)?;
            }
            details.lock = Some(Lock { is_held: lock.is_held, ..wanted });
            Ok(())
        };
        self.describe(bucket, key, version, change).await.map(drop)
    }

    /// Puts an object under legal hold, or ends that.
    pub(crate) async fn hold(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<VersionId>,
        is_held: bool,
    ) -> Result<(), ObjectError> {
        let change = |details: &mut Details| {
            details.lock = Some(Lock { is_held, ..details.lock.unwrap_or_default() });
            Ok(())
        };
        self.describe(bucket, key, version, change).await.map(drop)
    }

    /// Deletes a version for good; returns what it was. If it was the newest one, the one before it takes its place. `bypasses`: its
    /// retention may be bypassed, if its mode allows that.
    pub(crate) async fn delete_version(
        &self,
        bucket: &Bucket,
        key: &str,
        version: VersionId,
        bypasses: bool,
        condition: &Condition,
    ) -> Result<Option<Listed>, ObjectError> {
        let is_met =
            |found: &Found, _change: &Change| condition.check(Some(&found.known.1.listed)).map(|()| true);
        self.delete_if(bucket, key, (version, bypasses), is_met).await
    }

    /// Deletes a noncurrent version or a delete marker for good, as a rule has judged it. Since then, a client may have written it
    /// anew, or made it the object that is there now, or what hides a deleted one; it stays then.
    pub(crate) async fn delete_judged(
        &self,
        bucket: &Bucket,
        key: &str,
        judged: &Listed,
    ) -> Result<(), ObjectError> {
        let live = keys::object(bucket.record.id, key);
        let is_as_judged = |found: &Found, change: &Change| {
            let brings_back = change.writes.iter().any(|write| write.key() == live);
            Ok(!found.is_live && found.known.1.listed == *judged && !brings_back)
        };
        self.delete_if(bucket, key, (judged.version(), false), is_as_judged).await.map(drop)
    }

    async fn delete_if(
        &self,
        bucket: &Bucket,
        key: &str,
        (version, bypasses): (VersionId, bool),
        is_right: impl Fn(&Found, &Change) -> Result<bool, ObjectError> + Send + Sync,
    ) -> Result<Option<Listed>, ObjectError> {
        let bucket = &mut bucket.clone();
        for _ in 0..ATTEMPTS_MAX {
            let Some(found) = self.find_version(bucket, key, version).await? else { return Ok(None) };
            let (_, head) = &found.known;
            // A clock that is ahead must not end a lock too soon.
            let now = self.data.earliest_unix_ms();
            if head.details.lock.is_some_and(|lock| lock.forbids_deletion(now, bypasses)) {
                return Err(ObjectError::Locked);
            }
            let change = self.without(bucket, key, &found).await?;
            if !is_right(&found, &change)? {
                return Ok(None);
            }
            if self.try_change(bucket, key, change).await? {
                return Ok(Some(found.known.1.listed));
            }
        }
        Err(ObjectError::Contended)
    }

    /// The commit that deletes a version.
    async fn without(&self, bucket: &Bucket, key: &str, found: &Found) -> Result<Change, ObjectError> {
        let id = bucket.record.id;
        let (version, head) = &found.known;
        let mut change = Change {
            compares: vec![Compare { key: found.path.clone(), version: *version }],
            writes: vec![Write::Delete { key: found.path.clone() }],
            ..Change::default()
        };
        change.lose(id, head);
        bury(head, &mut change);
        let mut is_null = head.listed.version() == VersionId::Null && !found.is_live;
        let live = keys::object(id, key);
        let is_newest = found.is_live || {
            let newest = match self.there(&live).await? {
                Some((version, _)) => Some(Compare { key: live.clone(), version }),
                None => {
                    let newest = self.newest_versions(bucket, key, 1).await?;
                    newest.into_iter().next().map(|(path, (version, _))| Compare { key: path, version })
                }
            };
            let newer = newest.filter(|newest| newest.key != found.path);
            let is_newest = newer.is_none();
            // If that goes at the same moment, the object comes back that this marker says was deleted.
            change.compares.extend(newer.filter(|_| head.listed.is_marker));
            is_newest
        };
        if is_newest {
            if !found.is_live {
                change.compares.push(Compare { key: live.clone(), version: Version::ABSENT });
            }
            // Who adds a version compares the turn behind this one.
            let next = keys::version(id, key, head.listed.turn + 1);
            change.compares.push(Compare { key: next, version: Version::ABSENT });
            let before = self.newest_versions(bucket, key, 2).await?;
            let before = before.into_iter().find(|(path, _)| *path != found.path);
            if let Some((path, (version, before))) = before {
                // Also if it says that the object was deleted: that may be taken back at the same moment.
                change.compares.push(Compare { key: path.clone(), version });
                if !before.listed.is_marker {
                    change.writes.push(Write::Delete { key: path });
                    change.writes.retain(|write| write.key() != live);
                    change.writes.push(Write::Put { key: live, value: before.encode() });
                    is_null |= before.listed.version() == VersionId::Null;
                }
            }
        }
        // Its record names one that stands among the versions.
        if is_null {
            change.writes.push(Write::Delete { key: keys::null_version(id, key) });
        }
        Ok(change)
    }
}
