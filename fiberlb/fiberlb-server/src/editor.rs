//! The only place where load balancers and their child resources are created, updated and deleted.
//!
//! A [`Change`] reads the records that it depends on and stages writes. Committing, and retrying after a
//! conflict, works the same in all services: see [`TransactionRunner`].

mod access_rules;
mod addresses;
mod balancers;
mod batches;
mod budgets;
mod certificate_refs;
mod certificates;
mod cleanups;
mod cordons;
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
mod ranges;
mod read;
mod secrets;
mod site_addresses;
mod site_definitions;
mod site_members;
mod site_policies;
mod sites;
mod transaction;
mod trees;
mod vips;

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use metadata_store::{StoreError, Version};
use photon_projects::Projects;
pub(crate) use photon_records::Stored;
use photon_records::{Cleanups, CommitError, MetadataBudget, PageError, Scheduled, TransactionRunner};
use photon_runtime::{advice::Fix, feature_level::FeatureGate};
use tokio::sync::watch;
use uuid::Uuid;

use self::{transaction::Transaction, vips::PendingVip};
pub(crate) use photon_projects::tenancy::Author;

pub(crate) use self::{
    access_rules::{DeleteAccessRule, PutAccessRule},
    addresses::AddressError,
    balancers::{CreateBalancer, CreatedBalancer, DeleteBalancer, UpdateBalancer},
    batches::{CreateDefaultPool, DetachPool, ReplaceMembers},
    budgets::SetBudgets,
    certificates::{CreateCertificate, DeleteCertificate, UpdateCertificate},
    guests::SyncGuests,
    hosts::SyncHost,
    listeners::{CreateListener, DeleteListener, UpdateListener},
    members::{CreateMember, DeleteMember, SetMemberDrain, UpdateMember},
    orders::{ClaimOrder, OrderStep, RecordOrderStep},
    policies::{CreatePolicy, DeletePolicy, UpdatePolicy, find_policy},
    pools::{CreatePool, DeletePool, UpdatePool},
    projects::{CloseProject, LimitProject},
    ranges::MoveBalancer,
    read::decode_member,
    secrets::{JoinSecrets, StoreSecret},
    site_addresses::{ReleaseAddresses, RevertAddress},
    site_definitions::{CreateSite, UpdateSite},
    site_policies::{DeleteSitePolicy, PutSitePolicy},
};
use crate::{
    certificates::{Vault, VaultError},
    cloud::Cloud,
    config::Ports,
    metadata::{
        ServiceStore,
        cleanups::Cleanup,
        keys::{self, Kind},
    },
    plan::Plan,
    quota::QuotaError,
    spec::InvalidField,
};

/// Identifies a member by its pool and address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberKey {
    pub(crate) pool: Uuid,
    pub(crate) address: SocketAddr,
}

/// An error from reading or changing resources.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EditError {
    #[error(transparent)]
    Invalid(#[from] InvalidField),
    #[error("there is no {} {named:?} in the project", kind.display_name())]
    NotFound { kind: Kind, named: String },
    #[error("there is no policy {named:?} at the listener")]
    NoPolicy { named: String },
    #[error("the project already has a {} {name:?}", kind.display_name())]
    Exists { kind: Kind, name: String },
    #[error("{name:?} matches several resources; use an id")]
    Ambiguous { name: String },
    #[error("protocol_port: {port} is taken {}{}", describe_port_owner(*address, listener.as_deref()), sharing_hint(*port))]
    PortTaken {
        port: u16,
        address: Option<IpAddr>,
        /// The name of the listener that has the port, or `None` if it belongs to another project.
        listener: Option<String>,
    },
    #[error("the pool already has a member at {address}")]
    MemberExists { address: SocketAddr },
    #[error("the {} is in use by {by} {user}", kind.display_name())]
    InUse { kind: Kind, by: String, user: String, fix: Option<Box<Fix>> },
    #[error("expected_version: the current version is {found}, not {expected}")]
    VersionMismatch { expected: Version, found: Version },
    #[error(transparent)]
    Quota(#[from] QuotaError),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(
        "too many listeners, pools and members in one request; create a few hundred and add the rest afterwards"
    )]
    TooLarge,
    #[error("ACME is not enabled; an operator can enable it with `photon lb acme enable`")]
    AcmeDisabled,
    #[error(transparent)]
    Vault(#[from] VaultError),
    /// An error with its own status code.
    #[error("{1}")]
    Service(tonic::Code, String),
    /// A finished status, such as one from another service.
    #[error("{}", .0.message())]
    Forwarded(Box<tonic::Status>),
    /// The commit failed. An oversized commit is reported as [`Self::TooLarge`] instead.
    #[error(transparent)]
    Commit(CommitError),
}

