//! Tunnels to the replicas of this node's volumes.

use std::{io, net, time::Duration};

use lightningstor_sigv4::hex;
use nix::sys::socket::{
    setsockopt,
    sockopt::{KeepAlive, TcpKeepIdle, TcpKeepInterval, TcpUserTimeout},
};
use photon_runtime::{
    ClientTls, Context,
    client::{BearerToken, Endpoint},
    errors::chain,
};
use plasmavmc_proto::v1::{
    ChangeReplicaSnapshotsRequest, CloseCopyRequest, ConfirmReplicaRequest, InspectReplicaRequest,
    OpenCopyRequest, OpenCopyResponse, OpenReplicaRequest, OpenReplicaResponse, copies_client::CopiesClient,
    replicas_client::ReplicasClient,
};
use tokio::{net::TcpStream, time::timeout};
use tonic::{Code, Status, service::interceptor::InterceptedService, transport::Channel};
use uuid::Uuid;

use super::ReplicaContents;
use crate::{editor::EditError, hosts::Hosts, hypervisor::MirrorTarget};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Leaves the other node time to find that its drive hangs.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// How long sent data may stay unacknowledged before the connection is dropped. The guest's writes stall
/// meanwhile.
const TCP_USER_TIMEOUT_MS: u32 = 3_000;
/// Probes reveal a lost node while the guest does not write.
const KEEPALIVE_INTERVAL_S: u32 = 1;
/// How long a new export may take to start.
const GREETING_TIMEOUT: Duration = Duration::from_secs(30);

/// A replica that is ready to be attached.
#[derive(Debug)]
pub(crate) struct OpenReplica {
    pub(crate) target: MirrorTarget,
    /// The replica's sync ID, if it is one of those requested.
    pub(crate) sync_id: Option<Uuid>,
    /// A second connection, if the replica is to catch up.
    pub(crate) catch_up: Option<net::TcpStream>,
}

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
    pub(crate) async fn open(
        &self,
        node: &str,
        request: OpenCopyRequest,
        sync_ids: &[Uuid],
    ) -> Result<OpenReplica, Status> {
        let endpoint = self.endpoint(node).await?;
        let key: [u8; 32] = rand::random();
        let request = OpenCopyRequest { key: key.to_vec(), ..request };
        let is_new = request.is_new;
        let response = timeout(REQUEST_TIMEOUT, self.request_export(&endpoint, request, sync_ids)).await;
        let timed_out = |_elapsed| Status::unavailable(format!("node {node} timed out opening its copy"));
        let response = response.map_err(timed_out)??;
        let sync_id = response.sync_id.parse().ok();
        let OpenCopyResponse { address, port } = response.copy.unwrap_or_default();
        let port =
            u16::try_from(port).map_err(|_error| Status::internal(format!("{port} is not a valid port")))?;
        // URIs enclose IPv6 addresses in brackets.
        let host = endpoint.uri().host().unwrap_or_default().trim_matches(['[', ']']);
        let host = if address.is_empty() { host } else { &address };
        let unreachable = |error: io::Error| {
            Status::unavailable(format!("cannot connect to node {node} at {host}, port {port}: {error}"))
        };
        let connection = connect(host, port).await.map_err(unreachable)?;
        let catch_up = match sync_id {
            Some(_) if is_new => Some(connect(host, port).await.map_err(unreachable)?),
            _ => None,
        };
        Ok(OpenReplica { target: MirrorTarget { connection, key: hex(&key) }, sync_id, catch_up })
    }

    async fn request_export(
        &self,
        endpoint: &Endpoint,
        copy: OpenCopyRequest,
        sync_ids: &[Uuid],
    ) -> Result<OpenReplicaResponse, Status> {
        let channel = endpoint.connect_lazy();
        let mut client = ReplicasClient::with_interceptor(channel.clone(), self.tls.bearer());
        let sync_ids = sync_ids.iter().map(Uuid::to_string).collect();
        match client.open_replica(OpenReplicaRequest { copy: Some(copy.clone()), sync_ids }).await {
            // The node runs an older release.
            Err(status) if status.code() == Code::Unimplemented => {}
            response => return Ok(response?.into_inner()),
        }
        let mut client = CopiesClient::with_interceptor(channel, self.tls.bearer());
        let export = client.open_copy(copy).await?.into_inner();
        Ok(OpenReplicaResponse { copy: Some(export), sync_id: String::new() })
    }

    /// Tells a node that its replica is complete. An older release answers `Unimplemented`.
    pub(crate) async fn confirm(&self, node: &str, request: ConfirmReplicaRequest) -> Result<(), Status> {
        let endpoint = self.endpoint(node).await?;
        let mut client = ReplicasClient::with_interceptor(endpoint.connect_lazy(), self.tls.bearer());
        let timed_out = |_elapsed| Status::unavailable(format!("node {node} timed out confirming its copy"));
        timeout(REQUEST_TIMEOUT, client.confirm_replica(request)).await.map_err(timed_out)?.map(drop)
    }

    /// Asks a node to check its replica, and returns the replica's contents.
    pub(crate) async fn inspect(&self, node: &str, volume: Uuid) -> Result<ReplicaContents, Status> {
        let endpoint = self.endpoint(node).await?;
        let mut client = ReplicasClient::with_interceptor(endpoint.connect_lazy(), self.tls.bearer());
        let call = client.inspect_replica(InspectReplicaRequest { volume_id: volume.to_string() });
        let timed_out = |_elapsed| Status::unavailable(format!("node {node} timed out checking its copy"));
        let response = timeout(INSPECTION_TIMEOUT, call).await.map_err(timed_out)??.into_inner();
        let snapshots = response.snapshot_ids.iter().filter_map(|id| id.parse().ok()).collect();
        Ok(ReplicaContents { snapshots, sync_id: response.sync_id.parse().ok() })
    }

    /// Changes the snapshots in a node's replica. The caller sets the deadline.
    pub(crate) async fn change_snapshots(
        &self,
        node: &str,
        request: ChangeReplicaSnapshotsRequest,
    ) -> Result<(), Status> {
        let endpoint = self.endpoint(node).await?;
        let mut client = ReplicasClient::with_interceptor(endpoint.connect_lazy(), self.tls.bearer());
        client.change_replica_snapshots(request).await.map(drop)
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
async fn connect(host: &str, port: u16) -> io::Result<net::TcpStream> {
    let connection = timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port))).await??;
    setsockopt(&connection, TcpUserTimeout, &TCP_USER_TIMEOUT_MS)?;
    setsockopt(&connection, TcpKeepIdle, &KEEPALIVE_INTERVAL_S)?;
    setsockopt(&connection, TcpKeepInterval, &KEEPALIVE_INTERVAL_S)?;
    setsockopt(&connection, KeepAlive, &true)?;
    // QEMU would stall the guest while it waits for the export's greeting.
    timeout(GREETING_TIMEOUT, connection.peek(&mut [0])).await??;
    let connection = connection.into_std()?;
    connection.set_nonblocking(false)?;
    Ok(connection)
}
