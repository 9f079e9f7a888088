//! The peers' side of a repair: reports on this replica and, on the leader, consent and the state's files.
//!
//! One member at a time has the turn to repair. The turn only spreads the load and the restarts. Each step
//! that gives something up has a check of its own, so a new leader need not know whose turn it was.

use std::{
    fs, io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use flaredb_engine::Engine;
use flaredb_raft::{GroupStatus, MemberStatus};
use futures::{
    StreamExt as _,
    future::join_all,
    stream::{self, BoxStream, FuturesUnordered},
};
use photon_runtime::{Context, errors::chain};
use tokio::{sync::mpsc, task::spawn_blocking};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::{
    Part,
    files::remove_tree,
    is_read_error,
    peers::Peers,
    planted,
    transfer::{self, ScratchDir},
    verify::{self, Failure},
};
use crate::{
    host::{Host, Hosted},
    proto::v1::{
        FetchStateRequest, InspectReplicaRequest, InspectReplicaResponse, RepairStep, RequestConsentRequest,
        RequestConsentResponse, StateChunk,
        repairs_server::{Repairs, RepairsServer},
    },
    quarantine::Quarantine,
    space::FreeSpace,
};

/// How long a turn lasts after the member's last progress. It covers the member's restart.
pub(super) const TURN_TIMEOUT: Duration = Duration::from_secs(15);

/// The gRPC service with which peers repair their replicas. Guard it with [`crate::peers_only`].
pub type RepairsService = RepairsServer<RepairsHandler>;

/// Serves the repair requests for one region.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RepairsHandler(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    hosted: Arc<Hosted>,
    engine: Engine,
    raft: flaredb_raft::Node,
    free_space: Arc<FreeSpace>,
    quarantine: Arc<Quarantine>,
    peers: Peers,
    turn: Mutex<Option<Turn>>,
    /// Admits one verification at a time.
    verification: tokio::sync::Mutex<()>,
    transfers: AtomicU64,
    draining: CancellationToken,
}

#[derive(Clone, Copy, Debug)]
struct Turn {
    member: u64,
    renewed: Instant,
}

fn refusal(reason: impl Into<String>) -> Status {
    Status::failed_precondition(reason)
}

fn voters(status: &GroupStatus) -> impl Iterator<Item = &MemberStatus> {
    status.members.iter().filter(|member| member.voter)
}

impl RepairsHandler {
    /// Creates the gRPC service for a region of `host`.
    pub fn service(host: &Host, hosted: &Arc<Hosted>, context: &Context) -> RepairsService {
        RepairsServer::new(Self(Arc::new(Inner {
            hosted: Arc::clone(hosted),
            engine: host.engine.clone(),
            raft: host.raft.clone(),
            free_space: Arc::clone(&host.room),
            quarantine: Arc::clone(&host.quarantine),
            peers: Peers::new(&host.identity, hosted.id, context.tls.clone()),
            turn: Mutex::default(),
            verification: tokio::sync::Mutex::default(),
            transfers: AtomicU64::new(0),
            draining: context.shutdown.draining(),
        })))
    }
}

impl Inner {
    /// Runs a verification, which must not hold up a shutdown.
    async fn until_drain<T>(&self, work: impl Future<Output = T>) -> Result<T, Status> {
        self.draining
            .run_until_cancelled(work)
            .await
            .ok_or_else(|| Status::unavailable("it is shutting down"))
    }

    fn condition(&self) -> InspectReplicaResponse {
        let repair = self.quarantine.repair();
        let group = &self.hosted.group;
        InspectReplicaResponse {
            has_intact_state: !repair.is_damaged(Part::State) && !self.quarantine.is_divergent(),
            has_intact_log: !repair.is_damaged(Part::Log) && group.has_complete_log(),
            applied_index: self.hosted.state.applied().index,
            apply_delay_ms: self.quarantine.stall().delay_ms(),
            is_stalled: self.quarantine.stall().is_active(),
        }
    }

    /// Reads the whole replica, and quarantines it if a file is damaged or unreadable.
    async fn verified_condition(&self) -> InspectReplicaResponse {
        let _verification = self.verification.lock().await;
        if !self.condition().is_intact() {
            return self.condition();
        }
        let files = self.quarantine.repair().files();
        let state = verify::state(files.state(), Some(self.engine.clone()), self.hosted.id).await;
        self.report(Part::State, &state);
        let log = verify::log(files.raft_dir().log(), self.raft.clone()).await;
        self.report(Part::Log, &log);
        let mut condition = self.condition();
        // An inconclusive verification finds no damage, but is no proof either.
        condition.has_intact_state &= state.is_ok();
        condition.has_intact_log &= log.is_ok();
        condition
    }

