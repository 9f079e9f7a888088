//! The only place where instances and their related resources are created, updated and deleted.
//!
//! A [`Change`] is an optimistic transaction: it commits only if nothing that it read has changed, and
//! `photon-records` retries it on conflict. Each node's reservations are kept in one record, which every
//! placement on that node compares, so stale caches cannot cause overcommitment.

mod attachments;
mod capacity;
mod catalog;
mod cdroms;
mod disks;
mod firmware;
mod groups;
mod handovers;
mod hardware;
mod host_names;
mod images;
mod imports;
mod instance_keys;
mod instances;
mod interfaces;
mod key_pairs;
mod moves;
mod nodes;
mod orphans;
mod pools;
mod power;
mod projects;
mod read;
mod rebuilds;
mod reclaims;
mod recovery;
mod removal;
mod replica_snapshots;
mod replicas;
mod requests;
mod restores;
mod rollback;
mod schedules;
mod snapshots;
mod standby;
mod templates;
mod transaction;
mod volume_moves;
mod volumes;

use std::sync::Arc;

use metadata_store::{StoreError, Version};
pub(crate) use photon_records::Stored;
use photon_records::{
    Cleanups, CommitError, HeldError, MetadataBudget, PageError, Pending, TransactionRunner,
};
use photon_runtime::feature_level::FeatureGate;
use plasmavmc_placement::Refusals;
use uuid::Uuid;

use self::transaction::Transaction;
pub(crate) use photon_projects::tenancy::Author;

pub(crate) use self::{
    attachments::{AttachVolume, DetachVolume, ReleaseVolume, SetVolumeNode},
    capacity::ReleaseCpus,
    catalog::UpdateCatalog,
    groups::{CreateGroup, DeleteGroup, SetGroupUser},
    handovers::HandOver,
    host_names::LaunchPlan,
    images::{CreateImage, DeleteImage},
    imports::ImportVolume,
    instance_keys::SetInstanceKeys,
    instances::{CreateInstance, Created, UpdateInstance},
    interfaces::{AttachInterface, DetachInterface, ForgetInterface},
    key_pairs::{CreateKeyPair, DeleteKeyPair},
    moves::{CompleteMove, MoveInstance, RedirectReplicas},
    nodes::{CordonNode, DrainNode, RemoveNode},
    orphans::{AdoptVolume, DiscardVolume},
    power::{PowerAction, SetPower},
    projects::{CloseProject, LimitProject},
    rebuilds::{FinishRebuild, RebuildInstance},
    reclaims::ReclaimDisks,
    recovery::{EndLease, RecoverInstance, Recovery, SyncLeaseMode},
    removal::{DeleteInstance, PurgeInstance},
    replica_snapshots::{CopiedSnapshot, FailMissingSnapshots, SetReplicaSnapshots, SetRestoreProgress},
    replicas::{DropReplica, PlaceReplica, SetInSyncReplica},
    restores::{RestoreArchived, Restored},
    rollback::{FailedChange, RollBack},
    schedules::{RecordBackupAttempt, ScheduleBackups},
    snapshots::{
        CreateSnapshot, CreateTemporarySnapshot, DeleteSnapshot, FinishSnapshot, PurgeSnapshot,
        RestoreSnapshot, SNAPSHOTS_MAX,
    },
    standby::AssignStandby,
    templates::{CreateTemplate, DeleteTemplate, RecordTemplateCopy},
    volume_moves::{BeginVolumeMove, EndVolumeMove},
    volumes::{CreateVolume, DeleteVolume, UpdateVolume},
};
use crate::{
    hosts::Hosts,
    metadata::{
        ServiceStore,
        cleanups::Cleanup,
        keys::{self, Kind},
    },
    quota::QuotaError,
    spec::{InvalidField, quoted},
};

