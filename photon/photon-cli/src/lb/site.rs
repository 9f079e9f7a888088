//! `photon lb site`: HTTPS sites on shared ports.
//!
//! A site is a load balancer whose listeners share their host names, certificate and access rules, so all
//! other `photon lb` commands work on it.

use std::{collections::BTreeSet, net::IpAddr, path::PathBuf};

use anyhow::{Result, ensure};
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use fiberlb_proto::v1::{
    CompareType, DeleteCertificateRequest, DeleteLoadBalancerRequest, GetCertificateRequest, HostNames,
    LoadBalancerSpec, PolicyRule, PolicyRules, PolicySpec, PoolSpec, RuleType, SiteSpec,
};
use photon_runtime::{operator::NonInteractive, output::Row};
use serde::Serialize;
use tonic::Code;

use super::{
    Session,
    acme::ChallengeArgs,
    balancer,
    change::Wait,
    check::CheckArgs,
    check_response,
    client_options::WebOptions,
    https::Identity,
    listener,
    lists::replacement,
    name_or_id,
    parse::{self, Port},
    target::{self, Target},
    tls::PoolTlsArgs,
    transport::{self, BackendProtocol},
};
use crate::{outcome::report, question::confirm};

mod update;

/// The description that marks a certificate for deletion with its last site.
pub(crate) const SITE_CERTIFICATE: &str = "created with a site";

#[derive(Debug, Subcommand)]
pub(super) enum SiteCommand {
    /// Serve host names over HTTPS, with an automatic certificate and a redirect from HTTP.
    #[command(alias = "create")]
    Add(Box<Add>),
    /// List sites.
    List,
    /// Change a site's host names, certificate or DNS names on all its listeners.
    Update(update::Update),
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
pub(super) struct Add {
    /// Host names, e.g. shop.example or '*.shop.example'.
    #[arg(value_name = "HOST", value_delimiter = ',', required = true, value_parser = NonEmptyStringValueParser::new())]
    hosts: Vec<String>,
    /// Backend server, as for `photon lb create`. Repeatable or comma-separated.
    #[arg(long = "member", value_name = "ADDRESS:PORT", value_parser = Target::parse, value_delimiter = ',', required = true)]
    members: Vec<Target>,
    /// Name of the load balancer, pool and certificate. Default: the first host name.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// An existing certificate's name, or a PEM file. Default: order one by ACME.
    #[arg(long, value_name = "NAME|FILE")]
    certificate: Option<String>,
    /// Private key file. Default: the key in the certificate file.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    #[command(flatten)]
    challenge: ChallengeArgs,
    /// Name in a `photon dns` zone of the project that resolves to the site. Repeatable or comma-separated.
    #[arg(long = "dns-name", value_name = "NAME", value_delimiter = ',')]
    dns_names: Vec<String>,
    /// Backend protocol: http, or h2 for gRPC servers. Default: h2 with `--check grpc`, otherwise http.
    #[arg(long, value_enum, ignore_case = true, hide_possible_values = true)]
    protocol: Option<BackendProtocol>,
    /// Do not listen on port 80.
    #[arg(long)]
    https_only: bool,
    /// Listen only on this address, which other sites may have too. Operators only. Default: all addresses of
    /// every node.
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Accept forwarding headers from this CIDR, such as a CDN's. Repeatable or comma-separated.
    #[arg(long = "trusted-proxy", value_name = "CIDR", value_delimiter = ',')]
    trusted_proxies: Vec<String>,
    /// Log each request; see `photon lb logs`.
    #[arg(long)]
    access_log: bool,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten, next_help_heading = "Health checks")]
    check: CheckArgs,
    #[command(flatten, next_help_heading = "TLS with members")]
    tls: PoolTlsArgs,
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
        SiteCommand::Update(options) => update::run(options, session).await,
        SiteCommand::Adopt { site } => update::adopt(&site, session).await,
        SiteCommand::Remove { site, yes, wait } => remove(&site, yes, &wait, session).await,
    }
}

async fn add(options: Add, session: &Session) -> Result<()> {
    parse::ensure_unique(&options.members)?;
    let name = options.name.unwrap_or_else(|| options.hosts[0].trim_end_matches('.').to_ascii_lowercase());
    let numbers: &[u16] = if options.https_only { &[443] } else { &[443, 80] };
    let ports: Vec<Port> = numbers.iter().map(|&number| Port { number, protocol: None }).collect();
    let mut listeners: Vec<_> =
        ports.iter().map(|port| transport::listener_spec(*port, &name, &ports)).collect();
    options.challenge.ensure_supported(session).await?;
    let identity = Identity::for_hosts(options.certificate, options.key, &options.hosts, options.challenge);
    let uses_acme = identity.uses_acme();
    let mut certificate = identity.apply(&name, &ports, &mut listeners)?;
    if let Some(certificate) = &mut certificate {
        certificate.description = Some(SITE_CERTIFICATE.to_owned());
    }
    let site = SiteSpec {
        host_names: Some(HostNames { names: options.hosts.clone() }),
        certificate: listeners.iter().find_map(|listener| listener.default_certificate.clone()),
        dns_names: replacement(&options.dns_names).map(|names| HostNames { names }),
    };
    let web = WebOptions {
        hosts: options.hosts,
        replace_forwarded_headers: Some(true),
        trusted_proxies: options.trusted_proxies,
    };
    web.ensure_supported(session).await?;
    for listener in &mut listeners {
        web.apply(listener);
        listener.access_log = Some(options.access_log);
        if listener.default_certificate.is_none() {
            listener.policies.push(https_redirect());
        }
    }
    let pool = PoolSpec {
        name: Some(name.clone()),
        protocol: BackendProtocol::to_proto(options.protocol.or_else(|| options.check.implied_protocol())),
        fail_open: options.check.fail_open,
        close_on_down: options.check.close_on_down,
        health_monitor: Some(options.check.spec()),
        tls: options.tls.spec(),
        ..target::pool(&options.members)
    };
    let spec = LoadBalancerSpec {
        name: Some(name),
        vip_address: options.address.map(|address| address.to_string()),
        site: Some(site),
        listeners,
        pools: vec![pool],
        certificates: certificate.into_iter().collect(),
        ..LoadBalancerSpec::default()
    };
    balancer::submit(spec, uses_acme, options.wait, session).await
}

pub(crate) fn https_redirect() -> PolicySpec {
    let any_path = PolicyRule {
        r#type: RuleType::Path.into(),
        compare_type: CompareType::StartsWith.into(),
        value: "/".to_owned(),
        ..PolicyRule::default()
    };
    PolicySpec {
        name: Some("to-https".to_owned()),
        redirect_prefix: Some("https://{host}".to_owned()),
        redirect_http_code: Some(308),
        rules: Some(PolicyRules { rules: vec![any_path] }),
        ..PolicySpec::default()
    }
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