    fn report<T>(&self, part: Part, result: &Result<T, Failure>) {
        match result {
            Ok(_) => {}
            Err(Failure::Inconclusive(cause)) => tracing::warn!(?part, cause, "cannot verify the replica"),
            Err(failure) => self.quarantine.repair().report(part, &failure.to_string()),
        }
    }

    async fn inspect(&self, member: &MemberStatus, verify: bool) -> InspectReplicaResponse {
        let MemberStatus { id, endpoint, .. } = member;
        let condition = match (*id == self.peers.node_id(), verify) {
            (true, false) => Ok(self.condition()),
            (true, true) => Ok(self.verified_condition().await),
            (false, false) => self.peers.inspect(*id, endpoint).await,
            (false, true) => async { self.peers.connect(*id, endpoint).await?.inspect(true).await }.await,
        };
        condition.unwrap_or_default()
    }

    /// Fails unless this node is a healthy leader, and `member` belongs to its region.
    fn check_leader(&self, member: u64) -> Result<GroupStatus, Status> {
        let status = self.hosted.group.status();
        if !self.hosted.group.leads() {
            return Err(refusal("it is no longer the leader"));
        }
        if self.quarantine.is_active() {
            return Err(refusal("it is quarantined too"));
        }
        if status.members.iter().all(|other| other.id != member) {
            return Err(refusal(format!("node {member} is not a member")));
        }
        Ok(status)
    }

    fn turn(&self) -> MutexGuard<'_, Option<Turn>> {
        self.turn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives `member` the turn or renews it. Fails with the member that has it.
    fn try_take_turn(&self, member: u64) -> Result<(), u64> {
        let mut turn = self.turn();
        if let Some(other) =
            turn.filter(|turn| turn.member != member && turn.renewed.elapsed() < TURN_TIMEOUT)
        {
            return Err(other.member);
        }
        *turn = Some(Turn { member, renewed: Instant::now() });
        Ok(())
    }

    /// Like [`Self::try_take_turn`], but first ends the turn of a member that has finished.
    async fn take_turn(&self, member: u64, status: &GroupStatus) -> Result<(), Status> {
        let Err(holder) = self.try_take_turn(member) else { return Ok(()) };
        if let Some(other) = status.members.iter().find(|other| other.id == holder)
            && self.inspect(other, false).await.is_intact()
        {
            self.end_turn(holder);
        }
        self.try_take_turn(member).map_err(|holder| refusal(format!("node {holder} is being repaired first")))
    }

    fn end_turn(&self, member: u64) {
        self.turn().take_if(|turn| turn.member == member);
    }

    /// The voters besides `member` must be able to commit an entry, or it could not rejoin.
    async fn check_other_logs(&self, member: u64, status: &GroupStatus) -> Result<(), Status> {
        let others: Vec<_> = voters(status).filter(|voter| voter.id != member).collect();
        // The second of two voters has every committed entry, which is enough to rejoin.
        let required = (voters(status).count() / 2 + 1).min(others.len());
        let conditions = join_all(others.iter().map(|voter| self.inspect(voter, false))).await;
        let intact = conditions.iter().filter(|condition| condition.has_intact_log).count();
        if intact < required {
            return Err(refusal(format!(
                "{required} other voters must be running with intact logs, not {intact}"
            )));
        }
        Ok(())
    }

    /// A majority of the voters must prove that it has everything that `member` could have applied.
    async fn check_other_states(&self, member: u64, status: &GroupStatus) -> Result<(), Status> {
        if planted::has(planted::DROP_WITHOUT_MAJORITY) {
            return Ok(());
        }
        let required = voters(status).count() / 2 + 1;
        let too_few = || refusal(format!("{required} other voters must be running with verified files"));
        let others: Vec<_> = voters(status).filter(|voter| voter.id != member).collect();
        let conditions = join_all(others.iter().map(|voter| self.inspect(voter, false))).await;
        if conditions.iter().filter(|condition| condition.is_intact()).count() < required {
            return Err(too_few());
        }
        let index = self.hosted.group.read_index().await.map_err(|error| refusal(error.to_string()))?;
        let verifications: FuturesUnordered<_> =
            others.iter().map(|voter| self.inspect(voter, true)).collect();
        let is_proof = |condition: &InspectReplicaResponse| {
            std::future::ready(condition.is_intact() && condition.applied_index >= index)
        };
        let proofs = verifications.filter(is_proof).take(required).count().await;
        if proofs < required { Err(too_few()) } else { Ok(()) }
    }

