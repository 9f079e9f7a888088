//! The `Lease` service. Grants and revocations go through the log. Only the leader tracks deadlines, so
//! followers forward keep-alives and TTL queries to it.

use std::pin::Pin;

use chainfire_proto::{
    KeyRange, VOTERS_METADATA,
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
use flaredb_node::reads;
use futures::{Stream, StreamExt as _, stream};
use tonic::{Request, Response, Status, Streaming, metadata::AsciiMetadataValue, transport::Channel};

use crate::{
    api::{Api, LeaderRequirement, Origin, StreamCaller},
    status::{self, unexpected},
};

/// Maximum number of attempts to pick an unused random lease ID.
const ID_ATTEMPTS_MAX: usize = 5;
/// Page size for listing leases.
const PAGE: usize = 10_000;

type KeepAliveResponses = Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

/// Without this list, the client requests the members separately.
fn voter_urls(api: &Api) -> Option<AsciiMetadataValue> {
    let voters = api.members().ok()?.into_iter().filter(|member| !member.is_learner);
    let urls: Vec<_> = voters.flat_map(|member| member.client_ur_ls).collect();
    urls.join(" ").parse().ok()
}

#[tonic::async_trait]
impl Lease for Api {
    type LeaseKeepAliveStream = KeepAliveResponses;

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
        let caller = self.caller(&request)?;
        let revoke = request.into_inner();
        let revision = match self.propose(caller, Proposal::LeaseRevoke(revoke)).await? {
            Outcome::Done(revision) => revision,
            // The lease had more keys than one command deletes.
            Outcome::Freed(_) => {
                let result = self.delete_leftovers(revoke.id).await;
                // The lease is already revoked, so report a failure as an unknown outcome.
                result.map_err(|_failed| status::refused(refusal::TIMEOUT))?
            }
            _ => return Err(unexpected("a lease revocation")),
        };
        Ok(Response::new(LeaseRevokeResponse { header: Some(self.header(revision)) }))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<KeepAliveResponses>, Status> {
        let holder = self.stream_caller(&request)?;
        let leader = LeaderRequirement::new(self, &request);
        let voters = request.metadata().get(VOTERS_METADATA).and_then(|_| voter_urls(self));
        let session = KeepAliveSession { api: self.clone(), holder, leader, requests: request.into_inner() };
        let mut response = Response::new(stream::unfold(Some(session), step).fuse().boxed());
        if let Some(voters) = voters {
            response.metadata_mut().insert(VOTERS_METADATA, voters);
        }
        Ok(response)
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let caller = self.caller(&request)?;
        let request = request.into_inner();
        let ttl_request = LeaseTimeToLiveRequest { keys: false, ..request };
        let response = self.call_leader(move |leader| async move {
            match leader {
                Some(leader) => {
                    Ok(LeaseClient::new(leader).lease_time_to_live(ttl_request).await?.into_inner())
                }
                None => self.time_to_live(ttl_request.id).await,
            }
        });
        let mut response = response.await?;
        response.header = Some(self.header_now());
        if request.keys && response.ttl >= 0 {
            response.keys = self.attached_keys(&caller, request.id).await?;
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
    /// Grants a lease. Picks an unused random ID if the request has none.
    pub(crate) async fn grant(
        &self,
        caller: Caller,
        request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Status> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let id = if request.id == 0 { rand::random_range(1..i64::MAX) } else { request.id };
            let proposal = Proposal::LeaseGrant(LeaseGrantRequest { id, ..request });
            match self.propose(caller.clone(), proposal).await {
                Ok(Outcome::LeaseGrant(mut response)) => {
                    self.complete_header(&mut response.header);
                    return Ok(response);
                }
                Ok(_) => return Err(unexpected("a lease grant")),
                Err(error)
                    if request.id == 0
                        && attempts < ID_ATTEMPTS_MAX
                        && error.message() == refusal::LEASE_EXISTS.message => {}
                Err(status) => return Err(status),
            }
        }
    }

    /// Deletes a revoked lease's remaining keys without waiting for garbage collection. Returns the final
    /// revision.
    async fn delete_leftovers(&self, lease: i64) -> Result<i64, Status> {
        loop {
            let Outcome::Freed(freed) = self.propose(Caller::default(), Proposal::Free(Free {})).await?
            else {
                return Err(unexpected("a deletion of a revoked lease's keys"));
            };
            self.read_index().await?;
            if !reads::lookup(|| self.store.has_leftovers(lease)).await.map_err(status::unreadable)? {
                return Ok(freed.revision);
            }
        }
    }

    /// Returns a lease's remaining TTL, or -1 if it does not exist. Leader only.
    async fn time_to_live(&self, id: i64) -> Result<LeaseTimeToLiveResponse, Status> {
        self.read_index().await?;
        if !self.is_leader() {
            return Err(status::refused(refusal::NO_LEADER));
        }
        let mut response = LeaseTimeToLiveResponse { id, ttl: -1, ..LeaseTimeToLiveResponse::default() };
        let time_to_live = self.lease_expiry.time_to_live(self, id).await.map_err(status::unreadable)?;
        if let Some(time_to_live) = time_to_live.ok_or_else(|| status::refused(refusal::NO_LEADER))? {
            response.ttl = i64::try_from(time_to_live.remaining.as_secs()).unwrap_or(i64::MAX);
            response.granted_ttl = time_to_live.ttl_s;
        }
        Ok(response)
    }

    /// Renews a lease on the leader.
    async fn renew_lease(&self, holder: &StreamCaller, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
        self.authorize_renewal(holder, id).await?;
        let ttl = self.call_leader(move |leader| async move {
            match leader {
                Some(leader) => forward_keep_alive(leader, id).await,
                None => self.lease_expiry.keep_alive(self, id).await,
            }
        });
        let ttl = ttl.await?;
        Ok(LeaseKeepAliveResponse { header: Some(self.header_now()), id, ttl })
    }

    /// Renewing a lease extends the life of its keys, so it requires write permission on all of them. Uses
    /// this replica's list of keys.
    async fn authorize_renewal(&self, holder: &StreamCaller, id: i64) -> Result<(), Status> {
        let auth = self.auth()?;
        if self.origin == Origin::Peers || !auth.enabled() {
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

    /// Returns the keys attached to a lease. The caller must have read permission on all of them.
    async fn attached_keys(&self, caller: &Caller, id: i64) -> Result<Vec<bytes::Bytes>, Status> {
        if self.origin == Origin::Clients {
            self.read_index().await?;
        }
        let caller = caller.clone();
        let auth = self.auth()?;
        self.read(move |store| {
            let keys = store.lease_keys(id)?;
            keys.iter().try_for_each(|key| auth.may_read(&caller, &KeyRange::One(key.clone())))?;
            Ok(keys)
        })
        .await
    }
}

/// The state of a keep-alive stream.
struct KeepAliveSession {
    api: Api,
    holder: StreamCaller,
    leader: LeaderRequirement,
    requests: Streaming<LeaseKeepAliveRequest>,
}

/// Produces the next stream item. The stream ends after an error.
async fn step(
    session: Option<KeepAliveSession>,
) -> Option<(Result<LeaseKeepAliveResponse, Status>, Option<KeepAliveSession>)> {
    let mut session = session?;
    match session.next().await {
        Ok(Some(response)) => Some((Ok(response), Some(session))),
        Ok(None) => None,
        Err(status) => Some((Err(status), None)),
    }
}

impl KeepAliveSession {
    /// Returns the next response, or `None` once the client has closed its side.
    async fn next(&mut self) -> Result<Option<LeaseKeepAliveResponse>, Status> {
        let Self { api, holder, leader, requests } = self;
        let response = async {
            match requests.message().await? {
                Some(request) => api.renew_lease(holder, request.id).await.map(Some),
                None => Ok(None),
            }
        };
        tokio::select! {
            () = api.stop.cancelled() => Err(status::refused(refusal::STOPPED)),
            // Let the client fail over to a node that has a leader before the lease expires.
            error = leader.leader_lost() => Err(error),
            error = api.quarantine.wait_for_stall() => Err(status::quarantined(&error)),
            response = response => response,
        }
    }
}

async fn forward_keep_alive(leader: Channel, id: i64) -> Result<i64, Status> {
    let request = stream::iter([LeaseKeepAliveRequest { id }]);
    let mut responses = LeaseClient::new(leader).lease_keep_alive(request).await?.into_inner();
    let response = responses.message().await?;
    response.map(|response| response.ttl).ok_or_else(|| status::refused(refusal::NO_LEADER))
}
