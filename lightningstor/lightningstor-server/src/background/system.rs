//! The system project's storage: the bucket of images and instance backups, and PlasmaVMC's access key.
//!
//! PlasmaVMC presents its configured bucket and key every few seconds, and [`reconcile`] derives the next
//! step from the records. A first start, an upgrade, a restore and a lost key therefore all take the same
//! path.
//!
//! A bucket changes its owner only if PlasmaVMC provably created it. Otherwise it stays with its tenant, and
//! the system gets a substitute bucket whose name is invalid in S3. System keys reach it under the configured
//! name.

mod layout;
mod migration;
pub(crate) mod retired_keys;

use lightningstor_proto::v1::EnsureSystemStorageRequest;
use metadata_store::{Compare, MetadataStore as _, StoreError, Version, Write};
use photon_projects::{DEFAULT_PROJECT, SYSTEM_ACCOUNT, SYSTEM_PROJECT};
use photon_runtime::SealingError;
use uuid::Uuid;

pub(crate) use self::layout::{image_id, is_system_object};
use crate::{
    accounting::resource_counts::Kind,
    catalog::{Bucket, Catalog},
    clock,
    commits::{Change, CommitError},
    metadata::{
        encode_replacement, keys,
        records::{AccessKeyRecord, Account, BucketRecord, Owner},
    },
    objects::{ObjectError, Objects},
};

/// Marks a key that exists only for PlasmaVMC. `photon up` sets it.
pub(crate) const KEY_COMMENT: &str = "images of virtual machines";
const SUBSTITUTE_SUFFIX: &str = "@system";

/// The result of one reconciliation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum State {
    Ready,
    Migrating,
    /// The migration waits for other nodes, for this reason.
    Blocked(String),
    /// The key may have other uses, so nothing was changed.
    Unmanaged,
}

pub(crate) fn owner() -> Owner {
    Owner { project: SYSTEM_PROJECT.to_owned(), account: Account(SYSTEM_ACCOUNT.to_owned()) }
}

pub(crate) fn key_record(catalog: &Catalog, id: &str, secret: &str) -> Result<AccessKeyRecord, SealingError> {
    let Owner { project, account } = owner();
    Ok(AccessKeyRecord {
        project,
        account,
        sealed_secret: catalog.seal(id, None, secret)?,
        comment: KEY_COMMENT.to_owned(),
        created_unix_ms: clock::unix_ms(),
        reader: None,
        is_viewers: false,
        scope: None,
        ownership: None,
    })
}

pub(crate) fn substitute_name(name: &str) -> String {
    [name, SUBSTITUTE_SUFFIX].concat()
}

/// The system's bucket for a configured name, or for the name of its substitute.
pub(crate) async fn find_bucket(catalog: &Catalog, name: &str) -> Result<Option<Bucket>, StoreError> {
    let name = name.trim_end_matches(SUBSTITUTE_SUFFIX);
    let names = [name.to_owned(), substitute_name(name)];
    let is_system = |bucket: &Bucket| bucket.record.project == SYSTEM_PROJECT;
    let cached = names.iter().filter_map(|name| catalog.cached_bucket(name)).find(is_system);
    if cached.is_some() && catalog.is_bucket_cache_current() {
        return Ok(cached);
    }
    for name in &names {
        if let Some(bucket) = catalog.fetch_bucket(name).await?.filter(is_system) {
            return Ok(Some(bucket));
        }
    }
    Ok(None)
}

/// Makes the system project own the key and a bucket with all images and backups.
pub(crate) async fn reconcile(
    objects: &Objects,
    request: &EnsureSystemStorageRequest,
) -> Result<State, ObjectError> {
    let Some(mut transfer) = Transfer::for_key(objects, request).await? else { return Ok(State::Unmanaged) };
    let name = &request.bucket;
    if find_bucket(&objects.catalog, name).await?.is_none() {
        match objects.catalog.fetch_bucket(name).await? {
            None => transfer.create_bucket(name, None)?,
            // Another process has just created or migrated it.
            Some(bucket) if bucket.record.project == SYSTEM_PROJECT => {}
            Some(bucket) => {
                let gate = &objects.budgets.gate;
                if let Err(status) = gate.require("moving images and backups to the system project").await {
                    return Ok(State::Blocked(status.message().to_owned()));
                }
                if !transfer.migrate_bucket(objects, &bucket, &request.access_key).await? {
                    return Ok(State::Migrating);
                }
            }
        }
    }
    if !transfer.change.writes.is_empty() {
        if retired_keys::contains(objects, &request.access_key).await? {
            return Ok(State::Blocked(
                "the image key was replaced, and this node does not have the new one yet".to_owned(),
            ));
        }
        match objects.quota_usage.release(&transfer.owner.project, &transfer.released, &transfer.change).await
        {
            Err(CommitError::Conflict(_)) => return Ok(State::Migrating),
            result => objects.catalog.wait_for_change(&transfer.change, result?).await,
        }
        // The restore that removed this key may have brought its predecessors back.
        retired_keys::delete_all(objects).await?;
        tracing::info!(bucket = name, key = request.access_key, "the system project owns the image storage");
    }
    if let Some(bucket) = find_bucket(&objects.catalog, name).await?
        && bucket.record.moving_from.is_some()
    {
        Box::pin(migration::move_objects(objects, name, &bucket)).await?;
    }
    Ok(State::Ready)
}

