//! The peer API for volume replicas on this node.

use futures::stream::{self, BoxStream};
use lightningstor_sigv4::hex;
use plasmavmc_proto::v1::{
    CloseCopyRequest, CloseCopyResponse, OpenCopyRequest, OpenCopyResponse, ReceiveGuestRequest,
    ReceiveGuestResponse, ReceiveVolumeRequest, ReceiveVolumeResponse, copies_server,
};
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use super::{Api, Caller};
use crate::{reconciler::Reconciler, replicas::Writer};

const KEY_BYTES: usize = 32;

impl Api {
    fn local_reconciler(&self) -> Result<&Reconciler, Status> {
        self.reconciler.as_ref().ok_or_else(|| {
            Status::failed_precondition("this process serves only the API and stores no volumes")
        })
    }
}

#[tonic::async_trait]
impl copies_server::Copies for Api {
    type ReceiveGuestStream = BoxStream<'static, Result<ReceiveGuestResponse, Status>>;

    async fn receive_volume(
        &self,
        request: Request<Streaming<ReceiveVolumeRequest>>,
    ) -> Result<Response<ReceiveVolumeResponse>, Status> {
        Caller::admit_peer(&request)?;
        let mut messages = request.into_inner();
        let first = messages.message().await?.unwrap_or_default();
        let copies = self.local_reconciler()?.copies();
        let volume = parse_id("volume_id", &first.volume_id)?;
        copies.receive(volume, &first.machine, messages).await?;
        Ok(Response::new(ReceiveVolumeResponse {}))
    }

    async fn receive_guest(
        &self,
        request: Request<Streaming<ReceiveGuestRequest>>,
    ) -> Result<Response<Self::ReceiveGuestStream>, Status> {
        Caller::admit_peer(&request)?;
        let mut messages = request.into_inner();
        let first = messages.message().await?.unwrap_or_default();
        let reconciler = self.local_reconciler()?;
        let instance = parse_id("instance_id", &first.instance_id)?;
        let load = reconciler.receive_guest(instance, first, messages).await?;
        let response = async { load.await.map(|()| ReceiveGuestResponse {}) };
        Ok(Response::new(Box::pin(stream::once(response))))
    }

    async fn open_copy(
        &self,
        request: Request<OpenCopyRequest>,
    ) -> Result<Response<OpenCopyResponse>, Status> {
        Caller::admit_peer(&request)?;
        let request = request.into_inner();
        if request.key.len() != KEY_BYTES {
            return Err(Status::invalid_argument(format!("key: must be {KEY_BYTES} bytes long")));
        }
        let writer = Writer {
            volume: parse_id("volume_id", &request.volume_id)?,
            instance: parse_id("instance_id", &request.instance_id)?,
            epoch: request.epoch,
            node: request.machine,
            key: hex(&request.key),
            is_new: request.is_new,
            keeps_snapshots: request.keeps_snapshots,
        };
        let copies = self.local_reconciler()?.copies();
        let port = copies.open(&writer).await?.into();
        let address = copies.address.map(|address| address.to_string()).unwrap_or_default();
        Ok(Response::new(OpenCopyResponse { address, port }))
    }

    async fn close_copy(
        &self,
        request: Request<CloseCopyRequest>,
    ) -> Result<Response<CloseCopyResponse>, Status> {
        Caller::admit_peer(&request)?;
        let volume = parse_id("volume_id", &request.get_ref().volume_id)?;
        self.local_reconciler()?.copies().close(volume).await?;
        Ok(Response::new(CloseCopyResponse {}))
    }
}

fn parse_id(field: &str, text: &str) -> Result<Uuid, Status> {
    text.parse().map_err(|_no_id| Status::invalid_argument(format!("{field}: {text:?} is not a valid ID")))
}
