//! The only place where load balancers, and all that they have, are created, changed and deleted.
//!
//! A [`Change`] reads what it depends on and decides. How it is committed, and decided again if somebody else was first, is the same for all
//! services: see [`TransactionRunner`].

mod addresses;
mod balancers;
mod budgets;
mod certificate_refs;
mod certificates;
mod dependencies;
mod guests;
mod host_names;
mod hosts;
mod isolation;
mod listeners;
mod members;
mod orders;
mod policies;
mod pools;
mod ports;
mod projects;
mod read;
mod secrets;
mod sets;
mod transaction;
mod trees;
mod vips;

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, OnceLock},
};

use metadata_store::{StoreError, Version};
use photon_projects::Projects;
pub(crate) use photon_records::Stored;
use photon_records::{CommitError, MetadataBudget, PageError, TransactionRunner};
use photon_runtime::feature_level::FeatureGate;
use uuid::Uuid;

use self::transaction::Transaction;
pub(crate) use photon_projects::tenancy::Author;

pub(crate) use self::{
    addresses::AddressError,
    balancers::{CreateBalancer, DeleteBalancer, Founded, UpdateBalancer},
    budgets::SetBudgets,
    certificates::{CreateCertificate, DeleteCertificate, UpdateCertificate},
    guests::SyncGuests,
    hosts::SyncHost,
    listeners::{CreateListener, DeleteListener, UpdateListener},
    members::{CreateMember, DeleteMember, UpdateMember},
    orders::{ClaimOrder, NoteOrder, Step},
    policies::{CreatePolicy, DeletePolicy, UpdatePolicy, find_policy},
    pools::{CreatePool, DeletePool, UpdatePool},
    projects::{CloseProject, LimitProject},
    read::member_of,
    secrets::{JoinSecrets, KeepSecret},
    sets::{CreateDefaultPool, DetachPool, ReplaceMembers},
};
use crate::{
    certificates::{Unsealed, Vault},
    cloud::Cloud,
    config::Ports,
    metadata::{
        ServiceStore,
        keys::{self, Kind},
    },
    quota::QuotaError,
    spec::{Invalid, quoted},
};

/// Where a member is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seat {
    pub(crate) pool: Uuid,
    pub(crate) address: SocketAddr,
}

/// Why something was not changed, or not found.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EditError {
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error("there is no {} {named:?} in the project", kind.word())]
    Missing { kind: Kind, named: String },
    #[error("there is no policy {named:?} at the listener")]
    NoPolicy { named: String },
    #[error("the project already has a {} {name:?}", kind.word())]
    Exists { kind: Kind, name: String },
    #[error("{name:?} matches several resources; use an id")]
    Ambiguous { name: String },
    #[error("protocol_port: {port} is taken {}{}", taken_at(*address, *listener), sharing_hint(*port))]
    PortTaken {
        port: u16,
        address: Option<IpAddr>,
        /// `None`: it is another project's.
        listener: Option<Uuid>,
    },
    #[error("the pool already has a member at {address}")]
    Seated { address: SocketAddr },
    #[error("the {} is in use by {by} {user}", kind.word())]
    InUse { kind: Kind, by: String, user: String },
    #[error("expected_version: the current version is {found}, not {expected}")]
    Changed { expected: Version, found: Version },
    #[error(transparent)]
    Withheld(#[from] QuotaError),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(
        "too many listeners, pools and members in one request; create a few hundred and add the rest afterwards"
    )]
    TooMuch,
    #[error("ACME is not enabled; add an [acme] section to FiberLB's configuration")]
    NoCa,
    #[error(transparent)]
    Unsealed(#[from] Unsealed),
    /// A refusal with its own status code, such as that of another service.
    #[error("{1}")]
    Service(tonic::Code, String),
    /// Whatever the change was; but what is too much is said above.
    #[error(transparent)]
    Commit(CommitError),
}

impl From<CommitError> for EditError {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::TooMuch => Self::TooMuch,
            error => Self::Commit(error),
        }
    }
}

impl From<tonic::Status> for EditError {
    fn from(status: tonic::Status) -> Self {
        Self::Service(status.code(), status.message().to_owned())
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
            PageError::Token(token) => {
                Invalid::new("page_token", quoted(&token), "a token returned by the same list call").into()
            }
            PageError::Store(error) => error.into(),
        }
    }
}

fn sharing_hint(port: u16) -> &'static str {
    if crate::plan::is_web_port(port) {
        "; listeners with host names can share it, see `photon lb site add`"
    } else {
        ""
    }
}

