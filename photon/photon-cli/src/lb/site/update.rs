//! `photon lb site update` and `adopt`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{Args, builder::NonEmptyStringValueParser};
use fiberlb_proto::v1::{
    Certificate, CertificateSpec, HostNames, LoadBalancer, LoadBalancerSpec, Site, SiteSpec,
    UpdateLoadBalancerRequest,
};
use time::OffsetDateTime;

use super::SITE_CERTIFICATE;
use crate::{
    failure::Misuse,
    lb::{
        Session,
        change::WriteOptions,
        check_response,
        https::{looks_like_path, read_certificate},
        listener,
        lists::{replacement, report_dropped},
        show,
    },
    outcome::report,
};

#[derive(Debug, Args)]
pub(in crate::lb) struct Update {
    /// Site name or ID.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    site: String,
    /// Host name to serve. Repeatable; replaces the list. The site's own ACME certificate is ordered again.
    #[arg(long = "host", value_name = "NAME", value_delimiter = ',')]
    hosts: Vec<String>,
    /// An existing certificate's name, or a PEM file.
    #[arg(long, value_name = "NAME|FILE", value_parser = NonEmptyStringValueParser::new())]
    certificate: Option<String>,
    /// Private key file. Default: the key in the certificate file.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    /// Name in a `photon dns` zone of the project that resolves to the site. Repeatable; replaces the list, and
    /// an empty string clears it.
    #[arg(long = "dns-name", value_name = "NAME", value_delimiter = ',')]
    dns_names: Vec<String>,
    #[command(flatten)]
    write_options: WriteOptions,
}

impl Update {
    fn spec(&self) -> Result<LoadBalancerSpec> {
        let list = |values: &[String]| replacement(values).map(|names| HostNames { names });
        let mut site = SiteSpec {
            host_names: list(&self.hosts),
            certificate: self.certificate.clone(),
            dns_names: list(&self.dns_names),
        };
        if site == SiteSpec::default() {
            return Err(
                Misuse("nothing to change; give --host, --certificate or --dns-name".to_owned()).into()
            );
        }
        let mut certificates = Vec::new();
        if let Some(file) =
            self.certificate.as_ref().filter(|file| self.key.is_some() || looks_like_path(file))
        {
            // The current certificate may have the site's name, and other sites may use it.
            site.certificate = Some(format!("{}-{}", self.site, OffsetDateTime::now_utc().unix_timestamp()));
            certificates.push(CertificateSpec {
                name: site.certificate.clone(),
                description: Some(SITE_CERTIFICATE.to_owned()),
                ..read_certificate(Path::new(file), self.key.as_deref())?
            });
        }
        Ok(LoadBalancerSpec { site: Some(site), certificates, ..LoadBalancerSpec::default() })
    }
}

pub(super) async fn run(options: Update, session: &Session) -> Result<()> {
    let spec = options.spec()?;
    let listeners = listener::list_all(session, &options.site).await?;
    let https = listeners.iter().find(|listener| !listener.default_certificate_id.is_empty());
    let previous_certificate = match https {
        Some(listener) => Some(session.certificate(&listener.default_certificate_id).await?),
        None => None,
    };
    let (balancer, site) = submit(&options.site, spec, options.write_options.if_version, session).await?;
    if let Some(listener) = https.or_else(|| listeners.first()) {
        report_dropped("--host", &listener.host_names, &site.host_names);
    }
    let wait = &options.write_options.wait;
    session.wait_until_applied(balancer.version, wait).await?;
    let issue_result = match previous_certificate.filter(|previous| previous.id == site.certificate_id) {
        Some(previous) if !wait.no_wait => wait_for_new_names(&previous, session).await,
        _ => Ok(()),
    };
    show::run(&balancer.id, session).await?;
    issue_result
}

/// Waits for the CA if the certificate has been ordered for other names.
async fn wait_for_new_names(previous: &Certificate, session: &Session) -> Result<()> {
    let names = |certificate: &Certificate| certificate.acme.as_ref().map(|acme| acme.dns_names.clone());
    if names(&session.certificate(&previous.id).await?) == names(previous) {
        return Ok(());
    }
    session.wait_until_issued(&previous.id, &previous.fingerprint).await?.1
}

pub(super) async fn adopt(name: &str, session: &Session) -> Result<()> {
    let spec = LoadBalancerSpec { site: Some(SiteSpec::default()), ..LoadBalancerSpec::default() };
    let (_, site) = submit(name, spec, 0, session).await?;
    let rules = match site.access_rules.as_slice() {
        [] => "no access rule".to_owned(),
        rules => format!("the access rules {}", rules.join(", ")),
    };
    Ok(report(&format!("{name} is a site for {}, with {rules}", site.host_names.join(", ")))?)
}

async fn submit(
    name: &str,
    spec: LoadBalancerSpec,
    expected_version: u64,
    session: &Session,
) -> Result<(LoadBalancer, Site)> {
    let request = UpdateLoadBalancerRequest {
        project: session.project(),
        load_balancer: name.to_owned(),
        spec: Some(spec),
        expected_version,
    };
    let response = session.client.load_balancers().update_load_balancer(session.request(request)).await;
    let mut balancer = check_response(response, || format!("site {name} was not changed"))?;
    let site =
        balancer.site.take().context("changing a site needs a newer FiberLB; upgrade all nodes first")?;
    Ok((balancer, site))
}
