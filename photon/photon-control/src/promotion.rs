//! Requests the votes that a voter lacks.
//!
//! The stores finish their promotions themselves, unless a leader of an earlier release added the member.
//! Such a member looks like a deliberate learner to them, and only its node knows that it should vote.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use chainfire_proto::etcdserverpb::{self as etcd, maintenance_client::MaintenanceClient};
use flaredb_proto::v1::{PromoteMemberRequest, StatusRequest, cluster_client::ClusterClient};
use metadata_store::Cause;
use photon_runtime::{ClientTls, client::BearerToken, errors::chain};
use tokio::time::{sleep, timeout};
use tonic::{service::interceptor::InterceptedService, transport::Channel};

use crate::CredentialStore;

const FLAREDB_PORT: u16 = 7001;
const CHAINFIRE_PORT: u16 = 2379;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(15);

/// Returns once the node at `address` votes in both stores.
pub(crate) async fn obtain_votes(credential_store: CredentialStore, address: IpAddr) {
    loop {
        sleep(RETRY_INTERVAL).await;
        match timeout(TIMEOUT, attempt(&credential_store, address)).await {
            Ok(Ok(true)) => return,
            Ok(Err(error)) => tracing::debug!(error = %chain(&*error), "could not request this node's votes"),
            Ok(Ok(false)) | Err(_) => {}
        }
    }
}

/// Returns true if the node already has both votes.
async fn attempt(credential_store: &CredentialStore, address: IpAddr) -> Result<bool, Cause> {
    let certificate = credential_store.read_text("photon-admin.crt")?;
    let key = credential_store.read_text("photon-admin.key")?;
    let tls = ClientTls {
        ca_pem: Some(credential_store.authority_pem()?.into_bytes()),
        identity_pem: Some((certificate.into_bytes(), key.into_bytes())),
        token: Some(credential_store.read_text("admin.token")?.trim().parse()?),
    };
    let (flaredb, chainfire) = tokio::join!(in_flaredb(&tls, address), in_chainfire(&tls, address));
    Ok(flaredb? && chainfire?)
}

async fn in_flaredb(tls: &ClientTls, address: IpAddr) -> Result<bool, Cause> {
    let local = connect(tls, &format!("https://{}", SocketAddr::new(address, FLAREDB_PORT)))?;
    let status = ClusterClient::new(local).status(StatusRequest {}).await?.into_inner();
    let node_id = status.node_id;
    let members = &status.regions.first().ok_or("FlareDB has no region")?.members;
    let Some(own) = members.iter().find(|member| member.node_id == node_id) else { return Ok(false) };
    if !own.voter {
        let leader = members.iter().find(|member| member.leader).ok_or("FlareDB has no leader")?;
        let mut cluster = ClusterClient::new(connect(tls, &leader.endpoint)?);
        cluster.promote_member(PromoteMemberRequest { node_id }).await?;
        tracing::info!("this node now votes in FlareDB");
    }
    Ok(own.voter)
}

async fn in_chainfire(tls: &ClientTls, address: IpAddr) -> Result<bool, Cause> {
    let local = connect(tls, &format!("https://{}", SocketAddr::new(address, CHAINFIRE_PORT)))?;
    let status = MaintenanceClient::new(local.clone()).status(etcd::StatusRequest {}).await?.into_inner();
    let id = status.header.unwrap_or_default().member_id;
    let mut cluster = etcd::cluster_client::ClusterClient::new(local);
    let list = cluster.member_list(etcd::MemberListRequest { linearizable: false }).await?.into_inner();
    let Some(own) = list.members.iter().find(|member| member.id == id) else { return Ok(false) };
    if own.is_learner {
        cluster.member_promote(etcd::MemberPromoteRequest { id }).await?;
        tracing::info!("this node now votes in ChainFire");
    }
    Ok(!own.is_learner)
}

fn connect(tls: &ClientTls, endpoint: &str) -> Result<InterceptedService<Channel, BearerToken>, Cause> {
    Ok(InterceptedService::new(tls.endpoint(endpoint)?.connect_lazy(), tls.bearer()))
}
