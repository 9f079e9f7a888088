//! `photon lb site update` and `adopt`.

use anyhow::{Context as _, Result};
use clap::{Args, builder::NonEmptyStringValueParser};
use fiberlb_proto::v1::{
    Certificate, HostNames, LoadBalancerSpec, SiteDefinition, SiteSpec, UpdateLoadBalancerRequest,
    UpdateSiteRequest,
};

use super::options::SiteOptions;
use crate::{
    failure::Misuse,
    lb::{
        Session,
        balancer::report_warnings,
        change::WriteOptions,
        check_response, listener,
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
    /// Order a certificate by ACME. The current one is served until it is issued.
    #[arg(long, conflicts_with = "certificate")]
    acme: bool,
    /// Do not listen on port 80.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    https_only: Option<bool>,
    /// Log each request; see `photon lb logs`.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    access_log: Option<bool>,
    #[command(flatten)]
    write_options: WriteOptions,
    #[command(flatten)]
    options: SiteOptions,
}

pub(super) async fn run(args: Update, session: &Session) -> Result<()> {
    let Update { site: name, hosts, acme, https_only, access_log, write_options, options } = args;
    let spec = SiteDefinition {
        host_names: replacement(&hosts).map(|names| HostNames { names }),
        https_only,
        ..options.definition(acme, access_log)?
    };
    if spec == SiteDefinition::default() {
        return Err(Misuse("nothing to change; give an option such as --host or --member".to_owned()).into());
    }
    session.ensure_knows_site_settings("changing a site with this version of photon").await?;
    let is_ordered = spec.new_certificate.as_ref().is_some_and(|certificate| certificate.acme.is_some());
    let sets_proxies = spec.settings.as_ref().is_some_and(|settings| settings.trusted_proxies.is_some());
    let listeners = listener::list_all(session, &name).await?;
    let https = listeners.iter().find(|listener| !listener.default_certificate_id.is_empty());
    let previous_certificate = match https {
        Some(listener) => Some(session.certificate(&listener.default_certificate_id).await?),
        None => None,
    };

    let wait = &write_options.wait;
    let request = UpdateSiteRequest {
        project: session.project(),
        load_balancer: name.clone(),
        spec: Some(spec),
        expected_version: write_options.if_version,
        no_wait: wait.no_wait,
    };
    session.announce("LoadBalancers/UpdateSite", &request).await;
    let response = session.client.load_balancers().update_site(session.request(request)).await;
    let mut balancer = check_response(response, || format!("site {name} was not changed"))?;
    let site = balancer.site.take().unwrap_or_default();
    report_warnings(&balancer);
    if let Some(listener) = https.or_else(|| listeners.first()) {
        report_dropped("--host", &listener.host_names, &site.host_names);
        let proxies = site.settings.and_then(|settings| settings.trusted_proxies).filter(|_| sets_proxies);
        if let Some(proxies) = proxies {
            report_dropped("--trusted-proxy", &listener.trusted_proxies, &proxies.cidrs);
        }
    }
    session.wait_until_applied(balancer.version, wait).await?;
    let issue_result = match previous_certificate.filter(|previous| previous.id == site.certificate_id) {
        _ if wait.no_wait => Ok(()),
        _ if is_ordered => session.wait_until_issued(&site.certificate_id, "").await?.1,
        Some(previous) => wait_for_new_names(&previous, session).await,
        None => Ok(()),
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
    let request = UpdateLoadBalancerRequest {
        project: session.project(),
        load_balancer: name.to_owned(),
        spec: Some(spec),
        expected_version: 0,
    };
    let response = session.client.load_balancers().update_load_balancer(session.request(request)).await;
    let balancer = check_response(response, || format!("site {name} was not changed"))?;
    let site = balancer.site.context("changing a site needs a newer FiberLB; upgrade all nodes first")?;
    let rules = match site.access_rules.as_slice() {
        [] => "no access rule".to_owned(),
        rules => format!("the access rules {}", rules.join(", ")),
    };
    Ok(report(&format!("{name} is a site for {}, with {rules}", site.host_names.join(", ")))?)
}
