//! The only place where networks, and all that is in them, are created, changed and deleted.
//!
//! A [`Change`] reads what it depends on, decides, and is committed under compares of all that it has read; `photon-records` decides it again
//! if somebody else was first. What only one can have (an address, a MAC address, the number of a network) is a key that the commit creates,
//! so no two processes give it out, whatever each of them knows.

mod access;
mod address_cache;
mod address_groups;
mod addresses;
mod dependencies;
mod external;
mod floating_ips;
mod groups;
mod hosts;
mod interfaces;
mod networks;
mod outside;
mod port_claims;
mod ports;
mod projects;
mod read;
mod routers;
mod rules;
mod subnets;
mod targets;
mod transaction;

use std::net::IpAddr;

use ipnet::IpNet;
use metadata_store::{StoreError, Version};
pub(crate) use photon_records::Stored;
use photon_records::{CommitError, MetadataBudget, PageError, TransactionRunner};
use photon_runtime::feature_level::FeatureGate;
use prismnet_fabric::Mac;
use uuid::Uuid;

use self::transaction::Transaction;
pub(crate) use photon_projects::tenancy::Author;

pub(crate) use self::{
    access::{ACCESS_ENTRIES_MAX, CloseNewCloud, UpdateAccess},
    address_cache::AddressCache,
    address_groups::{CreateAddressGroup, DeleteAddressGroup, UpdateAddressGroup},
    floating_ips::{CreateFloatingIp, DeleteFloatingIp, UpdateFloatingIp},
    groups::{CreateGroup, CreateUsualGroup, DeleteGroup, UpdateGroup},
    hosts::{AttachHosts, ClaimAddress, CreateVip, EnsureDefaultNetwork},
    interfaces::{ConnectSubnet, DisconnectSubnet},
    networks::{CreateNetwork, DeleteNetwork, UpdateNetwork},
    ports::{CreatePort, DeletePort, PlugPort, UpdatePort},
    projects::{CloseProject, LimitProject},
    routers::{CreateRouter, DeleteRouter, UpdateRouter},
    rules::{AddRules, DeleteRule},
    subnets::{CreateSubnet, DeleteSubnet, UpdateSubnet},
};
use crate::{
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
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error("there is no {} {named:?} in the project", kind.word())]
    Missing { kind: Kind, named: String },
    #[error("the project already has a {} {name:?}", kind.word())]
    Exists { kind: Kind, name: String },
    #[error("the security group allows this already, by rule {rule}")]
    SameRule { rule: Uuid },
    #[error("two of the new rules are identical: {said}")]
    RuleTwice { said: String },
    #[error("{name:?} matches several resources; use an id")]
    Ambiguous { name: String },
    #[error("the {} is in use by {}{}", kind.word(), whom(by, user), instead(*kind, by))]
    InUse { kind: Kind, by: String, user: String },
    #[error("expected_version: the current version is {found}, not {expected}")]
    Changed { expected: Version, found: Version },
    #[error(transparent)]
    Withheld(#[from] QuotaError),
    #[error("{0}")]
    Conflict(&'static str),
    #[error("{address} is already in use in the network")]
    AddressTaken { address: IpAddr },
    #[error("a port of the network has the MAC address {mac} already")]
    MacTaken { mac: Mac },
    #[error("the subnet {subnet} has no address left")]
    NoneLeft { subnet: IpNet },
    #[error(
        "the project has reached its budget with {used} addresses of {subnet}; release some, or ask an operator for more --external-addresses"
    )]
    AddressBudget { subnet: IpNet, used: u64 },
    #[error("{cidr} overlaps {other}, which already exists")]
    Overlaps { cidr: IpNet, other: IpNet },
    #[error("the request is too large; send a few hundred resources, and add the rest afterwards")]
    TooMuch,
    #[error("too many concurrent changes to the same resource; try again")]
    Contended,
    #[error("timed out waiting for the project's earlier changes; nothing was changed; try again")]
    Busy,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Who uses something. Of what other projects have, nobody is told the id.
fn whom(by: &str, user: &str) -> String {
    if user.is_empty() { by.to_owned() } else { format!("{by} {user}") }
}

/// What to do about a use that is not obvious.
fn instead(kind: Kind, by: &str) -> &'static str {
    match (kind, by) {
        (Kind::Port, "router") => "; disconnect the subnet from it, or remove its external network, instead",
        (Kind::Port, "floating IP") => "; change or delete that instead",
        (Kind::Port, "machine") => "; unplug it first",
        (Kind::Subnet, "route") => "; remove that from the router first",
        (Kind::Subnet, "a router's port") => "; disconnect the subnet from the router first",
        (Kind::Router, "floating IP") => "; release or disassociate that first",
        (Kind::Group | Kind::AddressGroup, "rule") => "; delete that first",
        _ => "",
    }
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

impl EditError {
    /// What was wrong was in one of several things of the same request.
    fn within(self, list: &str, index: usize) -> Self {
        match self {
            Self::Invalid(invalid) => Self::Invalid(invalid.within(list, index)),
            other => other,
        }
    }

    fn in_use(kind: Kind, by: &str, user: impl ToString) -> Self {
        Self::InUse { kind, by: by.to_owned(), user: user.to_string() }
    }
}

/// A change that is decided by what there is.
pub(crate) trait Change: Sync {
    /// What it has made.
    type Made: Send;

    /// Keys of records that it reads in any case, and compares, and prefixes of what it lists. They are read together with the project's record, so
    /// nothing belongs here that is right only for as long as that stays as it is.
    fn wants(&self, _project: &str) -> Vec<String> {
        Vec::new()
    }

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
    known: AddressCache,
    pub(crate) metadata: MetadataBudget,
    /// Several things of a kind may have the same name.
    is_neutrons: bool,
}

impl Editor {
    pub(crate) fn new(store: ServiceStore, known: AddressCache) -> Self {
        let kinds =
            &["networks", "subnets", "ports", "groups", "rules", "address-groups", "routers", "floating-ips"];
        let metadata = MetadataBudget::new(keys::PREFIX, kinds);
        Self { runner: TransactionRunner::new(store), known, metadata, is_neutrons: false }
    }

    /// Makes the default budgets wait until `gate` opens.
    pub(crate) fn with_gate(self, gate: FeatureGate) -> Self {
        Self { metadata: self.metadata.with_gate(gate), ..self }
    }

    /// The same, as Neutron has it: several things of a kind may have the same name.
    pub(crate) fn as_neutron(&self) -> Self {
        Self { is_neutrons: true, ..self.clone() }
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
        let mut wanted = self.change.wants(self.project);
        wanted.push(keys::project(self.project));
        records.fetch(wanted).await?;
        let mut transaction = Transaction::new(self.editor, (self.project, self.author), records).await?;
        let made = self.change.decide(&mut transaction).await?;
        let is_operator = self.author.is_operator;
        self.editor
            .metadata
            .admit(transaction.records, self.project, &mut transaction.held, is_operator)
            .await?;
        transaction.finish()?;
        Ok(made)
    }
}

#[cfg(test)]
mod tests;
