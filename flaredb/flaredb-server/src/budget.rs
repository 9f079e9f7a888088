//! Admission control when space is short: large namespaces stop growing before small ones, and deletions
//! always pass. Projects stop before any system namespace is affected, and never use the reserve.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use flaredb_engine::{NamespaceId, NamespaceInfo, Region};
use flaredb_node::{Disk, FreeSpace, Mib};
use flaredb_proto::v1::{flare_request::Command, write::Op};
use parking_lot::Mutex;

use crate::status::RequestError;

/// Namespaces below this size may grow until the disk is full.
const SMALL_BYTES: u64 = 1 << 20;
/// A namespace must leave this multiple of its size free for other namespaces.
const HEADROOM_FACTOR: u64 = 4;
/// Upper limit of the headroom that a namespace must leave free.
const HEADROOM_BYTES_MAX: u64 = 512 << 20;
/// Bytes that a commit may add per deleted record, such as for a counter or a garbage collection record.
const BOOKKEEPING_BYTES: usize = 2 << 10;
/// Bytes that an update of an existing record may add to a namespace whose growth is blocked.
const UPDATE_BYTES: usize = 256;
/// A commit that deletes a key with this suffix declares that its updates lead to deletions.
const FREES_SPACE_SUFFIX: &[u8] = b"/frees-space";
/// Projects leave this much free beyond twice the headroom of the largest system namespace.
const PROJECT_MARGIN_BYTES: u64 = 64 << 20;
/// With this much spare space, no namespace is near its headroom.
const AMPLE_BYTES: u64 = 4 * HEADROOM_BYTES_MAX;
/// How long writes rely on a finding of ample space, instead of each querying the file system.
const AMPLE_TTL: Duration = Duration::from_millis(100);

/// Limits the disk space that namespaces may use on a node.
#[derive(Debug)]
pub(crate) struct Budget {
    disk: Arc<Disk>,
    free_space: Arc<FreeSpace>,
    pub(crate) namespace_bytes_max: u64,
    /// Free space on the best quorum that excludes this node. A leader that runs low transfers leadership to
    /// that quorum.
    peers_free_bytes: AtomicU64,
    /// The headroom below which a system namespace would lose its history.
    system_headroom_bytes: AtomicU64,
    /// The size at which each namespace's growth was blocked. A namespace may grow back to that size, because
    /// deleted records free their space only when later writes trigger a RocksDB compaction.
    blocked_at_bytes: Mutex<HashMap<u32, u64>>,
    /// When the disk last had [`AMPLE_BYTES`] to spare.
    ample_at: Mutex<Option<Instant>>,
}

impl Budget {
    pub(crate) fn new(disk: Arc<Disk>, free_space: Arc<FreeSpace>, namespace_bytes_max: u64) -> Self {
        Self {
            disk,
            free_space,
            namespace_bytes_max,
            peers_free_bytes: AtomicU64::new(0),
            system_headroom_bytes: AtomicU64::new(HEADROOM_BYTES_MAX),
            blocked_at_bytes: Mutex::default(),
            ample_at: Mutex::default(),
        }
    }

    /// Records the free space reported by the other voters that responded.
    pub(crate) fn observe_peers(&self, mut free_bytes: Vec<u64>, voters: usize) {
        free_bytes.sort_unstable_by(|a, b| b.cmp(a));
        self.peers_free_bytes.store(free_bytes.get(voters / 2).copied().unwrap_or(0), Ordering::Relaxed);
    }

    /// Records the sizes of the system namespaces.
    pub(crate) fn observe_system(&self, namespaces: &[NamespaceInfo]) {
        let largest = namespaces.iter().map(|namespace| namespace.bytes + namespace.history_bytes).max();
        self.system_headroom_bytes.store(headroom(largest.unwrap_or(0)), Ordering::Relaxed);
    }

    /// Whether projects have used all the disk space that they may.
    pub(crate) fn is_full_for_projects(&self) -> bool {
        self.spare_bytes() < 2 * self.system_headroom_bytes.load(Ordering::Relaxed) + PROJECT_MARGIN_BYTES
    }

