//! `photon cluster`: ChainFire's members and the services registered in it.
//!
//! The member list comes from the cluster. Each member's status is then queried concurrently. An unreachable
//! member still gets a row, which shows the error.

use anyhow::Result;
use chainfire_client::Registry;
use chainfire_proto::etcdserverpb::{
    Member, StatusRequest, StatusResponse, maintenance_client::MaintenanceClient,
};
use clap::Subcommand;
use futures::future::join_all;
use photon_registry::listing;
use serde::Serialize;
use std::time::Duration;
use tonic::Status;

use crate::{
    connect::{Credentials, chainfire::list_members, request},
    context,
    failure::Misuse,
    output::{Output, Row},
    status::role_in_chainfire,
};

/// Subcommands for the cluster.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List ChainFire members and their health.
    Members,
    /// List registered services, or the instances of one.
    Services {
        /// The service, e.g. flaredb.
        name: Option<String>,
    },
}

/// A row of `photon cluster members`.
#[derive(Debug, Serialize)]
struct MemberRow {
    /// Sixteen hexadecimal digits, as `etcdctl` prints them.
    id: String,
    name: String,
    role: String,
    client_urls: Vec<String>,
    peer_urls: Vec<String>,
    /// The etcd API version that the member implements.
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

/// Runs a `photon cluster` subcommand.
pub(crate) async fn run(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let context = context::load(context)?;
    let credentials = Credentials::read(&context)?;
    let timeout = Duration::from_secs(timeout_s);
    if context.chainfire_endpoints.is_empty() {
        let message =
            "the context has no ChainFire; add it: photon context update NAME --chainfire-endpoint URL";
        return Err(Misuse(message.to_owned()).into());
    }
    match command {
        Command::Members => {
            let members = list_members(&credentials, &context.chainfire_endpoints, timeout).await?;
            let rows =
                members.into_iter().map(async |member| member_row(&credentials, member, timeout).await);
            Ok(output.rows(&join_all(rows).await)?)
        }
        Command::Services { name } => {
            let registry = credentials.registry(context.chainfire_endpoints, timeout)?;
            print_services(&registry, name.as_deref(), output).await
        }
    }
}

async fn print_services(registry: &Registry, name: Option<&str>, output: Output) -> Result<()> {
    match name {
        Some(name) => output.rows(&listing::instances(registry, name).await?)?,
        None => output.rows(&listing::services(registry).await?)?,
    }
    Ok(())
}

async fn member_row(credentials: &Credentials, member: Member, timeout: Duration) -> MemberRow {
    let status = match member.client_ur_ls.first() {
        Some(endpoint) => fetch_status(credentials, endpoint, timeout).await,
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
        why: status.map_or_else(|reason| reason, |status| status.errors.join("; ")),
    }
}

async fn fetch_status(
    credentials: &Credentials,
    endpoint: &str,
    timeout: Duration,
) -> Result<StatusResponse, String> {
    let caller = credentials.channel(endpoint).map_err(|error| error.to_string())?;
    let result: Result<_, Status> =
        MaintenanceClient::new(caller).status(request(StatusRequest {}, timeout)).await;
    result.map(tonic::Response::into_inner).map_err(|status| credentials.explain(&status))
}
