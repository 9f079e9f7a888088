//! Range deletes of any size. One command deletes a bounded number of keys, so that it does not block other
//! writes for long. A larger range is deleted in chunks, each at its own revision.

use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse},
};
use chainfire_store::{
    internal::{Caller, command::Request as Proposal, outcome::Outcome},
    refusal,
};
use tonic::Status;

use crate::{
    api::Api,
    status::{self, unexpected},
};

impl Api {
    pub(super) async fn delete(
        &self,
        caller: Caller,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Status> {
        let can_split = !request.range_end.is_empty() && !request.prev_kv;
        match self.delete_atomically(caller.clone(), request.clone()).await {
            Err(status) if can_split && status.message() == refusal::REQUEST_TOO_LARGE.message => {
                self.delete_in_parts(caller, request.key, request.range_end).await
            }
            result => result,
        }
    }

    async fn delete_atomically(
        &self,
        caller: Caller,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Status> {
        match self.propose(caller, Proposal::DeleteRange(request)).await? {
            Outcome::DeleteRange(response) => Ok(response),
            _ => Err(unexpected("a deletion")),
        }
    }

    async fn delete_in_parts(
        &self,
        caller: Caller,
        mut key: Bytes,
        range_end: Bytes,
    ) -> Result<DeleteRangeResponse, Status> {
        self.read_index().await?;
        let mut deleted = 0;
        loop {
            let rest = KeyRange::new(key.clone(), range_end.clone());
            let split_key = self.read(move |store| store.first_chunk_end(&rest)).await?;
            let end = split_key.clone().unwrap_or_else(|| range_end.clone());
            let part = DeleteRangeRequest { key, range_end: end, prev_kv: false };
            let response = match self.delete_atomically(caller.clone(), part).await {
                // Some keys are already deleted, so the error must not claim that nothing happened.
                Err(_) if deleted > 0 => return Err(status::refused(refusal::TIMEOUT)),
                result => result?,
            };
            deleted += response.deleted;
            match split_key {
                Some(next) => key = next,
                None => return Ok(DeleteRangeResponse { deleted, ..response }),
            }
        }
    }
}
