//! Tries whether this node could start guests, and looks for the files of its volumes and replicas.
//!
//! The findings go into the node's record, where placement and predictions read them. No file is changed, no
//! disk is opened, and no guest is stopped or moved.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use photon_runtime::{Health, health::Rehearsal};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use uuid::Uuid;

use super::Reconciler;
use crate::{
    hypervisor::Need,
    metadata::records::{HostRecord, RehearsalRecord},
};

const INTERVAL: Duration = Duration::from_secs(20);
const FAILURE_INTERVAL: Duration = Duration::from_secs(4);
/// How often QEMU is started while none of its files changes.
const QEMU_INTERVAL: Duration = Duration::from_secs(600);
const QEMU_TIMEOUT: Duration = Duration::from_secs(120);
/// A package upgrade replaces files, and a record changes a moment after its file.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(1);
/// Voters repeat a start failure every few seconds.
const START_FAILURE_LIFETIME: Duration = Duration::from_secs(30);
const MISSING_VOLUMES_MAX: usize = 2_000;

/// The latest results.
pub(crate) type Findings = watch::Sender<NodeFindings>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeFindings {
    has_qemu_failed: bool,
    /// The needs whose files are gone.
    unmet: Vec<Need>,
    lacks_inodes: bool,
    /// The named pool that lacks inodes.
    pool_without_inodes: Option<String>,
    /// When a voter last said that a process of this node would not start again.
    start_failure_at: Option<Instant>,
    missing_volumes: BTreeSet<Uuid>,
    open_volumes: BTreeSet<Uuid>,
}

impl NodeFindings {
    /// Adds the findings to a record that describes the node's pools.
    pub(crate) fn describe(&self, mut host: HostRecord) -> HostRecord {
        if let Some(capabilities) = &mut host.capabilities {
            capabilities.has_uefi &= !self.unmet.contains(&Need::Uefi);
            capabilities.has_tpm &= !self.unmet.contains(&Need::Tpm);
        }
        let first = |reasons: &[(bool, &str)]| {
            let (_, reason) = reasons.iter().find(|(applies, _)| *applies)?;
            Some(format!("{reason}; an operator finds the cause with: photon doctor"))
        };
        let has_drive_fault = host.default_pool.as_ref().is_some_and(|pool| pool.has_failed);
        let would_not_restart =
            self.start_failure_at.is_some_and(|time| time.elapsed() < START_FAILURE_LIFETIME);
        host.rehearsal = RehearsalRecord {
            obstacle: first(&[
                (self.has_qemu_failed || self.unmet.contains(&Need::Start), "QEMU does not start there"),
                (self.lacks_inodes, "its drive has no inodes left"),
            ]),
            avoidance: first(&[
                (!self.unmet.is_empty(), "a program or firmware for guests is missing there"),
                (self.pool_without_inodes.is_some(), "a storage pool has no inodes left"),
                (has_drive_fault, "its drive is full or has failed"),
                (would_not_restart, "it would not start again"),
            ]),
            missing_volumes: self.missing_volumes.clone(),
            open_volumes: self.open_volumes.clone(),
        };
        host
    }
}

impl Reconciler {
    pub(crate) fn set_start_failure(&self, is_present: bool) {
        self.services
            .findings
            .send_modify(|findings| findings.start_failure_at = is_present.then(Instant::now));
    }

    /// Runs until cancelled.
    pub(super) async fn run_rehearsals(&self, health: &Health) {
        tokio::join!(self.rehearse_qemu(health), self.rehearse_files(health));
    }

    fn publish(&self, change: impl FnOnce(&mut NodeFindings)) {
        self.services.findings.send_if_modified(|findings| {
            let before = findings.clone();
            change(findings);
            *findings != before
        });
    }