    /// Links a consistent copy of the database. Blocks.
    fn link_files(&self) -> io::Result<(ScratchDir, u64)> {
        let outgoing = self.quarantine.repair().files().outgoing();
        // This ends a stalled transfer, so that only one copy is ever kept.
        remove_tree(&outgoing)?;
        fs::create_dir(&outgoing)?;
        let number = self.transfers.fetch_add(1, Ordering::Relaxed);
        let copy = ScratchDir(outgoing.join(number.to_string()));
        self.free_space.flush(|| self.engine.link_files(&copy.0))?;
        let total_bytes = transfer::total_bytes(&copy.0)?;
        Ok((copy, total_bytes))
    }

    /// Sends the files while `member` keeps its turn. Blocks.
    fn send_files(&self, copy: &ScratchDir, member: u64, chunks: &mpsc::Sender<Result<StateChunk, Status>>) {
        let Err(error) = transfer::send(&copy.0, chunks, || self.try_take_turn(member).is_ok()) else {
            return;
        };
        let description = format!("the state's files cannot be read: {error}");
        if is_read_error(&description) {
            self.quarantine.repair().report(Part::State, &description);
        }
        // Without the error, the member still sees that the files are incomplete.
        drop(chunks.try_send(Err(Status::unavailable(description))));
    }
}

#[tonic::async_trait]
impl Repairs for RepairsHandler {
    async fn inspect_replica(
        &self,
        request: Request<InspectReplicaRequest>,
    ) -> Result<Response<InspectReplicaResponse>, Status> {
        let request = request.into_inner();
        self.0.peers.sender(request.route)?;
        let condition = if request.verify {
            self.0.until_drain(self.0.verified_condition()).await?
        } else {
            self.0.condition()
        };
        Ok(Response::new(condition))
    }

    async fn request_consent(
        &self,
        request: Request<RequestConsentRequest>,
    ) -> Result<Response<RequestConsentResponse>, Status> {
        let request = request.into_inner();
        let step = request.step();
        let member = self.0.peers.sender(request.route)?;
        let status = self.0.check_leader(member)?;
        match step {
            RepairStep::Unspecified => return Err(Status::invalid_argument("the step is unknown")),
            RepairStep::VerifyCopy => {}
            RepairStep::DropState => self.0.until_drain(self.0.check_other_states(member, &status)).await??,
            RepairStep::ReplaceLog => self.0.check_other_logs(member, &status).await?,
        }
        // The checks may have taken long.
        let status = self.0.check_leader(member)?;
        self.0.take_turn(member, &status).await?;
        Ok(Response::new(RequestConsentResponse {}))
    }

    type FetchStateStream = BoxStream<'static, Result<StateChunk, Status>>;

    async fn fetch_state(
        &self,
        request: Request<FetchStateRequest>,
    ) -> Result<Response<Self::FetchStateStream>, Status> {
        let FetchStateRequest { route, index_min, bytes_max } = request.into_inner();
        let member = self.0.peers.sender(route)?;
        let status = self.0.check_leader(member)?;
        if status.applied_index < index_min {
            return Err(refusal("it has yet to apply the log"));
        }
        self.0.take_turn(member, &status).await?;
        let inner = Arc::clone(&self.0);
        let linked = spawn_blocking(move || inner.link_files()).await.map_err(io::Error::other).flatten();
        let (copy, total_bytes) = linked.map_err(|error| {
            self.0.end_turn(member);
            refusal(format!("it cannot copy its state: {}", chain(&error)))
        })?;
        let (chunks, mut queued) = mpsc::channel(transfer::QUEUED_CHUNKS_MAX);
        if total_bytes <= bytes_max {
            tracing::info!(member, total_bytes, "sending the state's files to a damaged member");
            let inner = Arc::clone(&self.0);
            spawn_blocking(move || inner.send_files(&copy, member, &chunks));
        } else {
            self.0.end_turn(member);
        }
        let header = StateChunk { total_bytes, ..StateChunk::default() };
        let files = stream::poll_fn(move |context| queued.poll_recv(context));
        Ok(Response::new(stream::iter([Ok(header)]).chain(files).boxed()))
    }
}
