//! `photon cluster`: who belongs to ChainFire's cluster, and which services are registered there.
//!
//! The members are what the cluster itself has agreed on; each is then asked how it is, all at once. One that does not
//! answer is a row that says so.

use anyhow::{Context as _, Result};
use chainfire_client::Registry;
use chainfire_proto::etcdserverpb::{
    Member, MemberListRequest, StatusRequest, StatusResponse, cluster_client::ClusterClient,
    maintenance_client::MaintenanceClient,
};
use clap::Subcommand;
use futures::future::join_all;
use photon_registry::listing;
use serde::Serialize;
use std::time::Duration;
use tonic::Status;

use crate::{
    connect::{Credentials, request},
    context,
    failure::Misuse,
    output::{Output, Row},
    status::role_in_chainfire,
};

/// Subcommands for the cluster.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// List ChainFire members and their health.
    Members,
    /// List registered services, or the instances of one.
    Services {
        /// The service, e.g. flaredb.
        name: Option<String>,
    },
}

/// One member.
#[derive(Debug, Serialize)]
struct MemberRow {
    /// Sixteen hexadecimal digits, as `etcdctl` writes them.
    id: String,
    name: String,
    role: String,
    client_urls: Vec<String>,
    peer_urls: Vec<String>,
    /// The version of etcd whose API it speaks.
    version: String,
    why: String,
}

impl Row for MemberRow {
    const COLUMNS: &'static [&'static str] =
        &["ID", "NAME", "ROLE", "CLIENT URLS", "PEER URLS", "ETCD API", "WHY"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.name.clone(),
            self.role.clone(),
            self.client_urls.join(","),
            self.peer_urls.join(","),
            self.version.clone(),
            self.why.clone(),
        ]
    }
}

/// Carries out a verb on the cluster.
///
/// # Errors
/// When no node of the context answers, the context cannot be used, or a service has no instance.
pub(crate) async fn run(verb: Verb, context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let context = context::load(context)?;
    let credentials = Credentials::read(&context)?;
    let timeout = Duration::from_secs(timeout_s);
    if context.chainfire_endpoints.is_empty() {
        let words =
            "the context has no ChainFire; add it: photon context update NAME --chainfire-endpoint URL";
        return Err(Misuse(words.to_owned()).into());
    }
    match verb {
        Verb::Members => {
            let members = members(&credentials, &context.chainfire_endpoints, timeout).await?;
            let rows = members.into_iter().map(async |member| row(&credentials, member, timeout).await);
            Ok(output.rows(&join_all(rows).await)?)
        }
        Verb::Services { name } => {
            let registry = credentials.registry(context.chainfire_endpoints, timeout)?;
            services(&registry, name.as_deref(), output).await
        }
    }
}

async fn services(registry: &Registry, name: Option<&str>, output: Output) -> Result<()> {
    match name {
        Some(name) => output.rows(&listing::instances(registry, name).await?)?,
        None => output.rows(&listing::services(registry).await?)?,
    }
    Ok(())
}

/// What the first node that answers knows.
pub(crate) async fn members(
    credentials: &Credentials,
    endpoints: &[String],
    timeout: Duration,
) -> Result<Vec<Member>> {
    let mut failed = None;
    for endpoint in endpoints {
        let mut cluster = ClusterClient::new(credentials.caller(endpoint)?);
        // What one node knows is there also when nobody leads, which is when people ask.
        let asked = cluster.member_list(request(MemberListRequest { linearizable: false }, timeout)).await;
        match asked {
            Ok(answer) => return Ok(answer.into_inner().members),
            Err(status) => failed = Some((status, endpoint)),
        }
    }
    let (status, endpoint) = failed.context("no node was asked")?;
    let words = credentials.explain(&status);
    Err(Status::new(status.code(), format!("{endpoint}: {words}"))).context("no node of ChainFire answered")
}

async fn row(credentials: &Credentials, member: Member, timeout: Duration) -> MemberRow {
    let status = match member.client_ur_ls.first() {
        Some(endpoint) => ask(credentials, endpoint, timeout).await,
        None => Err("it has not been started yet".to_owned()),
    };
    let role = match &status {
        Ok(status) => role_in_chainfire(status),
        Err(_) if member.is_learner => "learner",
        Err(_) => "voter",
    };
    MemberRow {
        id: format!("{:016x}", member.id),
        name: member.name,
        role: role.to_owned(),
        client_urls: member.client_ur_ls,
        peer_urls: member.peer_ur_ls,
        version: status.as_ref().map_or_else(|_| "-".to_owned(), |status| status.version.clone()),
        why: status.map_or_else(|why| why, |status| status.errors.join("; ")),
    }
}

async fn ask(credentials: &Credentials, endpoint: &str, timeout: Duration) -> Result<StatusResponse, String> {
    let caller = credentials.caller(endpoint).map_err(|error| error.to_string())?;
    let asked: Result<_, Status> =
        MaintenanceClient::new(caller).status(request(StatusRequest {}, timeout)).await;
    asked.map(tonic::Response::into_inner).map_err(|status| credentials.explain(&status))
}
