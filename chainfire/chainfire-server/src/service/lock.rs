//! The `Lock` service: mutual exclusion tied to a lease.

use bytes::Bytes;
use chainfire_proto::{
    etcdserverpb::DeleteRangeRequest,
    v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse, lock_server::Lock},
};
use chainfire_store::internal::{command::Request as Proposal, outcome::Outcome};
use tonic::{Request, Response, Status};

use crate::{api::Api, locks::WaiterGuard, status::unexpected};

#[tonic::async_trait]
impl Lock for Api {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let caller = self.caller(&request)?;
        let _permit = self.acquire_waiter_permit()?;
        let LockRequest { name, lease } = request.into_inner();
        let entry = self.enqueue(caller.clone(), &name, lease, Bytes::new()).await?;
        let guard = WaiterGuard::new(self, &caller, &entry);
        self.wait_until_first(&caller, &name, &entry).await?;
        guard.disarm();
        Ok(Response::new(LockResponse { header: Some(self.header_now()), key: entry.key }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Result<Response<UnlockResponse>, Status> {
        let caller = self.caller(&request)?;
        let delete = DeleteRangeRequest { key: request.into_inner().key, ..DeleteRangeRequest::default() };
        let Outcome::DeleteRange(mut response) = self.propose(caller, Proposal::DeleteRange(delete)).await?
        else {
            return Err(unexpected("a deletion"));
        };
        self.complete_header(&mut response.header);
        Ok(Response::new(UnlockResponse { header: response.header }))
    }
}
