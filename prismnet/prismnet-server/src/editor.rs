//! The only place where networks, and all that is in them, are created, changed and deleted.
//!
//! A [`Change`] reads what it depends on, decides, and is committed under compares of all that it has read; `photon-records` decides it again
//! if somebody else was first. What only one can have (an address, a MAC address, the number of a network) is a key that the commit creates,
//! so no two processes give it out, whatever each of them knows.

mod address_groups;
mod addresses;
mod belongings;
mod draft;
mod floating_ips;
mod groups;
mod hosts;
mod interfaces;
mod known;
mod networks;
mod outside;
mod ports;
mod projects;
mod read;
mod routers;
mod rules;
mod subnets;
mod targets;
mod uses;

use std::net::IpAddr;

use ipnet::IpNet;
use metadata_store::{StoreError, Version};
use photon_records::{CommitError, Desk, PageError};
use prismnet_fabric::Mac;
use uuid::Uuid;

use self::draft::Draft;
pub(crate) use photon_projects::tenancy::Author;

pub(crate) use self::{
    address_groups::{CreateAddressGroup, DeleteAddressGroup, UpdateAddressGroup},
    floating_ips::{CreateFloatingIp, DeleteFloatingIp, UpdateFloatingIp},
    groups::{CreateGroup, CreateUsualGroup, DeleteGroup, UpdateGroup},
    hosts::{AttachHosts, ClaimAddress, CreateVip, EnsureDefaultNetwork},
    interfaces::{ConnectSubnet, DisconnectSubnet},
    known::Known,
    networks::{CreateNetwork, DeleteNetwork, UpdateNetwork},
    ports::{CreatePort, DeletePort, PlugPort, UpdatePort},
    projects::{CloseProject, LimitProject},
    routers::{CreateRouter, DeleteRouter, UpdateRouter},
    rules::{AddRules, DeleteRule},
    subnets::{CreateSubnet, DeleteSubnet, UpdateSubnet},
};
use crate::{
    holdings::Withheld,
    metadata::{
        FlareDbMetadataStore,
        keys::{self, Kind},
    },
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
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error("there is no {} {named:?} in the project", kind.word())]
    Missing { kind: Kind, named: String },
    #[error("the project has a {} {name:?} already", kind.word())]
    Exists { kind: Kind, name: String },
    #[error("the security group allows this already, by rule {rule}")]
    SameRule { rule: Uuid },
    #[error("two of the new rules say the same, which is {said}; one is enough")]
    RuleTwice { said: String },
    #[error("{name:?} is the name of several; take the id of one")]
    Ambiguous { name: String },
    #[error("the {} is in use by {}{}", kind.word(), whom(by, user), instead(*kind, by))]
    InUse { kind: Kind, by: String, user: String },
    #[error("expected_version: it is {found} now, and not {expected}")]
    Changed { expected: Version, found: Version },
    #[error(transparent)]
    Withheld(#[from] Withheld),
    #[error("{0}")]
    Conflict(&'static str),
    #[error("somebody in the network has {address} already")]
    AddressTaken { address: IpAddr },
    #[error("a port of the network has the MAC address {mac} already")]
    MacTaken { mac: Mac },
    #[error("the subnet {subnet} has no address left")]
    NoneLeft { subnet: IpNet },
    #[error("{cidr} has addresses in common with {other}, which is there already")]
    Overlaps { cidr: IpNet, other: IpNet },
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

/// Who uses something. Of what other projects have, nobody is told the id.
fn whom(by: &str, user: &str) -> String {
    if user.is_empty() { by.to_owned() } else { format!("{by} {user}") }
}

/// What to do about a use that is not obvious.
fn instead(kind: Kind, by: &str) -> &'static str {
    match (kind, by) {
        (Kind::Port, "router") => {
            "; disconnect the subnet from it, or take its external network away, instead"
        }
        (Kind::Port, "floating IP") => "; change or delete that instead",
        (Kind::Port, "machine") => "; unplug it first",
        (Kind::Subnet, "route") => "; take that from the router first",
        (Kind::Subnet, "a router's port") => "; disconnect the subnet from the router first",
        (Kind::Router, "floating IP") => "; release that, or give it to nobody, first",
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
                Invalid::new("page_token", quoted(&token), "what a list of this kind has told").into()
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
    fn decide(&self, draft: &mut Draft<'_, '_>)
    -> impl Future<Output = Result<Self::Made, EditError>> + Send;
}

/// Reads and changes what projects have. Clones share the queues.
#[derive(Debug, Clone)]
pub(crate) struct Editor {
    desk: Desk,
    known: Known,
    /// Several things of a kind may have the same name.
    is_neutrons: bool,
}

impl Editor {
    pub(crate) fn new(store: FlareDbMetadataStore, known: Known) -> Self {
        Self { desk: Desk::new(store), known, is_neutrons: false }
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
        let mut wanted = self.change.wants(self.project);
        wanted.push(keys::project(self.project));
        records.fetch(wanted).await?;
        let mut draft = Draft::new(self.editor, (self.project, self.author), records).await?;
        let made = self.change.decide(&mut draft).await?;
        draft.finish()?;
        Ok(made)
    }
}

#[cfg(test)]
mod tests;
