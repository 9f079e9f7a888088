//! Keeps the NS, glue and DS records of each zone current in its parent, if that is a zone of this cloud.
//!
//! [`reconciler`] notices changes in the served zones, `Editor::maintain_delegation` reads both zones from
//! the store and commits, and [`plan`] decides. Every node does this, without a leader.
//!
//! # Invariants
//! - Only names at or below the child's are written, and only if [`may_maintain`] allows it.
//! - A record set that a user wrote with other data is never changed. It is reported instead.

pub(crate) mod plan;
pub(crate) mod reconciler;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use flashdns_core::Name;
use parking_lot::Mutex;
use photon_projects::DomainGrants;
use tokio::{sync::watch, time::timeout};

use crate::{metadata::settings::Owner, served_zones::Directory};

/// How long a call waits for the delegations that it affects.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether FlashDNS may write a child's records into its parent, and trust the DS that it finds there.
///
/// The operator's zones take those of approved zones. A project's zones take only the project's own.
pub(crate) fn may_maintain(
    parent_owner: Option<&Owner>,
    child_owner: Option<&Owner>,
    child: &str,
    grants: &DomainGrants,
) -> bool {
    match (parent_owner, child_owner) {
        (_, Some(owner)) if grants.conflict(&owner.project, child).is_some() => false,
        (None, owner) => owner.is_none_or(|owner| owner.is_approved),
        (Some(parent_owner), owner) => owner.is_some_and(|owner| owner.project == parent_owner.project),
    }
}

/// The state of one zone's delegation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) parent: Name,
    pub(crate) problem: Option<String>,
}

/// The reconciler's results, for the API.
#[derive(Debug, Clone, Default)]
pub(crate) struct Delegations {
    reports: Arc<Mutex<BTreeMap<Name, Report>>>,
    /// How many of the directory's changes have been processed.
    processed: watch::Sender<u64>,
}

impl Delegations {
    /// `None` if the zone has no parent in this cloud.
    pub(crate) fn report(&self, child: &Name) -> Option<Report> {
        self.reports.lock().get(child).cloned()
    }

    /// Waits a bounded time until the changes that this node serves are reflected in the parent zones.
    pub(crate) async fn settle(&self, directory: &Directory) {
        let target = directory.change_count();
        let mut processed = self.processed.subscribe();
        timeout(SETTLE_TIMEOUT, processed.wait_for(|processed| *processed >= target)).await.ok();
    }
}