/// One commit that gives the key and the bucket to the system project.
struct Transfer {
    /// The project that PlasmaVMC has used so far.
    owner: Owner,
    /// The resources that leave its quota.
    released: Vec<Kind>,
    change: Change,
}

impl Transfer {
    /// Plans to create or take over the key. Returns `None` if the key may have users other than PlasmaVMC.
    async fn for_key(
        objects: &Objects,
        request: &EnsureSystemStorageRequest,
    ) -> Result<Option<Self>, ObjectError> {
        let id = &request.access_key;
        let key = keys::access_key(id);
        let default = Owner { project: DEFAULT_PROJECT.to_owned(), account: Account::default() };
        let mut transfer = Self { owner: default, released: Vec::new(), change: Change::default() };
        let mut version = Version::ABSENT;
        if let Some(stored) = objects.store.get(&key, Version::ABSENT).await? {
            let record: AccessKeyRecord = stored.decode()?;
            let has_secret = objects.catalog.has_secret(id, &record, &request.secret_key);
            if record.project == SYSTEM_PROJECT {
                // A secret that no sealing key can decrypt is lost, and is replaced below.
                if let Ok(has_secret) = has_secret {
                    return Ok(has_secret.then_some(transfer));
                }
            } else if record.comment == KEY_COMMENT && record.reader.is_none() && has_secret? {
                transfer.owner = Owner { project: record.project, account: record.account };
                transfer.released.push(Kind::AccessKey);
            } else {
                return Ok(None);
            }
            version = stored.version;
        }
        let record = key_record(&objects.catalog, id, &request.secret_key)?;
        transfer.change.compares.push(Compare { key: keys::retired_key(id), version: Version::ABSENT });
        transfer.put(key, version, metadata_store::encode(&record)?);
        Ok(Some(transfer))
    }

    fn create_bucket(&mut self, name: &str, source: Option<&BucketRecord>) -> Result<(), StoreError> {
        let Owner { project, account } = owner();
        let record = BucketRecord {
            id: Uuid::now_v7(),
            project,
            account,
            created_unix_ms: clock::unix_ms(),
            moving_from: source.map(|source| source.id),
            ..BucketRecord::default()
        };
        self.put(keys::bucket(name), Version::ABSENT, metadata_store::encode(&record)?);
        Ok(())
    }

    /// Plans the migration from another project's bucket. Returns false if the bucket changed during the
    /// inspection.
    async fn migrate_bucket(
        &mut self,
        objects: &Objects,
        bucket: &Bucket,
        access_key: &str,
    ) -> Result<bool, ObjectError> {
        let substitute = substitute_name(&bucket.name);
        let mut record = BucketRecord::clone(&bucket.record);
        let is_own = record.project == self.owner.project;
        if !is_own && !migration::accepts_uploads(bucket, &self.owner, access_key) {
            // PlasmaVMC has no access, so even objects with its layout are the tenant's.
            self.create_bucket(&substitute, None)?;
            return Ok(true);
        }
        let usage = keys::usage(record.id);
        let usage_before = objects.store.scan(&usage, 0, None).await?.records;
        if is_own && migration::was_created_by_plasmavmc(objects, &record).await? {
            if objects.store.scan(&usage, 0, None).await?.records != usage_before {
                return Ok(false);
            }
            let Owner { project, account } = owner();
            record = BucketRecord { project, account, ..record };
            self.released.push(Kind::Bucket);
            self.change.compares.push(Compare { key: keys::bucket(&substitute), version: Version::ABSENT });
        } else {
            self.create_bucket(&substitute, Some(&record))?;
            record.rejects_system_objects = true;
        }
        let key = keys::bucket(&bucket.name);
        let value = encode_replacement(&objects.store, &key, &record).await?;
        self.put(key, bucket.version, value);
        Ok(true)
    }

    fn put(&mut self, key: String, version: Version, value: bytes::Bytes) {
        self.change.compares.push(Compare { key: key.clone(), version });
        self.change.writes.push(Write::Put { key, value });
    }
}
