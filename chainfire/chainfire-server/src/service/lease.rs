//! `Lease`: grants and ends go through the log; what is left of a lease, and that it is kept alive, is the leader's to
//! say, so a node that follows asks it.

use std::pin::Pin;

use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
        LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
        LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, lease_client::LeaseClient, lease_server::Lease,
    },
};
use chainfire_store::{
    internal::{Caller, Free, command::Request as Proposal, outcome::Outcome},
    refusal,
};
use futures::{Stream, StreamExt as _, stream};
use tonic::{Request, Response, Status, Streaming, transport::Channel};

use crate::{
    api::{Api, From, NeededLeader, Opener},
    status::{self, unexpected},
};

/// How often a number is drawn that nobody has.
const DRAWS_MAX: usize = 5;
/// Leases that are listed at once.
const PAGE: usize = 10_000;

type Answers = Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Lease for Api {
    type LeaseKeepAliveStream = Answers;

    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let caller = self.caller(&request)?;
        Ok(Response::new(self.grant(caller, request.into_inner()).await?))
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let (caller, revoke) = (self.caller(&request)?, request.into_inner());
        let revision = match self.propose(caller, Proposal::LeaseRevoke(revoke)).await? {
            Outcome::Done(revision) => revision,
            // It had more keys than one command deletes.
            Outcome::Freed(_) => {
                let all = self.delete_leftovers(revoke.id).await;
                // The lease has ended, whatever becomes of them.
                all.map_err(|_failed| status::refused(refusal::TIMEOUT))?
            }
            _ => return Err(unexpected("the end of a lease")),
        };
        Ok(Response::new(LeaseRevokeResponse { header: Some(self.header(revision)) }))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Answers>, Status> {
        let (holder, leader) = (self.opener(&request)?, NeededLeader::new(self, &request));
        let alive = KeptAlive { api: self.clone(), holder, leader, requests: request.into_inner() };
        Ok(Response::new(stream::unfold(Some(alive), step).fuse().boxed()))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let caller = self.caller(&request)?;
        let request = request.into_inner();
        let asked = LeaseTimeToLiveRequest { keys: false, ..request };
        let response = self.by_leader(move |leader| async move {
            match leader {
                Some(leader) => Ok(LeaseClient::new(leader).lease_time_to_live(asked).await?.into_inner()),
                None => self.time_to_live(asked.id).await,
            }
        });
        let mut response = response.await?;
        response.header = Some(self.header_now());
        if request.keys && response.ttl >= 0 {
            response.keys = self.keys_of(&caller, request.id).await?;
        }
        Ok(Response::new(response))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        self.caller(&request)?;
        self.read_index().await?;
        let mut leases: Vec<LeaseStatus> = Vec::new();
        loop {
            let after = leases.last().map(|lease| lease.id);
            let page = self.read(move |store| store.leases(after, PAGE)).await?;
            leases.extend(page.iter().map(|lease| LeaseStatus { id: lease.id }));
            if page.len() < PAGE {
                return Ok(Response::new(LeaseLeasesResponse { header: Some(self.header_now()), leases }));
            }
        }
    }
}

