//! The only module that creates, updates and deletes networks and their resources.
//!
//! A [`Change`] is an optimistic transaction: its commit is conditional on everything that it read, and
//! `photon-records` reruns it on a conflict. Each unique value (an IP address, a MAC address, a VNI) is a key
//! that the commit must create, so two processes can never allocate the same one.

mod access;
mod address_cache;
mod address_groups;
mod addresses;
mod associations;
mod dependencies;
mod external;
mod external_gateway;
mod floating_ips;
mod groups;
mod holders;
mod hosts;
mod interfaces;
mod lans;
mod networks;
mod node_addresses;
mod port_claims;
mod ports;
mod projects;
mod read;
mod routers;
mod rules;
mod subnets;
mod transaction;

use std::net::IpAddr;

use ipnet::IpNet;
use metadata_store::{StoreError, Version};
pub(crate) use photon_records::Stored;
use photon_records::{CommitError, HeldError, MetadataBudget, PageError, TransactionRunner};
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
    groups::{CreateDefaultGroup, CreateGroup, DeleteGroup, UpdateGroup},
    holders::{SetHolder, Standing},
    hosts::{AttachHosts, ClaimAddress, CreateVip, EnsureDefaultNetwork},
    interfaces::{ConnectSubnet, DisconnectSubnet},
    lans::LanAddressChange,
    networks::{CreateNetwork, DeleteNetwork, UpdateNetwork},
    ports::{CreatePort, DeletePort, PlugPort, UpdatePort},
    projects::{CloseProject, LimitProject},
    routers::{CreateRouter, DeleteRouter, UpdateRouter},
    rules::{AddRules, DeleteRule, DescribeRule},
    subnets::{CreateSubnet, DeleteSubnet, UpdateSubnet},
};
use crate::{
    metadata::{
        ServiceStore,
        keys::{self, Kind},
    },
    quota::QuotaError,
    spec::InvalidField,
};

