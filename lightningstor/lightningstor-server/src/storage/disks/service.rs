//! The service by which other processes use this one's disks.

use std::sync::Arc;

use bytes::Bytes;
use lightningstor_extents::{DataId, DiskId};
use lightningstor_proto::v1::{
    CheckGroupsRequest, CheckGroupsResponse, DeleteDataRequest, DeleteDataResponse, FindBlocksRequest,
    FindBlocksResponse, GetInventoryRequest, GetInventoryResponse, GetRepairRateRequest,
    GetRepairRateResponse, ListBlocksRequest, ListBlocksResponse, PingRequest, PingResponse,
    ReadBlockRequest, ReadBlockResponse, ReleaseBlocksRequest, ReleaseBlocksResponse, ReportRequest,
    ShareFindingsRequest, ShareFindingsResponse, WriteBlockRequest, WriteBlockResponse,
    peer_inventories_server::PeerInventories, peer_reports_server::PeerReports, peers_server::Peers,
};
use photon_runtime::{Action, Resource, authorize, principal};
use tokio::{sync::Notify, time::Instant};
use tonic::{Request, Response, Status};

use super::{DiskError, Disks, LocalDisk, Replaced, block_id, block_message, parse_id};
use crate::{clock, metadata::NAMESPACE, storage::placement::ErasureCode};

/// Implements the gRPC services that only other LightningSTOR processes may call.
#[derive(Debug)]
pub(crate) struct PeersApi {
    pub(crate) disks: Disks,
    /// This process's `disks.redundancy`.
    pub(crate) configured_code: ErasureCode,
    /// Notified whenever the leader pings this process.
    pub(crate) leader_contact: Arc<Notify>,
}

impl PeersApi {
    fn disk(&self, id: &Bytes) -> Result<&LocalDisk, DiskError> {
        let id = DiskId(parse_id(id)?);
        self.disks.local_disk(id).ok_or(DiskError::Unknown(id))
    }

    fn ping_response(&self) -> Response<PingResponse> {
        Response::new(PingResponse {
            unix_ms: clock::unix_ms(),
            supports_replication: true,
            disks: self.disks.local().iter().map(LocalDisk::usage).collect(),
        })
    }
}

/// Checks that the caller is a peer, and returns the request message.
fn authorize_peer<T>(request: Request<T>) -> Result<T, Status> {
    authorize(principal(&request)?, Action::Peer, &Resource::Replicas(NAMESPACE.name))?;
    Ok(request.into_inner())
}

fn groups(numbers: &[u32]) -> Vec<usize> {
    numbers.iter().filter_map(|number| usize::try_from(*number).ok()).collect()
}

fn missing(field: &str) -> Status {
    Status::invalid_argument(format!("{field} is missing"))
}

#[tonic::async_trait]
impl PeerReports for PeersApi {
    async fn report(&self, request: Request<ReportRequest>) -> Result<Response<PingResponse>, Status> {
        self.disks.peers().receive_report(authorize_peer(request)?);
        self.leader_contact.notify_one();
        Ok(self.ping_response())
    }
}

#[tonic::async_trait]
impl PeerInventories for PeersApi {
    async fn get_inventory(
        &self,
        request: Request<GetInventoryRequest>,
    ) -> Result<Response<GetInventoryResponse>, Status> {
        let inventory = self.disk(&authorize_peer(request)?.disk_id)?.inventory();
        let configured_scheme = self.configured_code.name().to_owned();
        Ok(Response::new(GetInventoryResponse { configured_scheme, ..inventory }))
    }

    async fn verify_blocks(
        &self,
        request: Request<FindBlocksRequest>,
    ) -> Result<Response<FindBlocksResponse>, Status> {
        let FindBlocksRequest { disk_id, blocks } = authorize_peer(request)?;
        let blocks: Vec<_> = blocks.iter().map(block_id).collect::<Result<_, _>>()?;
        Ok(Response::new(FindBlocksResponse { is_there: self.disk(&disk_id)?.verify(&blocks).await }))
    }

    async fn release_blocks(
        &self,
        request: Request<ReleaseBlocksRequest>,
    ) -> Result<Response<ReleaseBlocksResponse>, Status> {
        let ReleaseBlocksRequest { disk_id, releases } = authorize_peer(request)?;
        let releases: Vec<_> = releases.iter().map(Replaced::from_message).collect::<Result<_, _>>()?;
        let kept_blocks = self.disks.release(self.disk(&disk_id)?.id(), &releases).await?;
        Ok(Response::new(ReleaseBlocksResponse { kept_blocks }))
    }