impl Api {
    /// Grants a lease, with a number that nobody has unless one is asked for.
    pub(crate) async fn grant(
        &self,
        caller: Caller,
        request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Status> {
        let mut draws = 0;
        loop {
            draws += 1;
            let id = if request.id == 0 { rand::random_range(1..i64::MAX) } else { request.id };
            let proposal = Proposal::LeaseGrant(LeaseGrantRequest { id, ..request });
            match self.propose(caller.clone(), proposal).await {
                Ok(Outcome::LeaseGrant(mut response)) => {
                    self.complete(&mut response.header);
                    return Ok(response);
                }
                Ok(_) => return Err(unexpected("the grant of a lease")),
                Err(refused)
                    if request.id == 0
                        && draws < DRAWS_MAX
                        && refused.message() == refusal::LEASE_EXISTS.message => {}
                Err(status) => return Err(status),
            }
        }
    }

    /// Deletes the keys that a lease has left over, as the leader would a moment later; the revision at which they are gone.
    async fn delete_leftovers(&self, lease: i64) -> Result<i64, Status> {
        loop {
            let Outcome::Freed(freed) = self.propose(Caller::default(), Proposal::Free(Free {})).await?
            else {
                return Err(unexpected("a deletion of what leases have left over"));
            };
            self.read_index().await?;
            if !self.store.has_leftovers(lease).map_err(status::unreadable)? {
                return Ok(freed.revision);
            }
        }
    }

    /// What is left of a lease, at the node that leads; -1: there is no such lease.
    async fn time_to_live(&self, id: i64) -> Result<LeaseTimeToLiveResponse, Status> {
        self.read_index().await?;
        if !self.leads() {
            return Err(status::refused(refusal::NO_LEADER));
        }
        let mut response = LeaseTimeToLiveResponse { id, ttl: -1, ..LeaseTimeToLiveResponse::default() };
        let left = self.lease_expiry.left(self, id).map_err(status::unreadable)?;
        if let Some(left) = left.ok_or_else(|| status::refused(refusal::NO_LEADER))? {
            response.ttl = i64::try_from(left.left.as_secs()).unwrap_or(i64::MAX);
            response.granted_ttl = left.ttl_s;
        }
        Ok(response)
    }

    /// Gives a lease its whole time again.
    async fn keep(&self, holder: &Opener, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
        self.may_keep(holder, id).await?;
        let ttl = self.by_leader(move |leader| async move {
            match leader {
                Some(leader) => ask(leader, id).await,
                None => self.lease_expiry.keep_alive(self, id).await,
            }
        });
        let ttl = ttl.await?;
        Ok(LeaseKeepAliveResponse { header: Some(self.header_now()), id, ttl })
    }

    /// Who keeps a lease alive must be allowed to write its keys, as far as this node knows them: they live as long.
    async fn may_keep(&self, holder: &Opener, id: i64) -> Result<(), Status> {
        let auth = self.auth()?;
        if self.from == From::Peers || !auth.enabled() {
            return Ok(());
        }
        let caller = holder.caller(&auth).map_err(status::refused)?;
        if auth.may_administer(&caller).is_ok() {
            return Ok(());
        }
        self.read(move |store| {
            let keys = store.lease_keys(id)?;
            Ok(keys.into_iter().try_for_each(|key| auth.may_write(&caller, &KeyRange::One(key)))?)
        })
        .await
    }

    /// The keys that go with a lease, which the caller must be allowed to read.
    async fn keys_of(&self, caller: &Caller, id: i64) -> Result<Vec<bytes::Bytes>, Status> {
        if self.from == From::Clients {
            self.read_index().await?;
        }
        let (caller, auth) = (caller.clone(), self.auth()?);
        self.read(move |store| {
            let keys = store.lease_keys(id)?;
            keys.iter().try_for_each(|key| auth.may_read(&caller, &KeyRange::One(key.clone())))?;
            Ok(keys)
        })
        .await
    }
}

/// A stream on which leases are kept alive.
struct KeptAlive {
    api: Api,
    holder: Opener,
    leader: NeededLeader,
    requests: Streaming<LeaseKeepAliveRequest>,
}

/// A failure is the stream's last item.
async fn step(
    alive: Option<KeptAlive>,
) -> Option<(Result<LeaseKeepAliveResponse, Status>, Option<KeptAlive>)> {
    let mut alive = alive?;
    match alive.next().await {
        Ok(Some(response)) => Some((Ok(response), Some(alive))),
        Ok(None) => None,
        Err(status) => Some((Err(status), None)),
    }
}

impl KeptAlive {
    /// The next answer; `None`: the client has no more to ask.
    async fn next(&mut self) -> Result<Option<LeaseKeepAliveResponse>, Status> {
        let Self { api, holder, leader, requests } = self;
        let answer = async {
            match requests.message().await? {
                Some(request) => api.keep(holder, request.id).await.map(Some),
                None => Ok(None),
            }
        };
        tokio::select! {
            () = api.stop.cancelled() => Err(status::refused(refusal::STOPPED)),
            // The client goes on at a node that knows a leader, while the lease lives.
            lost = leader.lost() => Err(lost),
            answer = answer => answer,
        }
    }
}

async fn ask(leader: Channel, id: i64) -> Result<i64, Status> {
    let request = stream::iter([LeaseKeepAliveRequest { id }]);
    let answer = LeaseClient::new(leader).lease_keep_alive(request).await?.into_inner().message().await?;
    answer.map(|answer| answer.ttl).ok_or_else(|| status::refused(refusal::NO_LEADER))
}