    /// Admits a write. Returns whether it may use the disk's reserve.
    pub(crate) fn admit(
        &self,
        state: &Region,
        namespace: &NamespaceInfo,
        command: &Command,
    ) -> Result<bool, RequestError> {
        if namespace.project().is_some() {
            return self.admit_project(state, namespace, command).map(|()| false);
        }
        if self.free_space.admit(false).is_err() {
            return Ok(Effect::estimate(state, namespace.id, command).frees_space());
        }
        let Err(error) = self.check_growth(namespace) else { return Ok(false) };
        let effect = Effect::estimate(state, namespace.id, command);
        // A setting that was never stored, such as a bucket's first quota, may use half of the headroom.
        let is_new_setting = matches!(error, RequestError::NoSpace(_))
            && effect.changed == 1
            && effect.added_bytes <= UPDATE_BYTES
            && self.spare_bytes() >= headroom(namespace.bytes) / 2;
        let is_update = effect.added_bytes <= effect.removed_bytes || effect.is_small_update();
        if effect.is_cleanup() || is_update || is_new_setting { Ok(false) } else { Err(error) }
    }

    /// Whether [`Budget::admit`] would admit any write to this namespace, without the reserve.
    pub(crate) fn admits_any_write(&self, namespace: &NamespaceInfo) -> bool {
        namespace.project().is_none()
            && self.free_space.admit(false).is_ok()
            && self.check_growth(namespace).is_ok()
    }

    /// Whether space is so low that this namespace's old history should be discarded.
    pub(crate) fn is_low_on_space(&self, namespace: &NamespaceInfo) -> bool {
        self.free_space.admit(false).is_err()
            || (namespace.project().is_some() && self.is_full_for_projects())
            || self.spare_bytes() < headroom(namespace.bytes + namespace.history_bytes)
    }

    /// The approximate size at which low disk space would block this namespace's growth.
    pub(crate) fn disk_capacity_bytes(&self, namespace: &NamespaceInfo) -> u64 {
        namespace.bytes.saturating_add(self.spare_bytes().saturating_sub(headroom(namespace.bytes)))
    }

    /// The allowances for the services' bookkeeping do not apply, because a project could repeat them at will.
    fn admit_project(
        &self,
        state: &Region,
        namespace: &NamespaceInfo,
        command: &Command,
    ) -> Result<(), RequestError> {
        if !self.is_full_for_projects() {
            return Ok(());
        }
        let effect = Effect::estimate(state, namespace.id, command);
        if effect.deleted > 0 && effect.added_bytes == 0 {
            return Ok(());
        }
        let reason = "the remaining space is kept for the cloud's services, so projects can only delete";
        Err(RequestError::NoSpace(reason.to_owned()))
    }

    fn check_growth(&self, namespace: &NamespaceInfo) -> Result<(), RequestError> {
        let NamespaceInfo { name, bytes, .. } = namespace;
        if *bytes >= self.namespace_bytes_max {
            return Err(RequestError::Quota {
                namespace: name.clone(),
                quota: "bytes",
                limit: self.namespace_bytes_max,
            });
        }
        let headroom = headroom(*bytes);
        if headroom == 0 || self.ample_at.lock().is_some_and(|time| time.elapsed() < AMPLE_TTL) {
            return Ok(());
        }
        let spare = self.spare_bytes();
        if spare >= AMPLE_BYTES {
            *self.ample_at.lock() = Some(Instant::now());
        }
        if spare >= headroom {
            return Ok(());
        }
        let mut blocked_at_bytes = self.blocked_at_bytes.lock();
        let largest = blocked_at_bytes.entry(namespace.id.0).or_default();
        if *bytes < *largest && spare >= headroom / 2 {
            return Ok(());
        }
        *largest = (*largest).max(*bytes);
        Err(RequestError::NoSpace(format!(
            "namespace {name:?} holds {}, and the last {} are kept for the others: delete something, or enlarge the disk",
            Mib(*bytes),
            Mib(headroom)
        )))
    }

