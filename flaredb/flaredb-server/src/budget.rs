//! Admission control when space is short: large namespaces stop growing before small ones, and deletions always pass.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use flaredb_engine::{NamespaceId, NamespaceInfo, Region};
use flaredb_node::{Disk, FreeSpace, Mib};
use flaredb_proto::v1::{flare_request::Command, write::Op};

use crate::status::Refusal;

/// Smaller namespaces grow until the disk is full.
const SMALL_BYTES: u64 = 1 << 20;
/// A namespace leaves so many times its size free for the others...
const HEADROOM_FACTOR: u64 = 4;
/// ...but no more than this.
const HEADROOM_BYTES_MAX: u64 = 512 << 20;
/// What a commit may add for each record that it deletes, such as a counter or a note for garbage collection.
const BOOKKEEPING_BYTES: usize = 2 << 10;
/// How much the update of an existing record may add to a namespace that was stopped.
const UPDATE_BYTES: usize = 256;

/// The space that namespaces may take on a node.
#[derive(Debug)]
pub(crate) struct Budget {
    disk: Arc<Disk>,
    room: Arc<FreeSpace>,
    pub(crate) namespace_bytes_max: u64,
    /// Free space of a quorum that does without this node. A leader that runs short hands over to it.
    peers_free_bytes: AtomicU64,
    /// The size at which each namespace was stopped. Deleted records give their space back only when later writes make RocksDB
    /// compact, so a namespace may grow back to that size.
    stopped_at: Mutex<HashMap<u32, u64>>,
}

impl Budget {
    pub(crate) fn new(disk: Arc<Disk>, room: Arc<FreeSpace>, namespace_bytes_max: u64) -> Self {
        Self {
            disk,
            room,
            namespace_bytes_max,
            peers_free_bytes: AtomicU64::new(0),
            stopped_at: Mutex::default(),
        }
    }

    /// Records the free bytes of the other voters that answered.
    pub(crate) fn observe_peers(&self, mut free_bytes: Vec<u64>, voters: usize) {
        free_bytes.sort_unstable_by(|one, other| other.cmp(one));
        self.peers_free_bytes.store(free_bytes.get(voters / 2).copied().unwrap_or(0), Ordering::Relaxed);
    }

    /// Admits a write. Returns whether it may use the disk's reserve.
    pub(crate) fn admit(
        &self,
        state: &Region,
        namespace: &NamespaceInfo,
        command: &Command,
    ) -> Result<bool, Refusal> {
        if self.room.admit(false).is_err() {
            return Ok(Effect::of(state, namespace.id, command).is_cleanup());
        }
        let Err(refusal) = self.check_growth(namespace) else { return Ok(false) };
        let effect = Effect::of(state, namespace.id, command);
        // A setting that was never stored, such as a bucket's first quota, may use half of the headroom.
        let is_new_setting = matches!(refusal, Refusal::NoSpace(_))
            && effect.changed == 1
            && effect.added_bytes <= UPDATE_BYTES
            && self.spare_bytes() >= headroom(namespace.bytes) / 2;
        let is_update = effect.added_bytes <= effect.removed_bytes || effect.is_small_update();
        if effect.is_cleanup() || is_update || is_new_setting { Ok(false) } else { Err(refusal) }
    }

    /// Whether old history of this namespace should give way.
    pub(crate) fn is_tight(&self, namespace: &NamespaceInfo) -> bool {
        self.room.admit(false).is_err()
            || self.spare_bytes() < headroom(namespace.bytes + namespace.history_bytes)
    }

    /// About the size at which the disk would stop this namespace.
    pub(crate) fn disk_capacity_bytes(&self, namespace: &NamespaceInfo) -> u64 {
        namespace.bytes.saturating_add(self.spare_bytes().saturating_sub(headroom(namespace.bytes)))
    }