    async fn share_findings(
        &self,
        request: Request<ShareFindingsRequest>,
    ) -> Result<Response<ShareFindingsResponse>, Status> {
        self.disks.peers().findings().send_replace(authorize_peer(request)?.findings);
        Ok(Response::new(ShareFindingsResponse {}))
    }

    async fn get_repair_rate(
        &self,
        request: Request<GetRepairRateRequest>,
    ) -> Result<Response<GetRepairRateResponse>, Status> {
        authorize_peer(request)?;
        let rate = self.disks.peers().repair_rate().lock().bytes_per_s(Instant::now());
        Ok(Response::new(GetRepairRateResponse { bytes_per_s: rate.unwrap_or_default() }))
    }
}

#[tonic::async_trait]
impl Peers for PeersApi {
    async fn ping(&self, request: Request<PingRequest>) -> Result<Response<PingResponse>, Status> {
        if authorize_peer(request)?.is_acting {
            self.leader_contact.notify_one();
        }
        Ok(self.ping_response())
    }

    async fn write_block(
        &self,
        request: Request<WriteBlockRequest>,
    ) -> Result<Response<WriteBlockResponse>, Status> {
        let WriteBlockRequest { disk_id, block, data, is_moved } = authorize_peer(request)?;
        let block = block_id(&block.ok_or_else(|| missing("block"))?)?;
        self.disk(&disk_id)?.write(block, data, is_moved).await?;
        Ok(Response::new(WriteBlockResponse {}))
    }

    async fn read_block(
        &self,
        request: Request<ReadBlockRequest>,
    ) -> Result<Response<ReadBlockResponse>, Status> {
        let ReadBlockRequest { disk_id, block, from, bytes, is_hurried: fail_fast } =
            authorize_peer(request)?;
        let block = block_id(&block.ok_or_else(|| missing("block"))?)?;
        let number = |number: u32| usize::try_from(number).unwrap_or(usize::MAX);
        let range = number(from)..number(from).saturating_add(number(bytes));
        let disk = self.disk(&disk_id)?;
        let data = match fail_fast {
            true => disk.read_fail_fast(block, range).await?,
            false => disk.read(block, range).await?,
        };
        Ok(Response::new(ReadBlockResponse { data }))
    }

    async fn list_blocks(
        &self,
        request: Request<ListBlocksRequest>,
    ) -> Result<Response<ListBlocksResponse>, Status> {
        let ListBlocksRequest { disk_id, behind: after, groups: numbers } = authorize_peer(request)?;
        let after = after.as_ref().map(block_id).transpose()?;
        let page = self.disk(&disk_id)?.list(after, &groups(&numbers));
        let blocks = page.blocks.into_iter().map(block_message).collect();
        Ok(Response::new(ListBlocksResponse { blocks, next_behind: page.next_after.map(block_message) }))
    }

    async fn find_blocks(
        &self,
        request: Request<FindBlocksRequest>,
    ) -> Result<Response<FindBlocksResponse>, Status> {
        let FindBlocksRequest { disk_id, blocks } = authorize_peer(request)?;
        let disk = self.disk(&disk_id)?;
        let presence = blocks.iter().map(|block| Ok(disk.has(block_id(block)?)));
        Ok(Response::new(FindBlocksResponse { is_there: presence.collect::<Result<_, DiskError>>()? }))
    }

    async fn delete_data(
        &self,
        request: Request<DeleteDataRequest>,
    ) -> Result<Response<DeleteDataResponse>, Status> {
        let DeleteDataRequest { disk_id, data_ids } = authorize_peer(request)?;
        let data =
            data_ids.iter().map(|id| Ok(DataId(parse_id(id)?))).collect::<Result<Vec<_>, DiskError>>()?;
        let blocks = self.disk(&disk_id)?.delete(&data).await?;
        Ok(Response::new(DeleteDataResponse { blocks }))
    }

    async fn check_groups(
        &self,
        request: Request<CheckGroupsRequest>,
    ) -> Result<Response<CheckGroupsResponse>, Status> {
        let CheckGroupsRequest { disk_id, .. } = authorize_peer(request)?;
        self.disk(&disk_id)?.repair_queue().prompt();
        Ok(Response::new(CheckGroupsResponse {}))
    }
}
