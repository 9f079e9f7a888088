//! The options that `photon lb site add` and `update` share.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use anyhow::Result;
use clap::{Args, builder::NonEmptyStringValueParser};
use fiberlb_proto::v1::{
    CertificateSpec, Cidrs, HealthMonitorSpec, HostNames, PoolSpec, SiteDefinition, SiteMembers, SiteSettings,
};

use crate::{
    convention::duration,
    lb::{
        acme::ChallengeArgs,
        check::CheckArgs,
        https::{looks_like_path, read_certificate},
        lists::replacement,
        target::{self, Target},
        tls::PoolTlsArgs,
        transport::BackendProtocol,
    },
    storage::parse_size,
};

#[derive(Debug, Args)]
pub(super) struct SiteOptions {
    /// Backend server, as for `photon lb create`, or bucket:NAME for static files. Repeatable or
    /// comma-separated; replaces the list.
    #[arg(long = "member", value_name = "ADDRESS:PORT", value_parser = Target::parse, value_delimiter = ',')]
    members: Vec<Target>,
    /// Redirect all requests to this URL, followed by their path and query. An empty string ends that.
    #[arg(long, value_name = "URL")]
    redirect: Option<String>,
    /// Name of the site. Default: the first host name.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// An existing certificate's name, or a PEM file. Default: order one by ACME.
    #[arg(long, value_name = "NAME|FILE", value_parser = NonEmptyStringValueParser::new())]
    certificate: Option<String>,
    /// Private key file. Default: the key in the certificate file.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    #[command(flatten)]
    challenge: ChallengeArgs,
    /// Name in a `photon dns` zone of the project that resolves to the site. Repeatable or comma-separated;
    /// replaces the list, and an empty string clears it.
    #[arg(long = "dns-name", value_name = "NAME", value_delimiter = ',')]
    dns_names: Vec<String>,
    /// Replace the A, AAAA and CNAME records that the new DNS names have, without a gap.
    #[arg(long)]
    replace_dns_records: bool,
    /// Backend protocol: http, or h2 for gRPC servers. Default: h2 with `--check grpc`, otherwise http.
    #[arg(long, value_enum, ignore_case = true, hide_possible_values = true)]
    protocol: Option<BackendProtocol>,
    /// Listen only on this address, which other sites may have too. Operators only. Default: all, which is all
    /// addresses of every node.
    #[arg(long, value_name = "IP|all", value_parser = address)]
    address: Option<String>,
    /// Allocate a virtual IP from this pool; it fails over between nodes.
    #[arg(long, value_name = "NAME", conflicts_with = "address")]
    address_pool: Option<String>,
    /// Accept forwarding headers from this CIDR, such as a CDN's. Repeatable or comma-separated; replaces the
    /// list, and an empty string clears it.
    #[arg(long = "trusted-proxy", value_name = "CIDR", value_delimiter = ',')]
    trusted_proxies: Vec<String>,
    /// Compress text with zstd or gzip. Default: true for a bucket, otherwise false.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    compression: Option<bool>,
    #[command(flatten, next_help_heading = "Limits")]
    limits: Limits,
    #[command(flatten, next_help_heading = "Health checks")]
    check: CheckArgs,
    #[command(flatten, next_help_heading = "TLS with members")]
    tls: PoolTlsArgs,
}

#[derive(Debug, Args)]
struct Limits {
    /// How long a client may be idle or stall a request. Default: 50s.
    #[arg(long = "timeout-client-data", value_name = "DURATION", value_parser = duration::milliseconds)]
    timeout_client_data_ms: Option<u64>,
    /// How long a client may pause once its response has begun. Default: 1h.
    #[arg(long = "timeout-client-pause", value_name = "DURATION", value_parser = duration::milliseconds)]
    timeout_client_pause_ms: Option<u64>,
    /// Member connection timeout. Default: 5s.
    #[arg(long = "timeout-member-connect", value_name = "DURATION", value_parser = duration::milliseconds)]
    timeout_member_connect_ms: Option<u64>,
    /// How long a member may be quiet. Default: 1h.
    #[arg(long = "timeout-member-data", value_name = "DURATION", value_parser = duration::milliseconds)]
    timeout_member_data_ms: Option<u64>,
    /// Inactivity timeout of WebSockets and event streams. Default: 1h.
    #[arg(long = "timeout-tunnel", value_name = "DURATION", value_parser = duration::milliseconds)]
    timeout_tunnel_ms: Option<u64>,
    /// Maximum size of a request body, e.g. 10MiB; 0: unlimited. Larger requests get 413. Default: 0.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    request_body_limit: Option<u64>,
}

/// Returns the API's form, in which an empty string stands for all addresses.
fn address(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.eq_ignore_ascii_case("all") {
        return Ok(String::new());
    }
    text.parse::<IpAddr>()
        .map(|address| address.to_string())
        .map_err(|_invalid| "expected an IP address or all")
}

impl SiteOptions {
    /// Returns what the options set. With `uses_acme`, a certificate is ordered unless they name one.
    pub(super) fn definition(self, uses_acme: bool, access_log: Option<bool>) -> Result<SiteDefinition> {
        target::ensure_compatible(&self.members)?;
        let members = target::pool(&self.members);
        let members = (!self.members.is_empty()).then_some(SiteMembers {
            members: members.members,
            groups: members.add_groups,
            hosts: members.add_hosts,
            bucket: members.bucket,
        });
        let pool = PoolSpec {
            protocol: BackendProtocol::to_proto(self.protocol),
            fail_open: self.check.fail_open,
            close_on_down: self.check.close_on_down,
            health_monitor: Some(self.check.spec()).filter(|spec| *spec != HealthMonitorSpec::default()),
            tls: self.tls.spec(),
            ..PoolSpec::default()
        };
        let settings = SiteSettings {
            replace_forwarded_headers: None,
            trusted_proxies: replacement(&self.trusted_proxies).map(|cidrs| Cidrs { cidrs }),
            access_log,
            compression: self.compression,
            timeout_client_data_ms: self.limits.timeout_client_data_ms,
            timeout_client_pause_ms: self.limits.timeout_client_pause_ms,
            timeout_member_connect_ms: self.limits.timeout_member_connect_ms,
            timeout_member_data_ms: self.limits.timeout_member_data_ms,
            timeout_tunnel_ms: self.limits.timeout_tunnel_ms,
            request_body_limit: self.limits.request_body_limit,
        };
        let mut definition = SiteDefinition {
            name: self.name,
            dns_names: replacement(&self.dns_names).map(|names| HostNames { names }),
            replace_dns_records: self.replace_dns_records,
            vip_address: self.address,
            address_pool: self.address_pool.unwrap_or_default(),
            members,
            pool: Some(pool).filter(|pool| *pool != PoolSpec::default()),
            redirect_prefix: self.redirect,
            settings: Some(settings).filter(|settings| *settings != SiteSettings::default()),
            ..SiteDefinition::default()
        };
        match self.certificate {
            Some(certificate) => {
                // This refuses the options of an order.
                self.challenge.spec(Vec::new())?;
                if self.key.is_some() || looks_like_path(&certificate) {
                    definition.new_certificate =
                        Some(read_certificate(Path::new(&certificate), self.key.as_deref())?);
                } else {
                    definition.certificate = Some(certificate);
                }
            }
            None if uses_acme || self.challenge.is_given() => {
                let acme = Some(self.challenge.order());
                definition.new_certificate = Some(CertificateSpec { acme, ..CertificateSpec::default() });
            }
            None => {}
        }
        Ok(definition)
    }
}
