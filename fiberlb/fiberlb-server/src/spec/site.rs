//! The parts that a site consists of, as the specs of a load balancer, its listeners and its pool. Pure.

use fiberlb_proto::v1::{
    self, AcmeSpec, CertificateSpec, Cidrs, CompareType, HealthMonitorSpec, HealthMonitorType,
    ListenerProtocol, ListenerSpec, LoadBalancerSpec, PolicyRule, PolicyRules, PolicySpec, PoolProtocol,
    PoolSpec, RuleType, SiteDefinition, SiteMembers, SiteSpec,
};

use super::{InvalidField, Privileges, quoted};
use crate::{
    metadata::sites::{REDIRECT_POLICY, SITE_CERTIFICATE, SiteSettings},
    plan::{HTTP_PORT, HTTPS_PORT},
};

/// How long a new site waits for a quiet application, or for a paused download.
const QUIET_TIMEOUT_MS: u64 = 3_600_000;
const PERMANENT_REDIRECT: u32 = 308;

/// The name of a new site.
pub(crate) fn name(spec: &SiteDefinition) -> Result<String, InvalidField> {
    let first_host = spec.host_names.as_ref().and_then(|list| list.names.first());
    let first_host =
        first_host.ok_or_else(|| InvalidField::new("host_names", "nothing", "at least one name"))?;
    let name = spec.name.clone().filter(|name| !name.is_empty());
    Ok(name.unwrap_or_else(|| first_host.trim_end_matches('.').to_ascii_lowercase()))
}

/// The load balancer's own part of a site. `certificate_name` is for the certificate that the request creates.
pub(crate) fn balancer(
    spec: &SiteDefinition,
    hosts: &[String],
    certificate_name: &str,
) -> Result<LoadBalancerSpec, InvalidField> {
    if let Some(existing) = spec.certificate.as_ref().filter(|_| spec.new_certificate.is_some()) {
        return Err(InvalidField::new(
            "certificate",
            quoted(existing),
            "no value together with new_certificate",
        ));
    }
    let new_certificate = spec.new_certificate.clone().map(|mut certificate| {
        certificate.name.get_or_insert_with(|| certificate_name.to_owned());
        certificate.description = Some(SITE_CERTIFICATE.to_owned());
        if let Some(acme) = certificate.acme.as_mut().filter(|acme| acme.dns_names.is_empty()) {
            acme.dns_names = hosts.to_vec();
        }
        certificate
    });
    let site = SiteSpec {
        host_names: spec.host_names.clone(),
        certificate: new_certificate
            .as_ref()
            .map_or_else(|| spec.certificate.clone(), |new| new.name.clone()),
        dns_names: spec.dns_names.clone(),
    };
    Ok(LoadBalancerSpec {
        name: spec.name.clone(),
        certificates: new_certificate.into_iter().collect(),
        site: Some(site),
        replace_dns_records: spec.replace_dns_records,
        ..LoadBalancerSpec::default()
    })
}

/// A new site's load balancer with its certificate, pool and listeners.
pub(crate) fn assemble(spec: &SiteDefinition) -> Result<LoadBalancerSpec, InvalidField> {
    let name = name(spec)?;
    let hosts = spec.host_names.clone().unwrap_or_default().names;
    let mut spec = spec.clone();
    if spec.certificate.is_none() {
        let order = || CertificateSpec { acme: Some(AcmeSpec::default()), ..CertificateSpec::default() };
        spec.new_certificate.get_or_insert_with(order);
    }
    let members = members(&spec)?.cloned().unwrap_or_default();
    let mut pool = pool(&spec)?;
    pool.name = Some(name.clone());
    pool.health_monitor.get_or_insert_with(HealthMonitorSpec::default);
    let pool = PoolSpec {
        members: members.members,
        add_groups: members.groups,
        add_hosts: members.hosts,
        bucket: members.bucket,
        ..pool
    };
    let https = ListenerSpec {
        protocol: ListenerProtocol::TerminatedHttps.into(),
        ..listener(&name, HTTPS_PORT, name.clone())
    };
    let http = (!spec.https_only()).then(|| http_listener(&name, name.clone()));
    Ok(LoadBalancerSpec {
        name: Some(name.clone()),
        vip_address: spec.vip_address.clone(),
        address_pool: spec.address_pool.clone(),
        listeners: [https].into_iter().chain(http).collect(),
        pools: vec![pool],
        ..balancer(&spec, &hosts, &name)?
    })
}

fn listener(site: &str, port: u16, pool: String) -> ListenerSpec {
    ListenerSpec {
        name: Some(format!("{site}-{port}")),
        protocol_port: Some(port.into()),
        default_pool: Some(pool),
        ..ListenerSpec::default()
    }
}

/// The listener on port 80, which redirects to HTTPS.
pub(crate) fn http_listener(site: &str, pool: String) -> ListenerSpec {
    ListenerSpec { policies: vec![redirect("to-https", "https://{host}")], ..listener(site, HTTP_PORT, pool) }
}

/// The policy with which a site redirects all requests.
pub(crate) fn redirect_policy(prefix: &str) -> PolicySpec {
    redirect(REDIRECT_POLICY, prefix)
}