impl From<CommitError> for EditError {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::TooMuch => Self::TooLarge,
            error => Self::Commit(error),
        }
    }
}

impl From<tonic::Status> for EditError {
    fn from(status: tonic::Status) -> Self {
        Self::Forwarded(Box::new(status))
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

fn sharing_hint(port: u16) -> &'static str {
    if crate::plan::is_web_port(port) {
        "; listeners with host names can share it, see `photon lb site add`"
    } else {
        ""
    }
}

fn describe_port_owner(address: Option<IpAddr>, listener: Option<&str>) -> String {
    let location = address.map_or_else(|| "on all nodes".to_owned(), |address| format!("at {address}"));
    match listener {
        Some(listener) => format!("{location} by listener {listener}"),
        None => location,
    }
}

impl EditError {
    /// Prefixes the field path of a validation error with `list[index]`.
    fn within(self, list: &str, index: usize) -> Self {
        match self {
            Self::Invalid(invalid) => Self::Invalid(invalid.in_list(list, index)),
            other => other,
        }
    }
}

/// A change whose writes depend on the current records.
pub(crate) trait Change: Sync {
    /// The value returned to the caller after the commit.
    type Output: Send;
    /// Whether its updates pass even when the project's metadata budget is exhausted.
    const IS_MAINTENANCE: bool = false;

    /// Reads the current state and stages the writes. Runs again if the commit conflicts.
    fn decide(
        &self,
        transaction: &mut Transaction<'_, '_>,
    ) -> impl Future<Output = Result<Self::Output, EditError>> + Send;
}

/// A change, with its project and author.
struct Edit<'a, C> {
    editor: &'a Editor,
    project: &'a str,
    author: &'a Author,
    change: &'a C,
    /// The load balancer whose PrismNET port is being created. Shared by all attempts.
    vip: PendingVip,
}

impl<C: Change> photon_records::Change for Edit<'_, C> {
    type Made = (C::Output, Vec<Scheduled>);
    type Error = EditError;

    async fn decide(&self, records: &mut photon_records::Transaction<'_>) -> Result<Self::Made, EditError> {
        let mut transaction =
            Transaction::new(self.editor, (self.project, self.author), &self.vip, records).await?;
        let output = self.change.decide(&mut transaction).await?;
        Box::pin(transaction.ensure_attached_pools_do_not_loop()).await?;
        Box::pin(transaction.check_host_names()).await?;
        let may_grow = self.author.is_operator || C::IS_MAINTENANCE;
        Box::pin(self.editor.metadata.admit(
            transaction.records,
            self.project,
            &mut transaction.usage,
            may_grow,
        ))
        .await?;
        Ok((output, transaction.finish()?))
    }
}

/// Reads and changes the resources of projects. Clones share the commit queues.
#[derive(Debug, Clone)]
pub(crate) struct Editor {
    runner: TransactionRunner,
    reserved_ports: Arc<[Ports]>,
    /// Whether resources of one kind may have the same name.
    allows_duplicate_names: bool,
    vault: Arc<Vault>,
    /// Whether the configuration file names an ACME CA.
    is_acme_enabled: bool,
    pub(crate) cloud: Cloud,
    /// The source of domain grants.
    projects: Option<Projects>,
    gate: FeatureGate,
    /// Opens when all nodes understand access rules, body limits and the choice of ACME challenges.
    pub(crate) applications_gate: FeatureGate,
    /// Opens when all nodes understand sites, members' DNS names and the later settings of access rules.
    owners_gate: FeatureGate,
    /// Opens when all nodes understand buckets, compression, and the address changes and policies of sites.
    pub(crate) release_gate: FeatureGate,
    pub(crate) metadata: MetadataBudget,
    cleanups: Cleanups<Cleanup>,
    /// This process's plans, which spare reading the host names of the whole cloud.
    plans: Option<watch::Receiver<Arc<Plan>>>,
}

