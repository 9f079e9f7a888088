//! `Maintenance`: how a node is, what tells replicas apart, a copy of everything, and who leads.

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

/// The version of etcd whose API this is; clients look at it before they use what came later, and kubeadm takes none that is
/// older than 3.5.24.
pub(crate) const API_VERSION: &str = "3.5.29";

/// Before the reason why a node is quarantined, among what is wrong with it.
pub(crate) const QUARANTINED: &str = "this node is quarantined: ";

const NOT_LEADER: Refusal = refusal(Code::FailedPrecondition, "etcdserver: not leader");
const BAD_TRANSFEREE: Refusal = refusal(Code::FailedPrecondition, "etcdserver: bad leader transferee");
const NO_SUCH_DOWNGRADE: Refusal =
    refusal(Code::InvalidArgument, "etcdserver: invalid downgrade target version");
const NO_DOWNGRADE: Refusal = refusal(Code::FailedPrecondition, "etcdserver: no inflight downgrade job");

type Pieces = Pin<Box<dyn Stream<Item = Result<SnapshotResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Maintenance for Api {
    type SnapshotStream = Pieces;

    async fn alarm(&self, request: Request<AlarmRequest>) -> Result<Response<AlarmResponse>, Status> {
        let caller = self.caller(&request)?;
        let request = request.into_inner();
        let kind = request.alarm();
        let told = match request.action() {
            AlarmAction::Get => Some(self.all_alarms().await?),
            // An alarm of no kind is none.
            AlarmAction::Activate if kind == AlarmType::None => Some(Vec::new()),
            _ => None,
        };
        if let Some(mut alarms) = told {
            alarms.retain(|alarm| kind == AlarmType::None || alarm.alarm() == kind);
            return Ok(Response::new(AlarmResponse { header: Some(self.header_now()), alarms }));
        }
        let Outcome::Alarm(mut response) = self.propose(caller, Proposal::Alarm(request)).await? else {
            return Err(status::unexpected("an alarm"));
        };
        self.complete(&mut response.header);
        Ok(Response::new(response))
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        // Whoever looks after the nodes may ask, and one that is under quarantine answers as well.
        drop(request);
        let known = self.hosted.group.status();
        let folder = self.disk.folder().join("state");
        let size = tokio::task::spawn_blocking(move || size_bytes(&folder)).await;
        let size = size.map_err(io::Error::other).flatten().map_err(|error| status::storage(&error))?;
        let in_use: u64 = self.hosted.state.namespaces().iter().map(|namespace| namespace.bytes).sum();
        let room = self.disk.look().map_or(0, |disk| disk.free_bytes.saturating_sub(self.disk.low_bytes()));
        Ok(Response::new(StatusResponse {
            header: Some(self.header_now()),
            version: API_VERSION.to_owned(),
            db_size: signed(size),
            leader: known.leader.unwrap_or_default(),
            raft_index: known.committed_index,
            raft_term: known.term,
            raft_applied_index: known.applied_index,
            errors: self.problems(&known),
            // What is in use is counted before it is compressed.
            db_size_in_use: signed(in_use.min(size)),
            is_learner: is_learner(&known),
            db_size_quota: signed(size.saturating_add(room)),
        }))
    }

    async fn defragment(
        &self,
        request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        self.administrator(&request)?;
        // The database merges its files by itself. What a flush adds is that the log before it can go.
        let checkpoint = self.hosted.group.checkpoint().await;
        checkpoint.map_err(|error| status::no_read_index(&error))?;
        // etcd's answer has none, and clients hold it to that.
        Ok(Response::new(DefragmentResponse { header: None }))
    }

    async fn hash(&self, request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        self.administrator(&request)?;
        let hash = self.read(|store| Ok(store.region().state_hash()?)).await?;
        let hash = hash.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes));
        Ok(Response::new(HashResponse { header: Some(self.header_now()), hash }))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Result<Response<HashKvResponse>, Status> {
        self.administrator(&request)?;
        let revision = request.get_ref().revision;
        let found = self.read(move |store| store.hash_kv(revision)).await?;
        Ok(Response::new(HashKvResponse {
            header: Some(self.header_now()),
            hash: found.hash,
            // etcd says so of a store of which nothing is compacted.
            compact_revision: if found.compacted == 0 { -1 } else { found.compacted },
            hash_revision: found.revision,
        }))
    }

    async fn snapshot(&self, request: Request<SnapshotRequest>) -> Result<Response<Pieces>, Status> {
        self.administrator(&request)?;
        self.read_index().await?;
        let place = self.snapshots.enter_owned();
        let place = place.map_err(|_busy| status::refused(refusal::TOO_MANY_REQUESTS))?;
        let scratch = self.scratch().map_err(|error| status::storage(&error))?;
        let view = self.store.region().snapshot().map_err(|error| status::unreadable(error.into()))?;
        let header = self.header_now();
        let pieces = snapshot_stream::pieces(view, scratch, place).map(move |piece| {
            let snapshot_stream::SnapshotChunk { blob, remaining_bytes } = piece?;
            Ok(SnapshotResponse {
                header: Some(header),
                remaining_bytes,
                blob,
                version: API_VERSION.to_owned(),
            })
        });
        Ok(Response::new(pieces.boxed()))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        self.administrator(&request)?;
        let target = request.get_ref().target_id;
        let moved = self.hosted.group.transfer_leader(Some(target)).await;
        moved.map_err(|error| {
            status::refused(match error {
                ChangeError::NotLeader { .. } => NOT_LEADER,
                ChangeError::Indeterminate => refusal::TIMEOUT,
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
        self.administrator(&request)?;
        // The data of this version is for no etcd.
        Err(status::refused(match request.get_ref().action() {
            DowngradeAction::Cancel => NO_DOWNGRADE,
            DowngradeAction::Validate | DowngradeAction::Enable => NO_SUCH_DOWNGRADE,
        }))
    }
}

impl Api {
    /// Where a snapshot may sort what does not fit into memory, without making the node short of space.
    fn scratch(&self) -> io::Result<Scratch> {
        let kept = self.disk.low_bytes().saturating_mul(2);
        let bytes_max = self.disk.look()?.free_bytes.saturating_sub(kept) / u64::from(SNAPSHOTS_MAX);
        Ok(Scratch { folder: self.disk.folder().to_owned(), bytes_max })
    }

    /// What is wrong with this node, in words.
    fn problems(&self, known: &GroupStatus) -> Vec<String> {
        let removed = self.hosted.group.was_removed().then(|| REMOVED.to_owned());
        let leaderless = known.leader.is_none().then(|| refusal::NO_LEADER.message.into_owned());
        let quarantined = self.quarantine.reason().map(|reason| format!("{QUARANTINED}{reason}"));
        let alarms = self.known_alarms(known).unwrap_or_default();
        let alarms = alarms
            .iter()
            .map(|alarm| format!("memberID:{} alarm:{} ", alarm.member_id, alarm.alarm().as_str_name()));
        removed.into_iter().chain(leaderless).chain(quarantined).chain(alarms).collect()
    }
}

/// Whether this node does not vote.
pub(crate) fn is_learner(known: &GroupStatus) -> bool {
    known.members.iter().any(|member| member.id == known.node_id && !member.voter)
}

/// Bytes of the files in a folder. One that goes while it is looked at has none.
pub(crate) fn size_bytes(folder: &Path) -> io::Result<u64> {
    let files = fs::read_dir(folder)?.map(|file| match file?.metadata() {
        Ok(found) => Ok(found.len()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error),
    });
    files.sum()
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