    async fn rehearse_qemu(&self, health: &Health) {
        let notice = health.notice("qemu");
        let mut rehearsal = health.rehearsal();
        let survey = async || {
            let hypervisor = self.services.hypervisor.clone();
            spawn_blocking(move || (hypervisor.fingerprint(), hypervisor.dependencies()))
                .await
                .unwrap_or_default()
        };
        let (mut fingerprint, installed) = survey().await;
        // A node may do without UEFI, a TPM or replicas.
        let mut expected: BTreeSet<PathBuf> =
            installed.into_iter().filter(|(.., is_usable)| *is_usable).map(|(path, ..)| path).collect();
        expected.insert(crate::images::tools::QEMU_IMG.into());
        let mut tried_at = self.services.hypervisor.has_tried_qemu().then(Instant::now);
        let mut failure = None;
        let mut has_failed = false;
        loop {
            let is_requested = rehearsal.next(if has_failed { FAILURE_INTERVAL } else { INTERVAL }).await;
            let (mut current, mut files) = rehearsal.attempt("QEMU", survey()).await;
            if current != fingerprint {
                sleep(CONFIRMATION_DELAY).await;
                (current, files) = rehearsal.attempt("QEMU", survey()).await;
            }
            let interval = if failure.is_some() { INTERVAL } else { QEMU_INTERVAL };
            if is_requested
                || current != fingerprint
                || tried_at.is_none_or(|time| time.elapsed() >= interval)
            {
                failure = rehearsal.attempt("QEMU", self.try_qemu()).await;
                tried_at = Some(Instant::now());
                fingerprint = current;
            }
            files.retain(|(path, _, is_usable)| !is_usable && expected.contains(path));
            let missing =
                files.iter().map(|(path, ..)| format!("{} is missing or cannot be used", path.display()));
            let causes: Vec<String> = failure.iter().cloned().chain(missing).collect();
            has_failed = !causes.is_empty();
            match has_failed {
                true => notice.warn(
                    format!("guests cannot be started as before: {}", causes.join("; ")),
                    "on that node, install its package again or undo the change; running guests are not affected",
                ),
                false => notice.ok(),
            }
            self.publish(|findings| {
                findings.has_qemu_failed = failure.is_some();
                findings.unmet = files.iter().map(|(_, need, _)| *need).collect();
            });
        }
    }

    /// Returns why QEMU has failed twice. One that hangs is tried again, because that is no failure.
    async fn try_qemu(&self) -> Option<String> {
        let mut has_failed = false;
        loop {
            match timeout(QEMU_TIMEOUT, self.services.hypervisor.try_qemu()).await {
                Ok(Some(_)) if !has_failed => has_failed = true,
                Ok(failure) => return failure,
                Err(_elapsed) => {}
            }
        }
    }

    async fn rehearse_files(&self, health: &Health) {
        let notice = health.notice("inodes");
        let mut rehearsal = health.rehearsal();
        let mut has_failed = false;
        loop {
            rehearsal.next(if has_failed { FAILURE_INTERVAL } else { INTERVAL }).await;
            let volumes = self.services.volumes.clone();
            let lacks_inodes =
                rehearsal.attempt("its drive", spawn_blocking(move || volumes.lacks_inodes())).await;
            let lacks_inodes = lacks_inodes.unwrap_or_default();
            let pool = self.services.volumes.pools().without_inodes();
            match pool.as_deref().or_else(|| lacks_inodes.then_some("default")) {
                Some(pool) => notice.warn(
                    format!("the file system of storage pool {pool} has no inodes left for new files"),
                    "delete files there that are not the cloud's; `du --inodes -x` finds them",
                ),
                None => notice.ok(),
            }
            let mut missing = self.find_missing_volumes(&rehearsal).await;
            if !missing.is_subset(&self.services.findings.borrow().missing_volumes) {
                sleep(CONFIRMATION_DELAY).await;
                missing = &missing & &self.find_missing_volumes(&rehearsal).await;
            }
            let open = self.find_open_volumes(&missing).await;
            has_failed = lacks_inodes || pool.is_some() || !missing.is_empty();
            self.publish(|findings| {
                findings.lacks_inodes = lacks_inodes;
                findings.pool_without_inodes = pool;
                findings.missing_volumes = missing;
                findings.open_volumes = open;
            });
        }
    }

    async fn find_missing_volumes(&self, rehearsal: &Rehearsal) -> BTreeSet<Uuid> {
        let plan = self.plan();
        let services = Arc::clone(&self.services);
        let find = move || {
            let ids = plan.volumes.keys().chain(plan.replicas.keys()).copied();
            let missing = ids.filter(|id| !plan.deletions.contains(id) && services.volumes.is_missing(*id));
            missing.take(MISSING_VOLUMES_MAX).collect()
        };
        rehearsal.attempt("its volumes", spawn_blocking(find)).await.unwrap_or_default()
    }

    async fn find_open_volumes(&self, missing: &BTreeSet<Uuid>) -> BTreeSet<Uuid> {
        let plan = self.plan();
        let instances: BTreeSet<Uuid> =
            missing.iter().filter_map(|id| plan.volumes.get(id)?.instance).collect();
        let processes: Vec<_> =
            instances.into_iter().filter_map(|id| Some(self.guest(id)?.process())).collect();
        let find = move || processes.iter().flat_map(|process| process.deleted_disks().into_keys()).collect();
        missing & &spawn_blocking(find).await.unwrap_or_default()
    }
}
