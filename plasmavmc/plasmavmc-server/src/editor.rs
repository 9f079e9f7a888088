//! The only place where instances, and all that they are made of, are created, changed and deleted.
//!
//! A [`Change`] reads what it depends on, decides, and is committed under compares of all that it has read; `photon-records` decides it again
//! if somebody else was first. What a machine has is given out by one record of each machine, which every commit compares that puts something
//! there: so nothing is oversold, whatever each process knows.

mod attachments;
mod copies;
mod disks;
mod draft;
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
mod room;
mod schedules;
mod snapshots;
mod templates;
mod volume_moves;
mod volumes;

use metadata_store::{StoreError, Version};
use photon_records::{CommitError, Desk, PageError};
use plasmavmc_placement::Refusals;
use uuid::Uuid;

use self::draft::Draft;
pub(crate) use photon_projects::tenancy::Author;

pub(crate) use self::{
    attachments::{AttachVolume, DetachVolume, PutVolume, ReleaseVolume},
    copies::{CountCopy, PlaceCopy},
    groups::{CreateGroup, DeleteGroup},
    host_names::Prospect,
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
    holdings::Withheld,
    hosts::Hosts,
    metadata::{FlareDbMetadataStore, keys::Kind},
    spec::{Invalid, quoted},
};

/// Something in a project, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stored<E> {
    pub(crate) project: String,
    pub(crate) id: Uuid,
    pub(crate) version: Version,
    pub(crate) record: E,
}

/// Why something was not changed, or not found.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EditError {
    #[error("volume {volume} is no orphan on node {machine}; see: photon vm orphan list")]
    NoOrphan { volume: Uuid, machine: String },
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error("there is no {} {} in the project", kind.word(), quoted(named))]
    Missing { kind: Kind, named: String },
    #[error("there is no machine {}", quoted(machine))]
    NoMachine { machine: String },
    #[error("the project has {} {name:?} already", one(*kind))]
    Exists { kind: Kind, name: String },
    #[error("{name:?} is the name of several; take the id of one")]
    Ambiguous { name: String },
    #[error("client_token: {token:?} came with another request before; each request needs one of its own")]
    OtherRequest { token: String },
    #[error("the {} is in use by {by} {user}{}", kind.word(), instead(*kind, by))]
    InUse { kind: Kind, by: &'static str, user: String },
    #[error("machine {machine} has {count} instance{}, to be deleted first", if *count == 1 { "" } else { "s" })]
    MachineInUse { machine: String, count: usize },
    #[error("the {} is being deleted", .0.word())]
    Going(Kind),
    #[error("the instance is wanted; its records go when it was deleted")]
    Wanted,
    #[error("the instance is off; start it first")]
    Off,
    #[error("the instance has what it is to give back; stop it first, and start it again afterwards")]
    Runs,
    #[error("the instance boots from volume {volume}, which goes with it")]
    BootsFrom { volume: Uuid },
    #[error("the instance does not have volume {volume}")]
    NotAttached { volume: Uuid },
    #[error("the data of volume {volume} is at machine {machine}, and the instance would be at {other}")]
    Apart { volume: Uuid, machine: String, other: String },
    #[error("snapshot {snapshot} is not there to be used{}", because(error))]
    NotReady { snapshot: Uuid, error: String },
    #[error("the snapshot has nothing of volume {volume}, which the instance has; detach that first")]
    NotInSnapshot { volume: Uuid },
    #[error("expected_version: it is {found} now, and not {expected}")]
    Changed { expected: Version, found: Version },
    #[error(transparent)]
    Withheld(#[from] Withheld),
    /// No machine takes it.
    #[error(transparent)]
    NoRoom(#[from] Refusals),
    #[error("node {machine} cannot run the instance: {why}")]
    Unsupported { machine: String, why: String },
    /// The state of something forbids it.
    #[error("{0}")]
    Precondition(&'static str),
    #[error("there is no other machine")]
    Alone,
    #[error("the instance is on its way to another machine; wait until it is there")]
    Moving,
    #[error(
        "there is too much in one request; some hundred things are accepted, and more can be added afterwards"
    )]
    TooMuch,
    #[error("others have changed the same, again and again; try again")]
    Contended,
    #[error("earlier changes of the project take too long; nothing was changed; try again")]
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
        (Kind::Instance, "snapshot") => ", which stays at its machine; delete that first",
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
                Invalid::new("page_token", quoted(&token), "what a list of this kind has told").into()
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
    fn decide(&self, draft: &mut Draft<'_, '_>)
    -> impl Future<Output = Result<Self::Made, EditError>> + Send;
}

/// Reads and changes what projects have. Clones share the queues.
#[derive(Debug, Clone)]
pub(crate) struct Editor {
    desk: Desk,
    hosts: Hosts,
    promised: host_names::Promised,
}

impl Editor {
    pub(crate) fn new(store: FlareDbMetadataStore, hosts: Hosts) -> Self {
        Self { desk: Desk::new(store), hosts, promised: host_names::Promised::default() }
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
        self.desk.edit(project, &Edit { editor: self, project, author, change }).await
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

    async fn decide(&self, records: &mut photon_records::Draft<'_>) -> Result<C::Made, EditError> {
        let mut draft = Draft::new(self.editor, (self.project, self.author), records).await?;
        let made = self.change.decide(&mut draft).await?;
        draft.finish().await?;
        Ok(made)
    }
}

#[cfg(test)]
mod tests;
