//! Backup targets. Only operators add them, because nodes connect to them.

use std::{collections::BTreeMap, sync::Arc};

use lightningstor_client::{Account, OpenError, S3, Trusted};
use metadata_store::{Commit, MetadataStore as _, Write, encode};
use photon_runtime::{
    SealingKeys,
    advice::{invalid_field, invalid_request},
    errors::chain,
};
use tokio::sync::Notify;
use tonic::{Code, Status};

use super::Repository;
use crate::{
    Config,
    editor::EditError,
    images::{ImageError, ImagesAccount},
    metadata::{ServiceStore, backups::TargetRecord, keys},
    spec::{self, quoted},
};

/// The built-in target, in the object storage that holds images.
pub(crate) const LOCAL: &str = "local";
const TARGETS_MAX: usize = 100;

#[derive(Debug, Clone)]
pub(crate) struct Targets {
    store: ServiceStore,
    config: Arc<Config>,
    local: Option<Arc<ImagesAccount>>,
    changes: Arc<Notify>,
}

impl Targets {
    pub(crate) fn new(store: ServiceStore, config: &Config, local: Option<ImagesAccount>) -> Self {
        Self { store, config: Arc::new(config.clone()), local: local.map(Arc::new), changes: Arc::default() }
    }

    /// Waits until a clone of this handle has added or removed a target. For a single caller.
    pub(super) async fn changed(&self) {
        self.changes.notified().await;
    }

    pub(crate) async fn open(&self, name: &str) -> Result<Repository, Status> {
        if name.is_empty() || name == LOCAL {
            let account = self.local.as_ref().ok_or(ImageError::NoStorage)?;
            let s3 = account.client().map_err(|error| Status::invalid_argument(error.to_string()))?;
            let repository =
                Repository { s3, bucket: account.config.bucket.clone(), prefix: "backups/".to_owned() };
            return match repository.list("locks/", keys::id_of).await {
                Err(status) if status.code() == Code::NotFound => {
                    repository.create_bucket().await.map(|()| repository)
                }
                listing => listing.map(|_locks| repository),
            };
        }
        let (key, record) = self.find(name).await?;
        let secret = self.sealing_keys()?.open(&key, &record.sealed_secret_key);
        let secret = secret.map_err(|error| {
            Status::failed_precondition(format!("the secret of backup target {name} is lost: {error}"))
        })?;
        connect(record, secret.expose())
    }

    pub(crate) fn has_local(&self) -> bool {
        self.local.is_some()
    }

    /// Returns all targets except [`LOCAL`], by name.
    pub(crate) async fn all(&self) -> Result<BTreeMap<String, TargetRecord>, EditError> {
        let page = self.store.scan(keys::BACKUP_TARGETS, 0, None).await?;
        page.records
            .iter()
            .map(|entry| Ok((entry.key.replace(keys::BACKUP_TARGETS, ""), entry.decode()?)))
            .collect()
    }

    /// Stores a target after checking that its bucket can be listed.
    pub(crate) async fn put(&self, name: &str, mut record: TargetRecord, secret: &str) -> Result<(), Status> {
        let name = spec::validate_host_name(name).map_err(EditError::from)?;
        let existing = self.all().await?;
        if name == LOCAL || (existing.len() >= TARGETS_MAX && !existing.contains_key(&name)) {
            return Err(invalid_field(
                "name",
                format!("at most {TARGETS_MAX} targets are accepted, and {LOCAL} is taken"),
            ));
        }
        let key = format!("{}{name}", keys::BACKUP_TARGETS);
        record.sealed_secret_key =
            self.sealing_keys()?.seal(&key, secret).map_err(|error| Status::internal(error.to_string()))?;
        connect(record.clone(), secret)?
            .list("locks/", keys::id_of)
            .await
            .map_err(|status| Status::failed_precondition(status.message()))?;
        self.write(Write::Put { key, value: encode(&record).map_err(EditError::from)? }).await
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Status> {
        self.write(Write::Delete { key: self.find(name).await?.0 }).await
    }

    async fn find(&self, name: &str) -> Result<(String, TargetRecord), Status> {
        let entry = self.all().await?.remove_entry(&name.to_ascii_lowercase());
        let (name, record) =
            entry.ok_or_else(|| Status::not_found(format!("there is no backup target {}", quoted(name))))?;
        Ok((format!("{}{name}", keys::BACKUP_TARGETS), record))
    }

    async fn write(&self, write: Write) -> Result<(), Status> {
        self.store
            .commit(Commit { writes: vec![write], ..Commit::default() })
            .await
            .map_err(EditError::from)?;
        self.changes.notify_one();
        Ok(())
    }

    pub(crate) fn sealing_keys(&self) -> Result<SealingKeys, Status> {
        let file = self.config.sealing_keys_file.as_ref();
        let file = file.ok_or_else(|| {
            Status::failed_precondition(
                "backup targets need sealing_keys_file in the configuration of plasmavmc",
            )
        })?;
        SealingKeys::read("sealing_keys_file", file)
            .map_err(|error| Status::failed_precondition(chain(&error).to_string()))
    }
}

fn connect(record: TargetRecord, secret: &str) -> Result<Repository, Status> {
    let TargetRecord { endpoint, region, bucket, prefix, access_key, ca_pem, .. } = record;
    let account =
        Account { endpoint, region, access_key, secret_key: secret.to_owned(), session_token: None };
    let trust_roots = if ca_pem.is_empty() { Trusted::System } else { Trusted::Pem(ca_pem) };
    let s3 = S3::new(account, &trust_roots).map_err(|error| {
        let field = if matches!(error, OpenError::Address(_)) { "endpoint" } else { "ca_pem" };
        invalid_request(field, error.to_string())
    })?;
    let prefix = prefix.split('/').filter(|part| !part.is_empty()).flat_map(|part| [part, "/"]).collect();
    Ok(Repository { s3, bucket, prefix })
}
