//! The `KV` service. Any node serves reads; writes are forwarded to the leader.

mod chunked_delete;
mod compactor;
mod garbage_collection;

use std::time::Duration;

use chainfire_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, ResponseOp, TxnRequest, TxnResponse, kv_server::Kv,
    request_op::Request as Op, response_op::Response as OpResponse,
};
use chainfire_store::{
    internal::{Caller, command::Request as Proposal, outcome::Outcome},
    is_read_only, refusal,
};
use flaredb_engine::cache_only;
use flaredb_node::reads;
use tokio::time::interval;
use tonic::{Request, Response, Status};

pub(crate) use self::garbage_collection::run_maintenance;
use crate::{
    api::Api,
    status::{self, unexpected},
};

/// Interval at which a physical compaction checks whether garbage collection has finished.
const GC_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[tonic::async_trait]
impl Kv for Api {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let caller = self.caller(&request)?;
        let request = request.into_inner();
        if !request.serializable {
            self.read_index().await?;
        }
        // A cached single-key read is faster inline than on the blocking pool.
        let cached = request.range_end.is_empty().then(|| cache_only(|| self.store.range(&caller, &request)));
        let mut response = match cached.flatten() {
            Some(result) => result.map_err(status::unreadable)?,
            None => self.read(move |store| store.range(&caller, &request)).await?,
        };
        self.complete_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let caller = self.caller(&request)?;
        let Outcome::Put(mut response) = self.propose(caller, Proposal::Put(request.into_inner())).await?
        else {
            return Err(unexpected("a put"));
        };
        self.complete_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let caller = self.caller(&request)?;
        let mut response = self.delete(caller, request.into_inner()).await?;
        self.complete_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let caller = self.caller(&request)?;
        let request = request.into_inner();
        let mut response = match is_read_only(&request) {
            true => self.read_txn(caller, request).await?,
            false => match self.propose(caller, Proposal::Txn(request)).await? {
                Outcome::Txn(response) => response,
                _ => return Err(unexpected("a transaction")),
            },
        };
        self.complete_header(&mut response.header);
        self.complete_nested_headers(&mut response.responses);
        Ok(Response::new(response))
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let caller = self.require_admin(&request)?;
        let CompactionRequest { revision, physical } = request.into_inner();
        // As in etcd, compacting a never-compacted store to revision 0 succeeds.
        if revision == 0 && self.store.compacted().map_err(status::unreadable)? == 0 {
            return Ok(Response::new(CompactionResponse { header: Some(self.header_now()) }));
        }
        let compaction = Proposal::Compaction(CompactionRequest { revision, physical });
        let Outcome::Done(revision) = self.propose(caller, compaction).await? else {
            return Err(unexpected("a compaction"));
        };
        if physical {
            self.wait_for_gc().await?;
        }
        Ok(Response::new(CompactionResponse { header: Some(self.header(revision)) }))
    }
}

impl Api {
    async fn read_txn(&self, caller: Caller, request: TxnRequest) -> Result<TxnResponse, Status> {
        self.check(&Proposal::Txn(request.clone()))?;
        // As in etcd, a transaction of only serializable ranges needs no read index.
        if !serializable(&request) {
            self.read_index().await?;
        }
        self.read(move |store| store.read_txn(&caller, &request)).await
    }

    /// Fills in the headers of a transaction's nested responses.
    fn complete_nested_headers(&self, responses: &mut [ResponseOp]) {
        for response in responses.iter_mut().filter_map(|response| response.response.as_mut()) {
            match response {
                OpResponse::ResponseRange(range) => self.complete_header(&mut range.header),
                OpResponse::ResponsePut(put) => self.complete_header(&mut put.header),
                OpResponse::ResponseDeleteRange(delete) => self.complete_header(&mut delete.header),
                OpResponse::ResponseTxn(txn) => {
                    self.complete_header(&mut txn.header);
                    self.complete_nested_headers(&mut txn.responses);
                }
            }
        }
    }

    /// Waits, without a timeout, until the leader has reclaimed the space of compacted history.
    async fn wait_for_gc(&self) -> Result<(), Status> {
        // Ensure that this replica has applied the compaction.
        self.read_index().await?;
        let mut poll = interval(GC_POLL_INTERVAL);
        while reads::lookup(|| self.store.has_to_free()).await.map_err(status::unreadable)? {
            let tick = self.stop.run_until_cancelled(poll.tick()).await;
            tick.ok_or_else(|| status::refused(refusal::STOPPED))?;
        }
        Ok(())
    }
}

/// Whether a read-only transaction consists only of serializable ranges.
fn serializable(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match &op.request {
        Some(Op::RequestRange(range)) => range.serializable,
        _ => false,
    })
}
