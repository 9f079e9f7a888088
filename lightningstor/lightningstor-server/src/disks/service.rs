//! The service by which other processes use this one's disks.

use std::sync::Arc;

use bytes::Bytes;
use lightningstor_extents::{DataId, DiskId};
use lightningstor_proto::v1::{
    CheckGroupsRequest, CheckGroupsResponse, DeleteDataRequest, DeleteDataResponse, FindBlocksRequest,
    FindBlocksResponse, ListBlocksRequest, ListBlocksResponse, PingRequest, PingResponse, ReadBlockRequest,
    ReadBlockResponse, WriteBlockRequest, WriteBlockResponse, peers_server::Peers,
};
use photon_runtime::{Action, Resource, authorize, principal};
use tokio::sync::Notify;
use tonic::{Request, Response, Status};

use super::{DiskError, LocalDisk, block_id, block_message, sixteen};
use crate::{clock, metadata::NAMESPACE};

/// Answers the other processes, and nobody else.
#[derive(Debug)]
pub(crate) struct PeersApi {
    pub(crate) disks: Vec<LocalDisk>,
    /// Told when the process that acts has reached this one.
    pub(crate) reached: Arc<Notify>,
}

impl PeersApi {
    fn disk(&self, id: &Bytes) -> Result<&LocalDisk, DiskError> {
        let id = DiskId(sixteen(id)?);
        self.disks.iter().find(|disk| disk.id() == id).ok_or(DiskError::Unknown(id))
    }
}

/// What is asked, by a process of this service.
fn asked<T>(request: Request<T>) -> Result<T, Status> {
    authorize(principal(&request)?, Action::Peer, &Resource::Replicas(NAMESPACE.name))?;
    Ok(request.into_inner())
}

fn groups(numbers: &[u32]) -> Vec<usize> {
    numbers.iter().filter_map(|number| usize::try_from(*number).ok()).collect()
}

fn missing(what: &str) -> Status {
    Status::invalid_argument(format!("{what} is missing"))
}

#[tonic::async_trait]
impl Peers for PeersApi {
    async fn ping(&self, request: Request<PingRequest>) -> Result<Response<PingResponse>, Status> {
        if asked(request)?.is_acting {
            self.reached.notify_one();
        }
        Ok(Response::new(PingResponse {
            unix_ms: clock::unix_ms(),
            supports_replication: true,
            disks: self.disks.iter().map(LocalDisk::usage).collect(),
        }))
    }

    async fn write_block(
        &self,
        request: Request<WriteBlockRequest>,
    ) -> Result<Response<WriteBlockResponse>, Status> {
        let WriteBlockRequest { disk_id, block, data, is_moved } = asked(request)?;
        let block = block_id(&block.ok_or_else(|| missing("block"))?)?;
        self.disk(&disk_id)?.write(block, data, is_moved).await?;
        Ok(Response::new(WriteBlockResponse {}))
    }

    async fn read_block(
        &self,
        request: Request<ReadBlockRequest>,
    ) -> Result<Response<ReadBlockResponse>, Status> {
        let ReadBlockRequest { disk_id, block, from, bytes, is_hurried } = asked(request)?;
        let block = block_id(&block.ok_or_else(|| missing("block"))?)?;
        let number = |number: u32| usize::try_from(number).unwrap_or(usize::MAX);
        let range = number(from)..number(from).saturating_add(number(bytes));
        let disk = self.disk(&disk_id)?;
        let data = match is_hurried {
            true => disk.read_hurried(block, range).await?,
            false => disk.read(block, range).await?,
        };
        Ok(Response::new(ReadBlockResponse { data }))
    }

    async fn list_blocks(
        &self,
        request: Request<ListBlocksRequest>,
    ) -> Result<Response<ListBlocksResponse>, Status> {
        let ListBlocksRequest { disk_id, behind, groups: numbers } = asked(request)?;
        let behind = behind.as_ref().map(block_id).transpose()?;
        let listed = self.disk(&disk_id)?.list(behind, &groups(&numbers));
        let blocks = listed.blocks.into_iter().map(block_message).collect();
        Ok(Response::new(ListBlocksResponse { blocks, next_behind: listed.next_behind.map(block_message) }))
    }

    async fn find_blocks(
        &self,
        request: Request<FindBlocksRequest>,
    ) -> Result<Response<FindBlocksResponse>, Status> {
        let FindBlocksRequest { disk_id, blocks } = asked(request)?;
        let disk = self.disk(&disk_id)?;
        let is_there = blocks.iter().map(|block| Ok(disk.has(block_id(block)?)));
        Ok(Response::new(FindBlocksResponse { is_there: is_there.collect::<Result<_, DiskError>>()? }))
    }

    async fn delete_data(
        &self,
        request: Request<DeleteDataRequest>,
    ) -> Result<Response<DeleteDataResponse>, Status> {
        let DeleteDataRequest { disk_id, data_ids } = asked(request)?;
        let data =
            data_ids.iter().map(|id| Ok(DataId(sixteen(id)?))).collect::<Result<Vec<_>, DiskError>>()?;
        let blocks = self.disk(&disk_id)?.delete(&data).await?;
        Ok(Response::new(DeleteDataResponse { blocks }))
    }

    async fn check_groups(
        &self,
        request: Request<CheckGroupsRequest>,
    ) -> Result<Response<CheckGroupsResponse>, Status> {
        let CheckGroupsRequest { disk_id, groups: numbers } = asked(request)?;
        self.disk(&disk_id)?.checks().add(&groups(&numbers));
        Ok(Response::new(CheckGroupsResponse {}))
    }
}
