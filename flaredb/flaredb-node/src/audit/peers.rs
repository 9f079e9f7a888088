//! Exchanges audit results between replicas.

use std::{sync::Arc, time::Duration};

use photon_runtime::client::Endpoint;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::TIMEOUT;
use crate::{
    host::Hosted,
    proto::v1::{
        GetFindingRequest, GetFindingResponse, GetFormatRequest, GetFormatResponse,
        audits_client::AuditsClient,
        audits_server::{Audits, AuditsServer},
    },
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The gRPC service that reports audit results to peers. Guard it with [`crate::peers_only`].
pub type AuditsService = AuditsServer<AuditsHandler>;

/// Fetches the hash that the node at `endpoint` computed for an audit. Returns `None` on error or timeout.
pub(super) async fn fetch_hash<D>(dial: &D, endpoint: &str, region_id: u64, index: u64) -> Option<Vec<u8>>
where
    D: Fn(&str) -> Result<Endpoint, tonic::transport::Error>,
{
    let call = async {
        let channel = dial(endpoint)?.connect_timeout(CONNECT_TIMEOUT).connect().await?;
        let mut request = Request::new(GetFindingRequest { region_id, index });
        request.set_timeout(TIMEOUT);
        let response = AuditsClient::new(channel).get_finding(request).await?;
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>(response.into_inner())
    };
    match timeout(TIMEOUT, call).await {
        Ok(Ok(response)) => Some(response.sha256.into()),
        Ok(Err(error)) => {
            tracing::debug!(endpoint, index, %error, "cannot fetch a node's audit result");
            None
        }
        Err(_elapsed) => None,
    }
}

/// Serves audit results for this node's regions, including quarantined ones so that they can still be
/// compared.
#[derive(Debug)]
pub struct AuditsHandler(Vec<Arc<Hosted>>);

impl AuditsHandler {
    /// Creates the gRPC service for `regions`.
    pub fn service(regions: impl IntoIterator<Item = Arc<Hosted>>) -> AuditsService {
        AuditsServer::new(Self(regions.into_iter().collect()))
    }
}

#[tonic::async_trait]
impl Audits for AuditsHandler {
    async fn get_finding(
        &self,
        request: Request<GetFindingRequest>,
    ) -> Result<Response<GetFindingResponse>, Status> {
        let GetFindingRequest { region_id, index } = request.into_inner();
        let region = self.0.iter().find(|region| region.id == region_id);
        let region =
            region.ok_or_else(|| Status::not_found(format!("region {region_id} is not on this node")))?;
        let finding = region.auditor.finding(index).await;
        let finding = finding
            .ok_or_else(|| Status::unavailable(format!("this node has no result for audit {index}")))?;
        Ok(Response::new(GetFindingResponse { sha256: finding.hash.to_vec().into() }))
    }

    async fn get_format(
        &self,
        _request: Request<GetFormatRequest>,
    ) -> Result<Response<GetFormatResponse>, Status> {
        Ok(Response::new(GetFormatResponse { newest: flaredb_engine::format::NEWEST }))
    }
}
