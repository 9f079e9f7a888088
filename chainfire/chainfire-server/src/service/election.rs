//! The `Election` service: elects one leader at a time, tied to a lease, and lets clients observe it.

use std::{borrow::Cow, pin::Pin};

use chainfire_proto::{
    mvccpb::KeyValue,
    v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
        ProclaimResponse, ResignRequest, ResignResponse, election_server::Election,
    },
};
use chainfire_store::{
    internal::Caller,
    refusal::{self, Refusal},
};
use futures::{Stream, StreamExt as _, stream};
use tokio::sync::watch;
use tonic::{Code, Request, Response, Status};

use crate::{
    api::{Api, LeaderRequirement},
    locks::{QueueEntry, WaiterGuard},
    status,
};

/// The leader's key is missing in the request.
const NO_LEADER_KEY: Refusal = refusal("\"leader\" field must be provided");
/// The election has no candidates.
const NO_LEADER: Refusal = refusal("election: no leader");
/// The caller is not the current leader.
const NOT_LEADER: Refusal = refusal("election: not leader");

type LeaderStream = Pin<Box<dyn Stream<Item = Result<LeaderResponse, Status>> + Send>>;

/// etcd's election errors have no specific status codes, so clients match on the message.
const fn refusal(message: &'static str) -> Refusal {
    Refusal { code: Code::Unknown as i32, message: Cow::Borrowed(message) }
}

fn entry_from_leader_key(leader: Option<LeaderKey>) -> Result<QueueEntry, Status> {
    let leader = leader.ok_or_else(|| status::refused(NO_LEADER_KEY))?;
    Ok(QueueEntry { key: leader.key, revision: leader.rev, lease: leader.lease, is_new: false })
}

#[tonic::async_trait]
impl Election for Api {
    type ObserveStream = LeaderStream;

    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let caller = self.caller(&request)?;
        let _permit = self.acquire_waiter_permit()?;
        let CampaignRequest { name, lease, value } = request.into_inner();
        let entry = self.enqueue(caller.clone(), &name, lease, value).await?;
        let guard = WaiterGuard::new(self, &caller, &entry);
        self.wait_until_first(&caller, &name, &entry).await?;
        guard.disarm();
        let leader = LeaderKey { name, key: entry.key, rev: entry.revision, lease: entry.lease };
        Ok(Response::new(CampaignResponse { header: Some(self.header_now()), leader: Some(leader) }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let caller = self.caller(&request)?;
        let ProclaimRequest { leader, value } = request.into_inner();
        let revision = self.update_entry(caller, &entry_from_leader_key(leader)?, value).await?;
        let revision = revision.ok_or_else(|| status::refused(NOT_LEADER))?;
        Ok(Response::new(ProclaimResponse { header: Some(self.header(revision)) }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Result<Response<LeaderResponse>, Status> {
        let caller = self.caller(&request)?;
        self.read_index().await?;
        let kv = self.current_holder(&caller, &request.into_inner().name).await?;
        let kv = Some(kv.ok_or_else(|| status::refused(NO_LEADER))?);
        Ok(Response::new(LeaderResponse { header: Some(self.header_now()), kv }))
    }

    async fn observe(&self, request: Request<LeaderRequest>) -> Result<Response<LeaderStream>, Status> {
        let caller = self.caller(&request)?;
        let permit = self.acquire_waiter_permit()?;
        let leader = LeaderRequirement::new(self, &request);
        let mut changes = self.changes.subscribe();
        // Report the current leader first.
        changes.mark_changed();
        self.read_index().await?;
        let name = request.into_inner().name.to_vec();
        let api = self.clone();
        let observer = Observer { api, caller, name, changes, leader, last_revision: 0, _permit: permit };
        Ok(Response::new(stream::unfold(Some(observer), step).fuse().boxed()))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Result<Response<ResignResponse>, Status> {
        let caller = self.caller(&request)?;
        let revision = self.dequeue(caller, &entry_from_leader_key(request.into_inner().leader)?).await?;
        Ok(Response::new(ResignResponse { header: Some(self.header(revision)) }))
    }
}

/// The state of an `Observe` stream.
struct Observer {
    api: Api,
    caller: Caller,
    name: Vec<u8>,
    changes: watch::Receiver<()>,
    leader: LeaderRequirement,
    /// The mod revision of the last reported leader key.
    last_revision: i64,
    _permit: tokio::sync::OwnedSemaphorePermit,
}

/// Produces the next stream item. The stream ends after an error.
async fn step(observer: Option<Observer>) -> Option<(Result<LeaderResponse, Status>, Option<Observer>)> {
    let mut observer = observer?;
    match observer.next().await {
        Ok(kv) => {
            let header = Some(observer.api.header_now());
            Some((Ok(LeaderResponse { header, kv: Some(kv) }), Some(observer)))
        }
        Err(status) => Some((Err(status), None)),
    }
}

impl Observer {
    /// Waits for a new leader or a new proclamation. Intermediate changes may be skipped.
    async fn next(&mut self) -> Result<KeyValue, Status> {
        let stop = self.api.stop.clone();
        loop {
            tokio::select! {
                () = stop.cancelled() => return Err(status::refused(refusal::STOPPED)),
                error = self.leader.leader_lost() => return Err(error),
                error = self.api.quarantine.wait_for_stall() => return Err(status::quarantined(&error)),
                changed = self.changes.changed() => changed.map_err(|_end| status::refused(refusal::STOPPED))?,
            }
            if let Some(kv) = self.api.current_holder(&self.caller, &self.name).await?
                && kv.mod_revision != self.last_revision
            {
                self.last_revision = kv.mod_revision;
                return Ok(kv);
            }
        }
    }
}
