//! The only place where instances, and all that they are made of, are created, changed and deleted.
//!
//! A [`Change`] reads what it depends on, decides, and is committed under compares of all that it has read; `photon-records` decides it again
//! if somebody else was first. What a machine has is given out by one record of each machine, which every commit compares that puts something
//! there: so nothing is oversold, whatever each process knows.

mod attachments;
mod capacity;
mod copies;
mod disks;
mod groups;
mod hardware;
mod host_names;
mod images;
mod instances;
mod key_pairs;
mod machines;
mod moves;
mod orphans;
mod power;
mod projects;
mod read;
mod recovery;
mod removal;
mod requests;
mod rollback;
mod schedules;
mod snapshots;
mod templates;
mod transaction;
mod volume_moves;
mod volumes;

use metadata_store::{StoreError, Version};
pub(crate) use photon_records::Stored;
use photon_records::{CommitError, MetadataBudget, PageError, TransactionRunner};
use photon_runtime::feature_level::FeatureGate;
use plasmavmc_placement::Refusals;
use uuid::Uuid;

use self::transaction::Transaction;
pub(crate) use photon_projects::tenancy::Author;

pub(crate) use self::{
    attachments::{AttachVolume, DetachVolume, PutVolume, ReleaseVolume},
    copies::{CountCopy, PlaceCopy},
    groups::{CreateGroup, DeleteGroup},
    host_names::LaunchPlan,
    images::{CreateImage, DeleteImage},
    instances::{CreateInstance, Created, UpdateInstance},
    key_pairs::{CreateKeyPair, DeleteKeyPair},
    machines::{CordonMachine, RemoveMachine},
    moves::{ArriveInstance, MoveInstance},
    orphans::{AdoptVolume, DiscardVolume},
    power::{PowerOrder, SetPower},
    projects::{CloseProject, LimitProject},
    recovery::{EndLease, RecoverInstance, Recovery, SettleLease},
    removal::{DeleteInstance, ForgetInstance},
    rollback::{Failed, RollBack},
    schedules::{NoteBackup, ScheduleBackups},
    snapshots::{
        CreateSnapshot, CreateTemporarySnapshot, DeleteSnapshot, EndSnapshot, ForgetSnapshot, RestoreSnapshot,
    },
    templates::{CreateTemplate, DeleteTemplate, NoteTemplate},
    volume_moves::{BeginVolumeMove, EndVolumeMove},
    volumes::{CreateVolume, DeleteVolume, UpdateVolume},
};
use crate::{
    hosts::Hosts,
    metadata::{
        ServiceStore,
        keys::{self, Kind},
    },
    quota::QuotaError,
    spec::{Invalid, quoted},
};