    fn check_growth(&self, namespace: &NamespaceInfo) -> Result<(), Refusal> {
        let NamespaceInfo { name, bytes, .. } = namespace;
        if *bytes >= self.namespace_bytes_max {
            return Err(Refusal::Quota {
                namespace: name.clone(),
                quota: "bytes",
                limit: self.namespace_bytes_max,
            });
        }
        let headroom = headroom(*bytes);
        let spare = if headroom == 0 { 0 } else { self.spare_bytes() };
        if spare >= headroom {
            return Ok(());
        }
        let mut stopped_at = self.stopped_at.lock().unwrap_or_else(PoisonError::into_inner);
        let largest = stopped_at.entry(namespace.id.0).or_default();
        if *bytes < *largest && spare >= headroom / 2 {
            return Ok(());
        }
        *largest = (*largest).max(*bytes);
        Err(Refusal::NoSpace(format!(
            "namespace {name:?} holds {}, and the last {} are kept for the others: delete something, or enlarge the disk",
            Mib(*bytes),
            Mib(headroom)
        )))
    }

    /// Free bytes above the reserve. A node that keeps no reserve keeps no headroom either.
    fn spare_bytes(&self) -> u64 {
        let own = self
            .disk
            .look()
            .ok()
            .filter(|_| self.disk.low_bytes() > 0)
            .map_or(u64::MAX, |disk| disk.free_bytes);
        own.max(self.peers_free_bytes.load(Ordering::Relaxed)).saturating_sub(self.disk.low_bytes())
    }
}

/// Whether a write deletes records and adds little, so that it may use the disk's reserve.
pub(crate) fn is_deletion(state: &Region, command: &Command) -> bool {
    match command {
        Command::CasDelete(_) | Command::KvDelete(_) => true,
        Command::CasCommit(commit) => {
            let deletes = commit.writes.iter().any(|write| matches!(write.op, Some(Op::Delete(_))));
            deletes && Effect::of(state, NamespaceId(commit.namespace_id), command).is_cleanup()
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

/// What a write would do to the records that this replica has now.
#[derive(Debug, Default)]
struct Effect {
    added_bytes: usize,
    removed_bytes: usize,
    deleted: usize,
    created: usize,
    changed: usize,
}

impl Effect {
    fn of(state: &Region, namespace: NamespaceId, command: &Command) -> Self {
        let mut effect = Self::default();
        let mut add = |key: &[u8], after: Option<&[u8]>| {
            let before = state.get(namespace, key).ok().and_then(|(record, _)| Some(record?.value));
            let size = |value: Option<&[u8]>| value.map_or(0, |value| key.len() + value.len());
            effect.added_bytes += size(after);
            effect.removed_bytes += size(before.as_deref());
            effect.deleted += usize::from(before.is_some() && after.is_none());
            effect.created += usize::from(before.is_none() && after.is_some());
            effect.changed += usize::from(before.as_deref() != after);
        };
        match command {
            Command::CasPut(put) => add(&put.key, Some(&put.value)),
            Command::CasCommit(commit) => commit.writes.iter().for_each(|write| match &write.op {
                Some(Op::Put(value)) => add(&write.key, Some(value)),
                _ => add(&write.key, None),
            }),
            Command::CasDelete(_) | Command::KvDelete(_) => effect.deleted = 1,
            _ => (effect.added_bytes, effect.changed) = (usize::MAX, 1),
        }
        effect
    }

    /// Whether it only changes a setting, such as the quota that ends the growth, or marks resources for deletion.
    fn is_small_update(&self) -> bool {
        self.created == 0 && self.added_bytes <= self.removed_bytes + self.changed * UPDATE_BYTES
    }

    /// Whether it deletes, or only raises versions, which is how garbage collectors claim their notes.
    fn is_cleanup(&self) -> bool {
        let allowed_bytes = self.removed_bytes + self.deleted * BOOKKEEPING_BYTES;
        (self.deleted > 0 || self.changed == 0) && self.added_bytes <= allowed_bytes
    }
}