fn redirect(name: &str, prefix: &str) -> PolicySpec {
    let any_path = PolicyRule {
        r#type: RuleType::Path.into(),
        compare_type: CompareType::StartsWith.into(),
        value: "/".to_owned(),
        ..PolicyRule::default()
    };
    PolicySpec {
        name: Some(name.to_owned()),
        redirect_prefix: Some(prefix.to_owned()),
        redirect_http_code: Some(PERMANENT_REDIRECT),
        rules: Some(PolicyRules { rules: vec![any_path] }),
        ..PolicySpec::default()
    }
}

/// The requested members, if they are to be set.
pub(crate) fn members(spec: &SiteDefinition) -> Result<Option<&SiteMembers>, InvalidField> {
    let Some(members) = &spec.members else { return Ok(None) };
    let has_servers = !(members.members.is_empty() && members.groups.is_empty() && members.hosts.is_empty());
    if has_servers && !members.bucket.is_empty() {
        return Err(InvalidField::new("bucket", quoted(&members.bucket), "either a bucket or other members"));
    }
    Ok(Some(members))
}

/// The requested settings of the site's pool, without members.
pub(crate) fn pool(spec: &SiteDefinition) -> Result<PoolSpec, InvalidField> {
    let mut pool = spec.pool.clone().unwrap_or_default();
    let list_lengths = [
        pool.members.len(),
        pool.add_groups.len(),
        pool.remove_groups.len(),
        pool.add_hosts.len(),
        pool.remove_hosts.len(),
        pool.bucket.len(),
    ];
    if list_lengths.into_iter().any(|length| length > 0) {
        return Err(InvalidField::new(
            "pool",
            "members",
            "only settings; a site's members have their own field",
        ));
    }
    let is_grpc = pool.health_monitor.as_ref().is_some_and(|check| check.r#type() == HealthMonitorType::Grpc);
    if is_grpc && pool.protocol() == PoolProtocol::Unspecified {
        pool.protocol = PoolProtocol::H2.into();
    }
    Ok(pool)
}

/// Validates a site's requested settings, and merges them into the current ones or into the defaults.
pub(crate) fn settings(
    requested: Option<&v1::SiteSettings>,
    current: Option<SiteSettings>,
    privileges: Privileges<'_>,
) -> Result<SiteSettings, InvalidField> {
    let mut template = super::new_listener(HTTP_PORT, Privileges { is_operator: true, ..privileges })?;
    let defaults = || SiteSettings {
        replaces_forwarded: true,
        client_pause_timeout_ms: Some(QUIET_TIMEOUT_MS),
        member_data_timeout_ms: QUIET_TIMEOUT_MS,
        ..SiteSettings::of(&template)
    };
    current.unwrap_or_else(defaults).write_to(&mut template);
    let mut spec = ListenerSpec::default();
    inherit(&mut spec, requested.cloned().unwrap_or_default());
    Ok(SiteSettings::of(&super::listener(&spec, Some(template), privileges)?))
}

/// Fills in the settings that a listener's spec leaves open.
pub(crate) fn inherit(spec: &mut ListenerSpec, settings: v1::SiteSettings) {
    let has_proxies = |proxies: &Option<Cidrs>| proxies.as_ref().is_some_and(|list| !list.cidrs.is_empty());
    if spec.replace_forwarded_headers.is_none() {
        // Trusting a proxy implies replacing the other clients' headers.
        let is_implied = has_proxies(&spec.trusted_proxies) || has_proxies(&settings.trusted_proxies);
        spec.replace_forwarded_headers =
            settings.replace_forwarded_headers.or_else(|| is_implied.then_some(true));
    }
    if spec.trusted_proxies.is_none() && spec.replace_forwarded_headers != Some(false) {
        spec.trusted_proxies = settings.trusted_proxies;
    }
    spec.access_log = spec.access_log.or(settings.access_log);
    spec.compression = spec.compression.or(settings.compression);
    spec.timeout_client_data_ms = spec.timeout_client_data_ms.or(settings.timeout_client_data_ms);
    spec.timeout_client_pause_ms = spec.timeout_client_pause_ms.or(settings.timeout_client_pause_ms);
    spec.timeout_member_connect_ms = spec.timeout_member_connect_ms.or(settings.timeout_member_connect_ms);
    spec.timeout_member_data_ms = spec.timeout_member_data_ms.or(settings.timeout_member_data_ms);
    spec.timeout_tunnel_ms = spec.timeout_tunnel_ms.or(settings.timeout_tunnel_ms);
    spec.request_body_limit = spec.request_body_limit.or(settings.request_body_limit);
}

impl From<&SiteSettings> for v1::SiteSettings {
    fn from(settings: &SiteSettings) -> Self {
        let cidrs = settings.trusted_proxies.iter().map(ToString::to_string).collect();
        Self {
            replace_forwarded_headers: Some(settings.replaces_forwarded),
            trusted_proxies: Some(Cidrs { cidrs }),
            access_log: Some(settings.access_log),
            compression: Some(settings.compresses),
            timeout_client_data_ms: Some(settings.client_data_timeout_ms),
            timeout_client_pause_ms: Some(settings.client_pause_timeout_ms.unwrap_or_default()),
            timeout_member_connect_ms: Some(settings.member_connect_timeout_ms),
            timeout_member_data_ms: Some(settings.member_data_timeout_ms),
            timeout_tunnel_ms: settings.tunnel_timeout_ms,
            request_body_limit: Some(settings.body_bytes_max),
        }
    }
}
