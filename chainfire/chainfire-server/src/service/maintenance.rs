//! The `Maintenance` service: status, alarms, hashes, snapshots and leader transfer.

mod alarms;

use std::{fs, io, path::Path, pin::Pin};

use chainfire_proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse, DowngradeRequest,
    DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest,
    MoveLeaderResponse, SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
    alarm_request::AlarmAction, downgrade_request::DowngradeAction, maintenance_server::Maintenance,
};
use chainfire_store::{
    backend::Scratch,
    internal::{command::Request as Proposal, outcome::Outcome},
    refusal::{self, Code, Refusal},
};
use flaredb_node::REMOVED;
use flaredb_raft::{ChangeError, GroupStatus};
use futures::{Stream, StreamExt as _};
use tonic::{Request, Response, Status};

use super::snapshot_stream;
use crate::{
    api::{Api, refusal},
    node::SNAPSHOTS_MAX,
    status,
};

/// The reported etcd version. Clients use it to detect features, and kubeadm requires at least 3.5.24.
pub(crate) const API_VERSION: &str = "3.5.29";

/// Prefix of the quarantine reason in a status response's errors.
pub(crate) const QUARANTINED: &str = "this node is quarantined: ";

const NOT_LEADER: Refusal = refusal(Code::FailedPrecondition, "etcdserver: not leader");
const BAD_TRANSFEREE: Refusal = refusal(Code::FailedPrecondition, "etcdserver: bad leader transferee");
const NO_SUCH_DOWNGRADE: Refusal =
    refusal(Code::InvalidArgument, "etcdserver: invalid downgrade target version");
const NO_DOWNGRADE: Refusal = refusal(Code::FailedPrecondition, "etcdserver: no inflight downgrade job");

type SnapshotChunks = Pin<Box<dyn Stream<Item = Result<SnapshotResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Maintenance for Api {
    type SnapshotStream = SnapshotChunks;

    async fn alarm(&self, request: Request<AlarmRequest>) -> Result<Response<AlarmResponse>, Status> {
        let caller = self.caller(&request)?;
        let request = request.into_inner();
        photon_runtime::audit::current().set_is_change(request.action() != AlarmAction::Get);
        let kind = request.alarm();
        let immediate_result = match request.action() {
            AlarmAction::Get => Some(self.all_alarms().await?),
            // Activating alarm type `None` does nothing.
            AlarmAction::Activate if kind == AlarmType::None => Some(Vec::new()),
            _ => None,
        };
        if let Some(mut alarms) = immediate_result {
            alarms.retain(|alarm| kind == AlarmType::None || alarm.alarm() == kind);
            return Ok(Response::new(AlarmResponse { header: Some(self.header_now()), alarms }));
        }
        let Outcome::Alarm(mut response) = self.propose(caller, Proposal::Alarm(request)).await? else {
            return Err(status::unexpected("an alarm"));
        };
        self.complete_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        // No caller check: monitoring needs no credentials, and a quarantined node must also respond.
        drop(request);
        let raft_status = self.hosted.group.status();
        let dir = self.disk.folder().join("state");
        let size = tokio::task::spawn_blocking(move || size_bytes(&dir)).await;
        let size = size.map_err(io::Error::other).flatten().map_err(|error| status::storage(&error))?;
        let in_use: u64 = self.hosted.state.namespaces().iter().map(|namespace| namespace.bytes).sum();
        let available_bytes =
            self.disk.usage().map_or(0, |disk| disk.free_bytes.saturating_sub(self.disk.low_bytes()));
        Ok(Response::new(StatusResponse {
            header: Some(self.header_now()),
            version: API_VERSION.to_owned(),
            db_size: signed(size),
            leader: raft_status.leader.unwrap_or_default(),
            raft_index: raft_status.committed_index,
            raft_term: raft_status.term,
            raft_applied_index: raft_status.applied_index,
            errors: self.problems(&raft_status),
            // `in_use` is uncompressed, so cap it at the file size.
            db_size_in_use: signed(in_use.min(size)),
            is_learner: is_learner(&raft_status),
            db_size_quota: signed(size.saturating_add(available_bytes)),
        }))
    }

    async fn defragment(
        &self,
        request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        self.require_admin(&request)?;
        // The database compacts its files automatically. A checkpoint additionally lets the log be truncated.
        let checkpoint = self.hosted.group.checkpoint().await;
        checkpoint.map_err(|error| status::no_read_index(&error))?;
        // etcd sends no header here, and clients rely on that.
        Ok(Response::new(DefragmentResponse { header: None }))
    }

    async fn hash(&self, request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        self.require_admin(&request)?;
        let hash = self.read(|store| Ok(store.region().state_hash()?)).await?;
        let hash = hash.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes));
        Ok(Response::new(HashResponse { header: Some(self.header_now()), hash }))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Result<Response<HashKvResponse>, Status> {
        self.require_admin(&request)?;
        let revision = request.get_ref().revision;
        let kv_hash = self.read(move |store| store.hash_kv(revision)).await?;
        Ok(Response::new(HashKvResponse {
            header: Some(self.header_now()),
            hash: kv_hash.hash,
            // etcd reports -1 if nothing has been compacted.
            compact_revision: if kv_hash.compacted == 0 { -1 } else { kv_hash.compacted },
            hash_revision: kv_hash.revision,
        }))
    }

    async fn snapshot(&self, request: Request<SnapshotRequest>) -> Result<Response<SnapshotChunks>, Status> {
        self.require_admin(&request)?;
        self.read_index().await?;
        let permit = self.snapshots.enter_owned();
        let permit = permit.map_err(|_busy| status::refused(refusal::TOO_MANY_REQUESTS))?;
        let scratch = self.scratch().map_err(|error| status::storage(&error))?;
        let view = self.read(|store| Ok(store.region().snapshot()?)).await?;
        let header = self.header_now();
        let chunks = snapshot_stream::chunks(view, scratch, permit).map(move |chunk| {
            let snapshot_stream::SnapshotChunk { blob, remaining_bytes } = chunk?;
            Ok(SnapshotResponse {
                header: Some(header),
                remaining_bytes,
                blob,
                version: API_VERSION.to_owned(),
            })
        });
        Ok(Response::new(chunks.boxed()))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        self.require_admin(&request)?;
        let target = request.get_ref().target_id;
        let result = self.hosted.group.transfer_leader(Some(target)).await;
        result.map_err(|error| {
            status::refused(match error {
                ChangeError::NotLeader { .. } => NOT_LEADER,
                // Like etcd, report a timeout if another member wins the election.
                ChangeError::Indeterminate | ChangeError::Refused { .. } => refusal::TIMEOUT,
                ChangeError::Stopped => refusal::STOPPED,
                _ => BAD_TRANSFEREE,
            })
        })?;
        Ok(Response::new(MoveLeaderResponse { header: Some(self.header_now()) }))
    }

    async fn downgrade(
        &self,
        request: Request<DowngradeRequest>,
    ) -> Result<Response<DowngradeResponse>, Status> {
        self.require_admin(&request)?;
        // No etcd version can read ChainFire's data directory.
        Err(status::refused(match request.get_ref().action() {
            DowngradeAction::Cancel => NO_DOWNGRADE,
            DowngradeAction::Validate | DowngradeAction::Enable => NO_SUCH_DOWNGRADE,
        }))
    }
}

