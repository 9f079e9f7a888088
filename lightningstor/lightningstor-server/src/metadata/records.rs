//! The JSON records, of which most are in [`lightningstor_records`], and the owner of a resource.

use std::collections::BTreeSet;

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

/// Where a disk is. A disk without this record was last registered by an earlier release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FolderRecord {
    pub(crate) address: String,
    /// Empty if the disk has been missing since before its upgrade.
    pub(crate) folder: String,
    /// The lowest ID of the node's disks on this file system. Device numbers can change with a reboot.
    pub(crate) device: String,
    /// An operator has removed the disk, which must not join again by itself.
    pub(crate) is_removed: bool,
}

impl Entity for FolderRecord {
    const KIND: &'static str = "Folder";
    const SCHEMA: u32 = 1;
}

/// The redundancy that replicated data is promised.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PromiseRecord {
    pub(crate) copies: usize,
    pub(crate) domains: usize,
    pub(crate) spans_nodes: bool,
    /// The disks that the promise counts on. All others are standbys.
    pub(crate) disks: BTreeSet<String>,
    /// The operator has chosen space, with this many copies.
    pub(crate) copies_max: Option<usize>,
    /// The operator has chosen these copies over space.
    pub(crate) prefers_copies: bool,
}

impl Entity for PromiseRecord {
    const KIND: &'static str = "Promise";
    const SCHEMA: u32 = 1;
}

/// The result of the leader's last search for unreadable objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LossesRecord {
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
    /// The buckets of the first such objects.
    pub(crate) buckets: BTreeSet<String>,
    /// The disks that have been absent since before the search.
    pub(crate) absent_disks: BTreeSet<String>,
}

impl Entity for LossesRecord {
    const KIND: &'static str = "Losses";
    const SCHEMA: u32 = 1;
}

/// Exists if a project's new buckets accept what MinIO accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MinioDefaultsRecord {
    pub(crate) allows_any_origin: bool,
}

impl Entity for MinioDefaultsRecord {
    const KIND: &'static str = "MinioDefaults";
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
