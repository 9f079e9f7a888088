//! `photon lb site`: HTTPS sites on shared ports.
//!
//! A site is a load balancer whose listeners share their names, certificate, settings and rules, so all
//! other `photon lb` commands work on it.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args, Subcommand, builder::NonEmptyStringValueParser};
use fiberlb_proto::v1::{
    CreateSiteRequest, DeleteCertificateRequest, DeleteLoadBalancerRequest, GetCertificateRequest, HostNames,
    ListPublicAddressesRequest, SiteDefinition,
};
use photon_client::syntax::balancer::SITE_CERTIFICATE;
use photon_runtime::{operator::NonInteractive, output::Row};
use serde::Serialize;
use tonic::Code;

use self::options::SiteOptions;
use super::{Session, balancer, change::Wait, check_response, listener, name_or_id};
use crate::{outcome::report, question::confirm};

mod options;
mod update;

#[derive(Debug, Subcommand)]
pub(super) enum SiteCommand {
    /// Serve host names over HTTPS, with an automatic certificate and a redirect from HTTP.
    #[command(alias = "create")]
    Add(Box<Add>),
    /// List sites.
    List,
    /// Change a site with all its listeners, without a gap. Omitted options keep their values.
    Update(Box<update::Update>),
    /// Make a load balancer with host names a site, so that new listeners get its names and access rules.
    Adopt {
        /// Load balancer name or ID.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        site: String,
    },
    /// Delete a site and the certificate that was created with it. Asks for confirmation on a terminal.
    #[command(alias = "delete")]
    Remove {
        /// Site name or ID.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        site: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        wait: Wait,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("content").args(["members", "redirect"]).required(true).multiple(true))]
pub(super) struct Add {
    /// Host names, e.g. shop.example or '*.shop.example'.
    #[arg(value_name = "HOST", value_delimiter = ',', required = true, value_parser = NonEmptyStringValueParser::new())]
    hosts: Vec<String>,
    /// Do not listen on port 80.
    #[arg(long)]
    https_only: bool,
    /// Log each request; see `photon lb logs`.
    #[arg(long)]
    access_log: bool,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    options: SiteOptions,
}

#[derive(Debug, Serialize)]
struct SiteRow {
    id: String,
    name: String,
    project_id: String,
    project_name: String,
    host_names: Vec<String>,
    protocol_ports: BTreeSet<u32>,
}

impl Row for SiteRow {
    const COLUMNS: &'static [&'static str] = &["SITE", "PROJECT", "HOST NAMES", "PORTS"];

    fn cells(&self) -> Vec<String> {
        let ports: Vec<String> = self.protocol_ports.iter().map(ToString::to_string).collect();
        vec![
            name_or_id(&self.name, &self.id),
            name_or_id(&self.project_name, &self.project_id),
            self.host_names.join(", "),
            ports.join(", "),
        ]
    }
}

pub(super) async fn run(command: SiteCommand, session: &Session) -> Result<()> {
    match command {
        SiteCommand::Add(options) => add(*options, session).await,
        SiteCommand::List => list(session).await,
        SiteCommand::Update(options) => update::run(*options, session).await,
        SiteCommand::Adopt { site } => update::adopt(&site, session).await,
        SiteCommand::Remove { site, yes, wait } => remove(&site, yes, &wait, session).await,
    }
}

impl Session {
    /// Fails if the server is too old for `feature`, which came with the calls for sites.
    pub(super) async fn ensure_knows_site_settings(&self, feature: &str) -> Result<()> {
        let request = self.request(ListPublicAddressesRequest {});
        let response = self.client.address_pools().list_public_addresses(request).await;
        let is_older = response.is_err_and(|status| status.code() == Code::Unimplemented);
        ensure!(!is_older, "{feature} needs a newer FiberLB; upgrade all nodes first");
        Ok(())
    }
}

async fn add(args: Add, session: &Session) -> Result<()> {
    let Add { hosts, https_only, access_log, wait, options } = args;
    let definition = options.definition(true, Some(access_log))?;
    session.ensure_knows_site_settings("adding a site with this version of photon").await?;
    let name = definition.name.clone().unwrap_or_else(|| hosts[0].trim_end_matches('.').to_ascii_lowercase());
    let uses_acme = definition.new_certificate.as_ref().is_some_and(|certificate| certificate.acme.is_some());
    let spec = SiteDefinition {
        host_names: Some(HostNames { names: hosts }),
        https_only: Some(https_only),
        ..definition
    };
    let request = CreateSiteRequest { project: session.project(), spec: Some(spec), no_wait: wait.no_wait };
    let response = session.client.load_balancers().create_site(session.request(request)).await;
    balancer::finish_creation(&name, response, uses_acme, wait, session).await
}

async fn list(session: &Session) -> Result<()> {
    let mut listeners = listener::list_all(session, "").await?;
    listeners.retain(|listener| !listener.host_names.is_empty());
    let mut rows = Vec::new();
    for balancer in balancer::list_all(session).await? {
        let own_listeners = || listeners.iter().filter(|listener| listener.load_balancer_id == balancer.id);
        let names: BTreeSet<&String> = own_listeners().flat_map(|listener| &listener.host_names).collect();
        if !names.is_empty() {
            rows.push(SiteRow {
                host_names: names.into_iter().cloned().collect(),
                protocol_ports: own_listeners().map(|listener| listener.protocol_port).collect(),
                id: balancer.id,
                name: balancer.name,
                project_id: balancer.project_id,
                project_name: balancer.project_name,
            });
        }
    }
    Ok(session.output.rows(&rows)?)
}

async fn remove(site: &str, yes: bool, wait: &Wait, session: &Session) -> Result<()> {
    let listeners = listener::list_all(session, site).await?;
    let is_site = listeners.iter().any(|listener| !listener.host_names.is_empty());
    ensure!(is_site, "{site} is not a site; to delete a load balancer, use `photon lb delete`");
    confirm(
        &format!("This deletes site {site} with its listeners, pools and certificate."),
        yes,
        NonInteractive::Done,
    )?;
    let request = DeleteLoadBalancerRequest {
        project: session.project(),
        load_balancer: site.to_owned(),
        expected_version: 0,
        cascade: true,
    };
    let response = session.client.load_balancers().delete_load_balancer(session.request(request)).await;
    let mut version = check_response(response, || format!("site {site} was not deleted"))?.version;
    let certificates: BTreeSet<String> =
        listeners.into_iter().map(|listener| listener.default_certificate_id).collect();
    for id in certificates.into_iter().filter(|id| !id.is_empty()) {
        // The server deletes the certificate itself, unless the site was never adopted.
        let request = GetCertificateRequest { project: session.project(), certificate: id.clone() };
        let response = session.client.certificates().get_certificate(session.request(request)).await;
        if response.as_ref().is_err_and(|status| status.code() == Code::NotFound) {
            continue;
        }
        let certificate = check_response(response, || format!("certificate {id} cannot be shown"))?;
        if certificate.description != SITE_CERTIFICATE {
            continue;
        }
        let request =
            DeleteCertificateRequest { project: session.project(), certificate: id, expected_version: 0 };
        let response = session.client.certificates().delete_certificate(session.request(request)).await;
        let is_in_use_or_gone = response
            .as_ref()
            .is_err_and(|status| matches!(status.code(), Code::FailedPrecondition | Code::NotFound));
        if !is_in_use_or_gone {
            let error_context =
                || format!("site {site} was deleted, but not its certificate {}", certificate.name);
            version = check_response(response, error_context)?.version;
        }
    }
    session.wait_until_applied(version, wait).await?;
    Ok(report(&format!("deleted {site}"))?)
}