/// An error from reading or changing a resource.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EditError {
    #[error("volume {volume} is not an orphan on node {node}; see: photon vm orphan list")]
    NotAnOrphan { volume: Uuid, node: String },
    #[error(transparent)]
    Invalid(#[from] InvalidField),
    #[error("there is no {} {} in the project", kind.display_name(), quoted(id_or_name))]
    Missing { kind: Kind, id_or_name: String },
    #[error("there is no node {}", quoted(node))]
    NodeNotFound { node: String },
    #[error("the project already has {} {name:?}", with_article(*kind))]
    Exists { kind: Kind, name: String },
    #[error("{name:?} matches several resources; use an id")]
    Ambiguous { name: String },
    #[error(
        "client_token: {token:?} was already used for a different request; use a new token for each request"
    )]
    ClientTokenReused { token: String },
    #[error("the {} is in use by {by} {user}{}", kind.display_name(), in_use_hint(*kind, by))]
    InUse { kind: Kind, by: &'static str, user: String },
    #[error(transparent)]
    Held(#[from] HeldError),
    #[error("node {node} has {count} instance{}, which must be deleted first", if *count == 1 { "" } else { "s" })]
    NodeInUse { node: String, count: usize },
    #[error("the {} is being deleted", .0.display_name())]
    Deleting(Kind),
    #[error("{} {name} has deletion protection; turn that off first", kind.display_name())]
    Protected { kind: Kind, name: String },
    #[error("the instance has not been deleted, so its records must stay")]
    NotDeleted,
    #[error("the instance is off; start it first")]
    InstanceOff,
    #[error("a running instance cannot shrink; stop it first, and start it again afterwards")]
    ShrinkWhileRunning,
    #[error("the instance boots from volume {volume}, which is deleted with it")]
    BootVolume { volume: Uuid },
    #[error("the instance does not have volume {volume}")]
    NotAttached { volume: Uuid },
    #[error("the data of volume {volume} is at node {node}, and the instance would be at {other}")]
    VolumeOnOtherNode { volume: Uuid, node: String, other: String },
    #[error("snapshot {snapshot} is not available{}", cause_suffix(error))]
    NotReady { snapshot: Uuid, error: String },
    #[error("the snapshot does not include volume {volume}, which the instance has; detach that first")]
    NotInSnapshot { volume: Uuid },
    #[error("expected_version: the current version is {found}, not {expected}")]
    VersionMismatch { expected: Version, found: Version },
    #[error(transparent)]
    Quota(#[from] QuotaError),
    /// No node can host the instance.
    #[error(transparent)]
    Unschedulable(#[from] Refusals),
    #[error("node {node} cannot run the instance: {reason}")]
    Unsupported { node: String, reason: String },
    /// A resource's state does not allow the change.
    #[error("{0}")]
    Precondition(&'static str),
    /// The change must wait until all nodes are upgraded.
    #[error("{0}")]
    NotUpgraded(String),
    /// A replica cannot be used, for this reason.
    #[error("{0}")]
    ReplicaFault(String),
    #[error("there is no other node")]
    NoOtherNode,
    #[error("the instance is moving to another node; wait until the move has finished")]
    Moving,
    #[error("the request is too large; send a few hundred resources, and add the rest afterwards")]
    TooLarge,
    #[error(transparent)]
    Commit(CommitError),
}

impl EditError {
    fn protected(kind: Kind, id: Uuid, name: &str) -> Self {
        Self::Protected { kind, name: if name.is_empty() { id.to_string() } else { name.to_owned() } }
    }

    fn in_use(kind: Kind, by: &'static str, user: impl ToString) -> Self {
        Self::InUse { kind, by, user: user.to_string() }
    }
}

fn with_article(kind: Kind) -> String {
    let article = if matches!(kind, Kind::Instance | Kind::Image) { "an" } else { "a" };
    format!("{article} {}", kind.display_name())
}

/// Returns advice on how to release a resource that is in use.
fn in_use_hint(kind: Kind, by: &str) -> &'static str {
    match (kind, by) {
        (Kind::Volume, "instance") => "; detach it first",
        (Kind::Group, "instance") => "; delete that first",
        (Kind::Instance, "snapshot") => ", which stays at its node; delete that first",
        _ => "",
    }
}

fn cause_suffix(error: &str) -> String {
    if error.is_empty() { String::new() } else { format!(": {error}") }
}

impl From<CommitError> for EditError {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::TooMuch => Self::TooLarge,
            error => Self::Commit(error),
        }
    }
}

impl From<StoreError> for EditError {
    fn from(error: StoreError) -> Self {
        Self::Commit(error.into())
    }
}

impl From<PageError> for EditError {
    fn from(error: PageError) -> Self {
        match error {
            PageError::Token(token) => InvalidField::page_token(&token).into(),
            PageError::Store(error) => error.into(),
        }
    }
}

/// A change that is computed from the current records, and recomputed on conflict.
pub(crate) trait Change: Sync {
    /// The change's result.
    type Output: Send;

    /// Reads the records that the change depends on and stages its writes.
    fn decide(
        &self,
        transaction: &mut Transaction<'_, '_>,
    ) -> impl Future<Output = Result<Self::Output, EditError>> + Send;
}

/// Reads and changes projects' resources. Clones share the transaction queues.
#[derive(Debug, Clone)]
pub(crate) struct Editor {
    runner: TransactionRunner,
    hosts: Hosts,
    reserved_names: host_names::ReservedNames,
    metadata: MetadataBudget,
    features: FeatureGate,
    lifecycle_features: FeatureGate,
    owners_gate: FeatureGate,
    restore_features: FeatureGate,
    cleanups: Cleanups<Cleanup>,
    /// The creation that this editor's change completes.
    pending: Option<Arc<Pending<Cleanup>>>,
}

impl Editor {
    pub(crate) fn new(store: ServiceStore, hosts: Hosts) -> Self {
        Self {
            cleanups: Cleanups::new(store.clone(), keys::CLEANUPS),
            pending: None,
            owners_gate: FeatureGate::open(),
            restore_features: FeatureGate::open(),
            runner: TransactionRunner::new(store),
            hosts,
            reserved_names: host_names::ReservedNames::default(),
            metadata: MetadataBudget::new(keys::PREFIX, keys::COLLECTIONS),
            features: FeatureGate::open(),
            lifecycle_features: FeatureGate::open(),
        }
    }

    /// Makes the default budgets wait until `gate` opens.
    pub(crate) fn with_gate(self, gate: FeatureGate) -> Self {
        Self { metadata: self.metadata.with_gate(gate), ..self }
    }

    /// Makes the features of level `INSTANCE_PROTECTION` wait until `features` opens.
    pub(crate) fn with_features(self, features: FeatureGate) -> Self {
        Self { features, ..self }
    }

    /// Returns the gate of feature level `INSTANCE_PROTECTION`.
    pub(crate) fn features(&self) -> &FeatureGate {
        &self.features
    }

    /// Makes the features of level `FAILOVER_CAPACITY` wait until `lifecycle_features` opens.
    pub(crate) fn with_lifecycle_features(self, lifecycle_features: FeatureGate) -> Self {
        Self { lifecycle_features, ..self }
    }

    /// Returns the gate of feature level `FAILOVER_CAPACITY`.
    pub(crate) fn lifecycle_features(&self) -> &FeatureGate {
        &self.lifecycle_features
    }

    /// Makes the restores of level `RELEASE_0_5` wait until `restore_features` opens.
    pub(crate) fn with_restore_features(self, restore_features: FeatureGate) -> Self {
        Self { restore_features, ..self }
    }

    /// Makes the users of placement groups wait until `owners_gate` opens.
    pub(crate) fn with_owners_gate(self, owners_gate: FeatureGate) -> Self {
        Self { owners_gate, ..self }
    }

    /// Returns the gate of feature level `OWNERS`.
    pub(crate) fn owners_gate(&self) -> &FeatureGate {
        &self.owners_gate
    }

    pub(crate) fn cleanups(&self) -> &Cleanups<Cleanup> {
        &self.cleanups
    }

    /// Returns an editor for the one change that completes a creation.
    pub(crate) fn completing(&self, pending: Arc<Pending<Cleanup>>) -> Self {
        Self { pending: Some(pending), ..self.clone() }
    }

    /// Returns the cache of all nodes.
    pub(crate) fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    /// Commits a change in a project. Returns its result and commit version.
    pub(crate) async fn edit<C: Change>(
        &self,
        project: &str,
        author: &Author,
        change: &C,
    ) -> Result<(C::Output, Version), EditError> {
        self.runner.edit(project, &Edit { editor: self, project, author, change }).await
    }
}

/// A change with its project and author.
struct Edit<'a, C> {
    editor: &'a Editor,
    project: &'a str,
    author: &'a Author,
    change: &'a C,
}

impl<C: Change> photon_records::Change for Edit<'_, C> {
    type Made = C::Output;
    type Error = EditError;

    async fn decide(&self, records: &mut photon_records::Transaction<'_>) -> Result<C::Output, EditError> {
        let mut transaction = Transaction::new(self.editor, (self.project, self.author), records).await?;
        let output = self.change.decide(&mut transaction).await?;
        let budget = &self.editor.metadata;
        budget
            .admit(transaction.records, self.project, &mut transaction.usage, self.author.is_operator)
            .await?;
        transaction.finish().await?;
        Ok(output)
    }
}

#[cfg(test)]
mod tests;