/// Why something was not changed, or not found.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EditError {
    #[error("volume {volume} is not an orphan on node {machine}; see: photon vm orphan list")]
    NoOrphan { volume: Uuid, machine: String },
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error("there is no {} {} in the project", kind.word(), quoted(named))]
    Missing { kind: Kind, named: String },
    #[error("there is no node {}", quoted(machine))]
    NoMachine { machine: String },
    #[error("the project already has {} {name:?}", one(*kind))]
    Exists { kind: Kind, name: String },
    #[error("{name:?} matches several resources; use an id")]
    Ambiguous { name: String },
    #[error("client_token: {token:?} came with another request before; each request needs one of its own")]
    OtherRequest { token: String },
    #[error("the {} is in use by {by} {user}{}", kind.word(), instead(*kind, by))]
    InUse { kind: Kind, by: &'static str, user: String },
    #[error("node {machine} has {count} instance{}, which must be deleted first", if *count == 1 { "" } else { "s" })]
    MachineInUse { machine: String, count: usize },
    #[error("the {} is being deleted", .0.word())]
    Going(Kind),
    #[error("the instance has not been deleted, so its records must stay")]
    Wanted,
    #[error("the instance is off; start it first")]
    Off,
    #[error("a running instance cannot shrink; stop it first, and start it again afterwards")]
    Runs,
    #[error("the instance boots from volume {volume}, which goes with it")]
    BootsFrom { volume: Uuid },
    #[error("the instance does not have volume {volume}")]
    NotAttached { volume: Uuid },
    #[error("the data of volume {volume} is at node {machine}, and the instance would be at {other}")]
    Apart { volume: Uuid, machine: String, other: String },
    #[error("snapshot {snapshot} is not available{}", because(error))]
    NotReady { snapshot: Uuid, error: String },
    #[error("the snapshot does not include volume {volume}, which the instance has; detach that first")]
    NotInSnapshot { volume: Uuid },
    #[error("expected_version: the current version is {found}, not {expected}")]
    Changed { expected: Version, found: Version },
    #[error(transparent)]
    Withheld(#[from] QuotaError),
    /// No machine takes it.
    #[error(transparent)]
    NoRoom(#[from] Refusals),
    #[error("node {machine} cannot run the instance: {why}")]
    Unsupported { machine: String, why: String },
    /// The state of something forbids it.
    #[error("{0}")]
    Precondition(&'static str),
    #[error("there is no other node")]
    Alone,
    #[error("the instance is moving to another node; wait until the move has finished")]
    Moving,
    #[error("the request is too large; send a few hundred resources, and add the rest afterwards")]
    TooMuch,
    #[error("too many concurrent changes to the same resource; try again")]
    Contended,
    #[error("timed out waiting for the project's earlier changes; nothing was changed; try again")]
    Busy,
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl EditError {
    fn in_use(kind: Kind, by: &'static str, user: impl ToString) -> Self {
        Self::InUse { kind, by, user: user.to_string() }
    }
}

fn one(kind: Kind) -> String {
    let article = if matches!(kind, Kind::Instance | Kind::Image) { "an" } else { "a" };
    format!("{article} {}", kind.word())
}

/// What to do about a use.
fn instead(kind: Kind, by: &str) -> &'static str {
    match (kind, by) {
        (Kind::Volume, "instance") => "; detach it first",
        (Kind::Group, "instance") => "; delete that first",
        (Kind::Instance, "snapshot") => ", which stays at its node; delete that first",
        _ => "",
    }
}

fn because(error: &str) -> String {
    if error.is_empty() { String::new() } else { format!(": {error}") }
}

impl From<CommitError> for EditError {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::TooMuch => Self::TooMuch,
            CommitError::Contended => Self::Contended,
            CommitError::Busy => Self::Busy,
            CommitError::Store(error) => Self::Store(error),
        }
    }
}

impl From<PageError> for EditError {
    fn from(error: PageError) -> Self {
        match error {
            PageError::Token(token) => {
                Invalid::new("page_token", quoted(&token), "a token returned by the same list call").into()
            }
            PageError::Store(error) => error.into(),
        }
    }
}

/// A change that is decided by what there is.
pub(crate) trait Change: Sync {
    /// What it has made.
    type Made: Send;

    /// Puts the change together.
    fn decide(
        &self,
        transaction: &mut Transaction<'_, '_>,
    ) -> impl Future<Output = Result<Self::Made, EditError>> + Send;
}

/// Reads and changes what projects have. Clones share the queues.
#[derive(Debug, Clone)]
pub(crate) struct Editor {
    runner: TransactionRunner,
    hosts: Hosts,
    promised: host_names::Promised,
    metadata: MetadataBudget,
}

impl Editor {
    pub(crate) fn new(store: ServiceStore, hosts: Hosts) -> Self {
        Self {
            runner: TransactionRunner::new(store),
            hosts,
            promised: host_names::Promised::default(),
            metadata: MetadataBudget::new(keys::PREFIX, keys::COLLECTIONS),
        }
    }

    /// Makes the default budgets wait until `gate` opens.
    pub(crate) fn with_gate(self, gate: FeatureGate) -> Self {
        Self { metadata: self.metadata.with_gate(gate), ..self }
    }

    /// All machines.
    pub(crate) fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    /// Carries out a change in a project; returns what it has made, and the version of the change.
    pub(crate) async fn edit<C: Change>(
        &self,
        project: &str,
        author: &Author,
        change: &C,
    ) -> Result<(C::Made, Version), EditError> {
        self.runner.edit(project, &Edit { editor: self, project, author, change }).await
    }
}

/// A change, and where and by whom it is made.
struct Edit<'a, C> {
    editor: &'a Editor,
    project: &'a str,
    author: &'a Author,
    change: &'a C,
}

impl<C: Change> photon_records::Change for Edit<'_, C> {
    type Made = C::Made;
    type Error = EditError;

    async fn decide(&self, records: &mut photon_records::Transaction<'_>) -> Result<C::Made, EditError> {
        let mut transaction = Transaction::new(self.editor, (self.project, self.author), records).await?;
        let made = self.change.decide(&mut transaction).await?;
        let budget = &self.editor.metadata;
        budget
            .admit(transaction.records, self.project, &mut transaction.held, self.author.is_operator)
            .await?;
        transaction.finish().await?;
        Ok(made)
    }
}

#[cfg(test)]
mod tests;
