//! The JSON records, of which most are in [`lightningstor_records`], and the owner of a resource.

pub(crate) use lightningstor_records::records::*;
use metadata_store::Entity;
use serde::{Deserialize, Serialize};

/// The stored placement map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PlacementRecord {
    pub(crate) disks: Vec<String>,
    /// For each placement group, the disk of each slot as an index into `disks`.
    pub(crate) groups: Vec<Vec<Option<u16>>>,
    /// The slots being backfilled: `(group, slot, previous disk)`.
    pub(crate) filling: Vec<(u16, u8, Option<u16>)>,
}

impl Entity for PlacementRecord {
    const KIND: &'static str = "Placement";
    const SCHEMA: u32 = 1;
}

/// The scheme that all data converges to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SchemeRecord {
    /// A value of `disks.redundancy`.
    pub(crate) scheme: String,
    /// Until an operator sets the scheme, it follows the nodes' settings.
    pub(crate) is_set_by_operator: bool,
    /// An operator has accepted that converted data tolerates fewer failures, or there was no such data.
    pub(crate) converts_all: bool,
}

impl Entity for SchemeRecord {
    const KIND: &'static str = "Scheme";
    const SCHEMA: u32 = 1;
}

/// The disks of the nodes in maintenance. A node that is reinstalled has other disks, and inherits nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MaintenanceRecord {
    pub(crate) disks: Vec<String>,
}

impl Entity for MaintenanceRecord {
    const KIND: &'static str = "Maintenance";
    const SCHEMA: u32 = 1;
}

/// The immutable identifiers of the project that owns a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Owner {
    /// The project ID.
    pub(crate) project: String,
    pub(crate) account: Account,
}

#[cfg(test)]
impl From<&str> for Owner {
    /// Tests use two account numbers: one for the default project and one for all others.
    fn from(project: &str) -> Self {
        let other = || Account("200000000002".to_owned());
        let account = if project == photon_projects::DEFAULT_PROJECT { Account::default() } else { other() };
        Self { project: project.to_owned(), account }
    }
}

impl Owner {
    /// The identifiers by which an ACL can name the project.
    pub(crate) fn grantees(&self) -> [&str; 2] {
        [&self.project, &self.account.0]
    }
}