impl Editor {
    pub(crate) fn new(store: ServiceStore, reserved_ports: Vec<Ports>) -> Self {
        Self {
            cleanups: Cleanups::new(store.clone(), keys::CLEANUPS),
            plans: None,
            owners_gate: FeatureGate::open(),
            release_gate: FeatureGate::open(),
            runner: TransactionRunner::new(store),
            reserved_ports: reserved_ports.into(),
            allows_duplicate_names: false,
            vault: Arc::default(),
            is_acme_enabled: false,
            cloud: Cloud::default(),
            projects: None,
            gate: FeatureGate::open(),
            applications_gate: FeatureGate::open(),
            metadata: MetadataBudget::new(
                keys::PREFIX,
                &["balancers", "listeners", "pools", "members", "certificates"],
            ),
        }
    }

    /// Returns a clone for APIs, such as Octavia's, in which names need not be unique.
    pub(crate) fn with_duplicate_names(&self) -> Self {
        Self { allows_duplicate_names: true, ..self.clone() }
    }

    /// Sets the vault that seals private keys. Without one, certificates cannot be created.
    pub(crate) fn with_vault(self, vault: Arc<Vault>) -> Self {
        Self { vault, ..self }
    }

    /// Sets the services that resolve the subnets, instances and DNS names in changes.
    pub(crate) fn with_cloud(self, cloud: Cloud) -> Self {
        Self { cloud, ..self }
    }

    /// Applies the projects' domain grants, and refuses settings that older nodes would ignore until `gate`
    /// opens.
    pub(crate) fn with_isolation(self, projects: Projects, gate: FeatureGate) -> Self {
        let metadata = self.metadata.with_gate(gate.clone());
        Self { projects: Some(projects), gate, metadata, ..self }
    }

    pub(crate) fn with_applications_gate(self, applications_gate: FeatureGate) -> Self {
        Self { applications_gate, ..self }
    }

    pub(crate) fn with_owners_gate(self, owners_gate: FeatureGate) -> Self {
        Self { owners_gate, ..self }
    }

    pub(crate) fn with_release_gate(self, release_gate: FeatureGate) -> Self {
        Self { release_gate, ..self }
    }

    pub(crate) fn with_plans(self, plans: Option<watch::Receiver<Arc<Plan>>>) -> Self {
        Self { plans, ..self }
    }

    /// This process's latest plan, if it has a data plane.
    pub(crate) fn local_plan(&self) -> Option<Arc<Plan>> {
        self.plans.as_ref().map(|plans| Arc::clone(&plans.borrow()))
    }

    /// Commits a change in a project. Returns its output and the version of the commit.
    pub(crate) async fn edit<C: Change>(
        &self,
        project: &str,
        author: &Author,
        change: &C,
    ) -> Result<(C::Output, Version), EditError> {
        let edit = Edit { editor: self, project, author, change, vip: PendingVip::new() };
        let result = Box::pin(self.runner.edit(project, &edit)).await;
        if let Some((_, pending)) = edit.vip.into_inner() {
            let failure = result.as_ref().err().map(|error| match error {
                EditError::Service(code, _) => *code,
                EditError::Forwarded(status) => status.code(),
                EditError::Commit(error) => error.code(),
                _ => tonic::Code::InvalidArgument,
            });
            Box::pin(self.cleanups.end(self, pending, failure)).await;
        }
        let ((output, scheduled), version) = result?;
        if !scheduled.is_empty() {
            Box::pin(self.cleanups.finish(self, project, &scheduled)).await;
        }
        Ok((output, version))
    }
}

#[cfg(test)]
mod tests;