fn taken_at(address: Option<IpAddr>, listener: Option<Uuid>) -> String {
    let at = address.map_or_else(|| "on all nodes".to_owned(), |address| format!("at {address}"));
    match listener {
        Some(listener) => format!("{at} by listener {listener}"),
        None => at,
    }
}

impl EditError {
    /// What was wrong was in one of several things of the same request.
    fn within(self, list: &str, index: usize) -> Self {
        match self {
            Self::Invalid(invalid) => Self::Invalid(invalid.within(list, index)),
            other => other,
        }
    }
}

/// A change that is decided by what there is.
pub(crate) trait Change: Sync {
    /// What it has made.
    type Made: Send;
    /// Whether its updates pass even when the project's metadata budget is exhausted.
    const IS_MAINTENANCE: bool = false;

    /// Puts the change together.
    fn decide(
        &self,
        transaction: &mut Transaction<'_, '_>,
    ) -> impl Future<Output = Result<Self::Made, EditError>> + Send;
}

/// A change, and where and by whom it is made.
struct Edit<'a, C> {
    editor: &'a Editor,
    project: &'a str,
    author: &'a Author,
    change: &'a C,
    /// The load balancer that gets or loses a port in PrismNET, through all attempts.
    vip: OnceLock<Uuid>,
}

impl<C: Change> photon_records::Change for Edit<'_, C> {
    type Made = C::Made;
    type Error = EditError;

    async fn decide(&self, records: &mut photon_records::Transaction<'_>) -> Result<C::Made, EditError> {
        let mut transaction =
            Transaction::new(self.editor, (self.project, self.author), &self.vip, records).await?;
        let made = self.change.decide(&mut transaction).await?;
        Box::pin(transaction.check_host_names()).await?;
        let may_grow = self.author.is_operator || C::IS_MAINTENANCE;
        Box::pin(self.editor.metadata.admit(
            transaction.records,
            self.project,
            &mut transaction.held,
            may_grow,
        ))
        .await?;
        transaction.finish()?;
        Ok(made)
    }
}

/// Reads and changes what projects have. Clones share the queues.
#[derive(Debug, Clone)]
pub(crate) struct Editor {
    runner: TransactionRunner,
    reserved: Arc<[Ports]>,
    /// Several things of a kind may have the same name.
    shares_names: bool,
    vault: Arc<Vault>,
    /// Certificates may be such that a CA is asked for them.
    takes_orders: bool,
    pub(crate) cloud: Cloud,
    /// The source of domain grants.
    projects: Option<Projects>,
    gate: FeatureGate,
    pub(crate) metadata: MetadataBudget,
}

impl Editor {
    pub(crate) fn new(store: ServiceStore, reserved: Vec<Ports>) -> Self {
        Self {
            runner: TransactionRunner::new(store),
            reserved: reserved.into(),
            shares_names: false,
            vault: Arc::default(),
            takes_orders: false,
            cloud: Cloud::default(),
            projects: None,
            gate: FeatureGate::open(),
            metadata: MetadataBudget::new(
                keys::PREFIX,
                &["balancers", "listeners", "pools", "members", "certificates"],
            ),
        }
    }

    /// The same, for a protocol that lets several things have the same name.
    pub(crate) fn sharing_names(&self) -> Self {
        Self { shares_names: true, ..self.clone() }
    }

    /// Seals private keys there. Without it, nobody creates certificates.
    pub(crate) fn sealing_in(self, vault: Arc<Vault>) -> Self {
        Self { vault, ..self }
    }

    /// Asks these services for what changes name.
    pub(crate) fn in_cloud(self, cloud: Cloud) -> Self {
        Self { cloud, ..self }
    }

    /// Applies the projects' domain grants, and refuses settings that older nodes would ignore until `gate` opens.
    pub(crate) fn with_isolation(self, projects: Projects, gate: FeatureGate) -> Self {
        let metadata = self.metadata.with_gate(gate.clone());
        Self { projects: Some(projects), gate, metadata, ..self }
    }

    /// Carries out a change in a project; returns what it has made, and the version of the change.
    pub(crate) async fn edit<C: Change>(
        &self,
        project: &str,
        author: &Author,
        change: &C,
    ) -> Result<(C::Made, Version), EditError> {
        let edit = Edit { editor: self, project, author, change, vip: OnceLock::new() };
        let edited = Box::pin(self.runner.edit(project, &edit)).await;
        // A commit of unknown outcome may still take effect.
        if let Some(balancer) =
            edit.vip.get().filter(|_| !matches!(edited, Err(EditError::Commit(CommitError::Store(_)))))
        {
            Box::pin(self.release_vip(project, *balancer)).await;
        }
        edited
    }
}

#[cfg(test)]
mod tests;