    /// Free bytes above the reserve. A node that keeps no reserve keeps no headroom either.
    fn spare_bytes(&self) -> u64 {
        let local_free_bytes = self
            .disk
            .usage()
            .ok()
            .filter(|_| self.disk.low_bytes() > 0)
            .map_or(u64::MAX, |disk| disk.free_bytes);
        local_free_bytes
            .max(self.peers_free_bytes.load(Ordering::Relaxed))
            .saturating_sub(self.disk.low_bytes())
    }
}

/// Whether a write deletes records, or declares that it leads to that, and adds little. It may then use the
/// disk's reserve.
pub(crate) fn is_deletion(state: &Region, command: &Command) -> bool {
    match command {
        Command::CasDelete(_) | Command::KvDelete(_) => true,
        Command::CasCommit(commit) => {
            let has_delete = commit.writes.iter().any(|write| matches!(write.op, Some(Op::Delete(_))));
            has_delete && Effect::estimate(state, NamespaceId(commit.namespace_id), command).frees_space()
        }
        _ => false,
    }
}

fn headroom(namespace_bytes: u64) -> u64 {
    match namespace_bytes {
        ..SMALL_BYTES => 0,
        bytes => bytes.saturating_mul(HEADROOM_FACTOR).min(HEADROOM_BYTES_MAX),
    }
}

/// The estimated effect of a write on this replica's current records.
#[derive(Debug, Default)]
struct Effect {
    added_bytes: usize,
    removed_bytes: usize,
    deleted: usize,
    created: usize,
    changed: usize,
    /// Whether the write deletes a key that ends with [`FREES_SPACE_SUFFIX`].
    leads_to_deletions: bool,
}

impl Effect {
    fn estimate(state: &Region, namespace: NamespaceId, command: &Command) -> Self {
        let mut effect = Self::default();
        let mut add = |key: &[u8], new_value: Option<&[u8]>| {
            let old_value = state.get(namespace, key).ok().and_then(|(record, _)| Some(record?.value));
            let size = |value: Option<&[u8]>| value.map_or(0, |value| key.len() + value.len());
            effect.added_bytes += size(new_value);
            effect.removed_bytes += size(old_value.as_deref());
            effect.deleted += usize::from(old_value.is_some() && new_value.is_none());
            effect.created += usize::from(old_value.is_none() && new_value.is_some());
            effect.changed += usize::from(old_value.as_deref() != new_value);
            effect.leads_to_deletions |= new_value.is_none() && key.ends_with(FREES_SPACE_SUFFIX);
        };
        match command {
            Command::CasPut(put) => add(&put.key, Some(&put.value)),
            Command::CasCommit(commit) => commit.writes.iter().for_each(|write| match &write.op {
                Some(Op::Put(value)) => add(&write.key, Some(value)),
                _ => add(&write.key, None),
            }),
            Command::CasDelete(_) | Command::KvDelete(_) => effect.deleted = 1,
            _ => {
                effect.added_bytes = usize::MAX;
                effect.changed = 1;
            }
        }
        effect
    }

    /// Whether the write may use the disk's reserve.
    fn frees_space(&self) -> bool {
        self.is_cleanup() || (self.leads_to_deletions && self.is_small_update())
    }

    /// Whether the write only updates existing records and adds little, as when setting a quota or marking
    /// resources for deletion.
    fn is_small_update(&self) -> bool {
        self.created == 0 && self.added_bytes <= self.removed_bytes + self.changed * UPDATE_BYTES
    }

    /// Whether the write deletes records and adds little, or only bumps versions, which is how garbage
    /// collectors claim work.
    fn is_cleanup(&self) -> bool {
        let allowed_bytes = self.removed_bytes + self.deleted * BOOKKEEPING_BYTES;
        (self.deleted > 0 || self.changed == 0) && self.added_bytes <= allowed_bytes
    }
}
