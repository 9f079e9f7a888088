//! Tunnels to the replicas of this node's volumes.

use std::time::Duration;

use lightningstor_sigv4::hex;
use nix::sys::socket::{setsockopt, sockopt::TcpUserTimeout};
use photon_runtime::{
    ClientTls, Context,
    client::{BearerToken, Endpoint},
    errors::chain,
};
use plasmavmc_proto::v1::{CloseCopyRequest, OpenCopyRequest, OpenCopyResponse, copies_client::CopiesClient};
use tokio::{net::TcpStream, time::timeout};
use tonic::{Status, service::interceptor::InterceptedService, transport::Channel};

use crate::{editor::EditError, hosts::Hosts, hypervisor::MirrorTarget};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long sent data may stay unacknowledged before the connection is dropped. The guest's writes stall
/// meanwhile.
const TCP_USER_TIMEOUT_MS: u32 = 3_000;

/// Connects to replicas on other nodes.
#[derive(Debug, Clone)]
pub(crate) struct Tunnels {
    hosts: Hosts,
    tls: ClientTls,
}

impl Tunnels {
    pub(crate) fn new(hosts: Hosts, context: &Context) -> Self {
        Self { hosts, tls: context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default() }
    }

    /// Requests an export of a node's replica and connects to it. The request's key is generated here.
    pub(crate) async fn open(&self, node: &str, request: OpenCopyRequest) -> Result<MirrorTarget, Status> {
        let endpoint = self.endpoint(node).await?;
        let key: [u8; 32] = rand::random();
        let request = OpenCopyRequest { key: key.to_vec(), ..request };
        let mut client = CopiesClient::with_interceptor(endpoint.connect_lazy(), self.tls.bearer());
        let response = timeout(REQUEST_TIMEOUT, client.open_copy(request)).await;
        let timed_out = |_elapsed| Status::unavailable(format!("node {node} timed out opening its copy"));
        let OpenCopyResponse { address, port } = response.map_err(timed_out)??.into_inner();
        let port =
            u16::try_from(port).map_err(|_error| Status::internal(format!("{port} is not a valid port")))?;
        // URIs enclose IPv6 addresses in brackets.
        let host = endpoint.uri().host().unwrap_or_default().trim_matches(['[', ']']);
        let host = if address.is_empty() { host } else { &address };
        let connection = connect(host, port).await.map_err(|error| {
            let reason = format!("cannot connect to node {node} at {host}, port {port}: {error}");
            Status::unavailable(reason)
        })?;
        Ok(MirrorTarget { connection: connection.into(), key: hex(&key) })
    }

    /// Closes the export of a node's replica.
    pub(crate) async fn close(&self, node: &str, volume_id: String) -> Result<(), Status> {
        let endpoint = self.endpoint(node).await?.timeout(REQUEST_TIMEOUT);
        let mut client = CopiesClient::with_interceptor(endpoint.connect_lazy(), self.tls.bearer());
        client.close_copy(CloseCopyRequest { volume_id }).await.map(drop)
    }

    /// A client for long calls, which end when the other node stops answering.
    pub(crate) async fn client(
        &self,
        node: &str,
    ) -> Result<CopiesClient<InterceptedService<Channel, BearerToken>>, Status> {
        let endpoint = self.endpoint(node).await?;
        Ok(CopiesClient::with_interceptor(endpoint.connect_lazy(), self.tls.bearer()))
    }

    async fn endpoint(&self, node: &str) -> Result<Endpoint, Status> {
        let hosts = self.hosts.all().await.map_err(EditError::from)?;
        let unavailable = |reason: String| Status::unavailable(format!("cannot reach node {node}: {reason}"));
        let host = hosts.get(node).ok_or_else(|| unavailable("it is not registered".to_owned()))?;
        let endpoint =
            self.tls.endpoint(&host.record.api).map_err(|error| unavailable(chain(&error).to_string()))?;
        Ok(endpoint.connect_timeout(CONNECT_TIMEOUT))
    }
}

/// Connects with `TCP_USER_TIMEOUT`, so that the kernel drops a stalled connection even if this process is
/// not running.
async fn connect(host: &str, port: u16) -> std::io::Result<std::net::TcpStream> {
    let connection = timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port))).await??.into_std()?;
    connection.set_nonblocking(false)?;
    setsockopt(&connection, TcpUserTimeout, &TCP_USER_TIMEOUT_MS)?;
    Ok(connection)
}
