//! Tunnels to the replicas of this node's volumes.

use std::time::Duration;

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

/// A machine that is away keeps nobody waiting for longer.
const CONNECTED_WITHIN: Duration = Duration::from_secs(3);
const ANSWERED_WITHIN: Duration = Duration::from_secs(5);
/// So long, a machine may take nothing of what is sent until the connection is lost. The guest waits meanwhile.
const SILENT_MS: u32 = 3_000;

/// Opens ways. Clones do so for the same machine.
#[derive(Debug, Clone)]
pub(crate) struct Tunnels {
    hosts: Hosts,
    own: ClientTls,
}

impl Tunnels {
    pub(crate) fn new(hosts: Hosts, context: &Context) -> Self {
        Self { hosts, own: context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default() }
    }

    /// Has a machine open its copy of a volume, and connects to that. The request needs no key.
    pub(crate) async fn open(&self, machine: &str, request: OpenCopyRequest) -> Result<MirrorTarget, Status> {
        let endpoint = self.endpoint(machine).await?;
        let key: [u8; 32] = rand::random();
        let request = OpenCopyRequest { key: key.to_vec(), ..request };
        let mut client = CopiesClient::with_interceptor(endpoint.connect_lazy(), self.own.bearer());
        let answered = timeout(ANSWERED_WITHIN, client.open_copy(request)).await;
        let late = |_elapsed| Status::unavailable(format!("node {machine} does not open its copy"));
        let OpenCopyResponse { address, port } = answered.map_err(late)??.into_inner();
        let port = u16::try_from(port).map_err(|_none| Status::internal(format!("{port} is no port")))?;
        // IPv6 addresses are in brackets there.
        let host = endpoint.uri().host().unwrap_or_default().trim_matches(['[', ']']);
        let host = if address.is_empty() { host } else { &address };
        let connection = connect(host, port).await.map_err(|error| {
            let why = format!("node {machine} is not reached at {host}, port {port}: {error}");
            Status::unavailable(why)
        })?;
        Ok(MirrorTarget { connection: connection.into(), key: hex(&key) })
    }

    /// Has a machine close its copy of a volume.
    pub(crate) async fn close(&self, machine: &str, volume_id: String) -> Result<(), Status> {
        let endpoint = self.endpoint(machine).await?.timeout(ANSWERED_WITHIN);
        let mut client = CopiesClient::with_interceptor(endpoint.connect_lazy(), self.own.bearer());
        client.close_copy(CloseCopyRequest { volume_id }).await.map(drop)
    }

    /// A client for long calls, which end when the other node stops answering.
    pub(crate) async fn client(
        &self,
        machine: &str,
    ) -> Result<CopiesClient<InterceptedService<Channel, BearerToken>>, Status> {
        let endpoint = self.endpoint(machine).await?;
        Ok(CopiesClient::with_interceptor(endpoint.connect_lazy(), self.own.bearer()))
    }

    async fn endpoint(&self, machine: &str) -> Result<Endpoint, Status> {
        let hosts = self.hosts.all().await.map_err(EditError::from)?;
        let away = |why: String| Status::unavailable(format!("node {machine} cannot be asked: {why}"));
        let host = hosts.get(machine).ok_or_else(|| away("nobody knows it".to_owned()))?;
        let endpoint =
            self.own.endpoint(&host.record.api).map_err(|error| away(chain(&error).to_string()))?;
        Ok(endpoint.connect_timeout(CONNECTED_WITHIN))
    }
}

/// The kernel ends the connection when nobody takes what is sent, so that it never depends on this process.
async fn connect(host: &str, port: u16) -> std::io::Result<std::net::TcpStream> {
    let connection = timeout(CONNECTED_WITHIN, TcpStream::connect((host, port))).await??.into_std()?;
    connection.set_nonblocking(false)?;
    setsockopt(&connection, TcpUserTimeout, &SILENT_MS)?;
    Ok(connection)
}

/// As QEMU reads keys.
pub(crate) fn hex(key: &[u8]) -> String {
    key.iter().map(|byte| format!("{byte:02x}")).collect()
}
