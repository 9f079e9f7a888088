//! `KV`: reads at any node, and writes that go to the leader by themselves.

mod compactor;
mod garbage_collection;
mod parts;

use std::time::Duration;

use chainfire_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, ResponseOp, TxnRequest, TxnResponse, kv_server::Kv,
    request_op::Request as Op, response_op::Response as Answer,
};
use chainfire_store::{
    internal::{Caller, command::Request as Proposal, outcome::Outcome},
    is_read_only, refusal,
};
use tokio::time::interval;
use tonic::{Request, Response, Status};

pub(crate) use self::garbage_collection::keep;
use crate::{
    api::Api,
    status::{self, unexpected},
};

/// How often it is looked whether what the leader does bit by bit is done.
const LOOK_EVERY: Duration = Duration::from_millis(50);

#[tonic::async_trait]
impl Kv for Api {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let caller = self.caller(&request)?;
        let request = request.into_inner();
        if !request.serializable {
            self.read_index().await?;
        }
        let mut response = match request.range_end.is_empty() {
            // One record is read sooner than another thread would have begun to.
            true => self.store.range(&caller, &request).map_err(status::unreadable)?,
            false => self.read(move |store| store.range(&caller, &request)).await?,
        };
        self.complete(&mut response.header);
        Ok(Response::new(response))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let caller = self.caller(&request)?;
        let Outcome::Put(mut response) = self.propose(caller, Proposal::Put(request.into_inner())).await?
        else {
            return Err(unexpected("a put"));
        };
        self.complete(&mut response.header);
        Ok(Response::new(response))
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let caller = self.caller(&request)?;
        let mut response = self.delete(caller, request.into_inner()).await?;
        self.complete(&mut response.header);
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
        self.complete(&mut response.header);
        self.complete_all(&mut response.responses);
        Ok(Response::new(response))
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let caller = self.administrator(&request)?;
        let CompactionRequest { revision, physical } = request.into_inner();
        // As in etcd, a store of which nothing is compacted is compacted up to 0.
        if revision == 0 && self.store.compacted().map_err(status::unreadable)? == 0 {
            return Ok(Response::new(CompactionResponse { header: Some(self.header_now()) }));
        }
        let compaction = Proposal::Compaction(CompactionRequest { revision, physical });
        let Outcome::Done(revision) = self.propose(caller, compaction).await? else {
            return Err(unexpected("a compaction"));
        };
        if physical {
            self.until_freed().await?;
        }
        Ok(Response::new(CompactionResponse { header: Some(self.header(revision)) }))
    }
}

impl Api {
    async fn read_txn(&self, caller: Caller, request: TxnRequest) -> Result<TxnResponse, Status> {
        self.check(&Proposal::Txn(request.clone()))?;
        // As etcd: what reads only serializable ranges is answered from here.
        if !serializable(&request) {
            self.read_index().await?;
        }
        self.read(move |store| store.read_txn(&caller, &request)).await
    }

    /// Completes the headers of what a transaction did.
    fn complete_all(&self, responses: &mut [ResponseOp]) {
        for response in responses.iter_mut().filter_map(|response| response.response.as_mut()) {
            match response {
                Answer::ResponseRange(range) => self.complete(&mut range.header),
                Answer::ResponsePut(put) => self.complete(&mut put.header),
                Answer::ResponseDeleteRange(delete) => self.complete(&mut delete.header),
                Answer::ResponseTxn(txn) => {
                    self.complete(&mut txn.header);
                    self.complete_all(&mut txn.responses);
                }
            }
        }
    }

    /// Waits until what is compacted takes no room any more, which the leader frees bit by bit, for as long as the caller does.
    async fn until_freed(&self) -> Result<(), Status> {
        // Before that, this replica may not know that there is something to free.
        self.read_index().await?;
        let mut look = interval(LOOK_EVERY);
        while self.store.has_to_free().map_err(status::unreadable)? {
            let ticked = self.stop.run_until_cancelled(look.tick()).await;
            ticked.ok_or_else(|| status::refused(refusal::STOPPED))?;
        }
        Ok(())
    }
}

/// Whether a transaction that only reads may be answered from what this node has.
fn serializable(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match &op.request {
        Some(Op::RequestRange(range)) => range.serializable,
        _ => false,
    })
}