/// An error from reading or changing a resource.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EditError {
    #[error(transparent)]
    Invalid(#[from] InvalidField),
    #[error("there is no {} {name_or_id:?} in the project", kind.display_name())]
    Missing { kind: Kind, name_or_id: String },
    #[error("the project already has a {} {name:?}", kind.display_name())]
    Exists { kind: Kind, name: String },
    #[error("the security group allows this already, by rule {rule}")]
    RuleExists { rule: Uuid },
    #[error("two of the new rules are identical: {rule}")]
    DuplicateRule { rule: String },
    #[error("{name:?} matches several resources; use an id")]
    Ambiguous { name: String },
    #[error("the {} is in use by {}{}", kind.display_name(), describe_user(by, user), in_use_hint(*kind, by))]
    InUse { kind: Kind, by: String, user: String },
    #[error(transparent)]
    Held(#[from] HeldError),
    #[error("expected_version: the current version is {found}, not {expected}")]
    VersionMismatch { expected: Version, found: Version },
    #[error(transparent)]
    Quota(#[from] QuotaError),
    #[error("{0}")]
    Conflict(&'static str),
    #[error("{address} is already in use in the network")]
    AddressTaken { address: IpAddr },
    #[error("a port of the network has the MAC address {mac} already")]
    MacTaken { mac: Mac },
    #[error("the subnet {subnet} has no address left")]
    SubnetExhausted { subnet: IpNet },
    #[error(
        "the project has reached its budget with {used} addresses of {subnet}; release some, or ask an operator to run: photon project limit --external-addresses"
    )]
    AddressBudget { subnet: IpNet, used: u64 },
    #[error("{cidr} overlaps {other}, which already exists")]
    Overlaps { cidr: IpNet, other: IpNet },
    #[error("the request is too large; send a few hundred resources, and add the rest afterwards")]
    TooLarge,
    #[error("too many concurrent changes to the same resource; try again")]
    Contended,
    #[error("timed out waiting for the project's earlier changes; nothing was changed; try again")]
    Busy,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Describes the dependent resource. `user` is empty if it belongs to another project, whose IDs must not be
/// revealed.
fn describe_user(by: &str, user: &str) -> String {
    if user.is_empty() { by.to_owned() } else { format!("{by} {user}") }
}

/// Returns advice for the dependencies whose fix is not obvious.
fn in_use_hint(kind: Kind, by: &str) -> &'static str {
    match (kind, by) {
        (Kind::Port, "router") => "; disconnect the subnet from it, or remove its external network, instead",
        (Kind::Port, "floating IP") => "; change or delete that instead",
        (Kind::Port, "node") => "; unplug it first",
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
            CommitError::TooMuch => Self::TooLarge,
            CommitError::Contended => Self::Contended,
            CommitError::Busy => Self::Busy,
            CommitError::Store(error) => Self::Store(error),
        }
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

impl EditError {
    /// Prefixes a validation error's field with `list[index]`.
    fn within(self, list: &str, index: usize) -> Self {
        match self {
            Self::Invalid(invalid) => Self::Invalid(invalid.in_list(list, index)),
            other => other,
        }
    }

    fn in_use(kind: Kind, by: &str, user: impl ToString) -> Self {
        Self::InUse { kind, by: by.to_owned(), user: user.to_string() }
    }
}

/// A read-modify-write operation on a project's records.
pub(crate) trait Change: Sync {
    /// The operation's result.
    type Output: Send;

    /// Returns the keys that the change always reads and compares, and the prefixes that it lists.
    ///
    /// They are fetched in parallel with the project's record. Do not include reads whose validity is guarded
    /// only by that record's version.
    fn prefetch_keys(&self, _project: &str) -> Vec<String> {
        Vec::new()
    }

    /// Validates the change and stages its writes. Runs again after a conflict.
    fn decide(
        &self,
        transaction: &mut Transaction<'_, '_>,
    ) -> impl Future<Output = Result<Self::Output, EditError>> + Send;
}

/// Reads and changes projects' resources. Clones share the transaction queues.
#[derive(Debug, Clone)]
pub(crate) struct Editor {
    runner: TransactionRunner,
    address_cache: AddressCache,
    pub(crate) metadata: MetadataBudget,
    /// See [`Self::as_neutron`].
    has_neutron_semantics: bool,
    standing: Standing,
    /// Open once all nodes know the holders of ports.
    pub(crate) owners_gate: FeatureGate,
}

impl Editor {
    pub(crate) fn new(store: ServiceStore, address_cache: AddressCache) -> Self {
        let kinds =
            &["networks", "subnets", "ports", "groups", "rules", "address-groups", "routers", "floating-ips"];
        let metadata = MetadataBudget::new(keys::PREFIX, kinds);
        Self {
            runner: TransactionRunner::new(store),
            address_cache,
            metadata,
            has_neutron_semantics: false,
            standing: Standing::Unrelated,
            owners_gate: FeatureGate::open(),
        }
    }

    /// Makes the default budgets wait until `gate` opens.
    pub(crate) fn with_gate(self, gate: FeatureGate) -> Self {
        Self { metadata: self.metadata.with_gate(gate), ..self }
    }

    pub(crate) fn with_owners_gate(self, owners_gate: FeatureGate) -> Self {
        Self { owners_gate, ..self }
    }

    /// Returns an editor whose changes of ports have this standing.
    pub(crate) fn acting(&self, standing: Standing) -> Self {
        Self { standing, ..self.clone() }
    }

    /// Returns an editor with Neutron's semantics, which allow duplicate names.
    pub(crate) fn as_neutron(&self) -> Self {
        Self { has_neutron_semantics: true, ..self.clone() }
    }

    /// Commits a change in a project. Returns its output and the commit's version.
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
        let mut prefetch = self.change.prefetch_keys(self.project);
        prefetch.push(keys::project(self.project));
        records.fetch(prefetch).await?;
        let mut transaction = Transaction::new(self.editor, (self.project, self.author), records).await?;
        let output = self.change.decide(&mut transaction).await?;
        let is_operator = self.author.is_operator;
        self.editor
            .metadata
            .admit(transaction.records, self.project, &mut transaction.usage, is_operator)
            .await?;
        transaction.finish()?;
        Ok(output)
    }
}

#[cfg(test)]
mod tests;