impl Api {
    /// Scratch space for a snapshot's external sort, sized so that the node does not run low on disk.
    fn scratch(&self) -> io::Result<Scratch> {
        let reserved_bytes = self.disk.low_bytes().saturating_mul(2);
        let bytes_max =
            self.disk.usage()?.free_bytes.saturating_sub(reserved_bytes) / u64::from(SNAPSHOTS_MAX);
        Ok(Scratch { folder: self.disk.folder().to_owned(), bytes_max })
    }

    /// The error messages for this node's status response.
    fn problems(&self, raft_status: &GroupStatus) -> Vec<String> {
        let removed = self.hosted.group.was_removed().then(|| REMOVED.to_owned());
        let leaderless = raft_status.leader.is_none().then(|| refusal::NO_LEADER.message.into_owned());
        let quarantined = self.quarantine.reason().map(|reason| format!("{QUARANTINED}{reason}"));
        let alarms = self.known_alarms(raft_status).unwrap_or_default();
        let alarms = alarms
            .iter()
            .map(|alarm| format!("memberID:{} alarm:{} ", alarm.member_id, alarm.alarm().as_str_name()));
        removed.into_iter().chain(leaderless).chain(quarantined).chain(alarms).collect()
    }
}

/// Whether this node does not vote.
pub(crate) fn is_learner(raft_status: &GroupStatus) -> bool {
    raft_status.members.iter().any(|member| member.id == raft_status.node_id && !member.voter)
}

/// Total size of the files in a directory. Files deleted during the scan count as 0.
pub(crate) fn size_bytes(dir: &Path) -> io::Result<u64> {
    let files = fs::read_dir(dir)?.map(|file| match file?.metadata() {
        Ok(metadata) => Ok(metadata.len()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error),
    });
    files.sum()
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
