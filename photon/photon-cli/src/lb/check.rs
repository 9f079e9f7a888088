//! Health check options.

use clap::Args;
use fiberlb_proto::v1::{HealthMonitorSpec, HealthMonitorType};

use crate::convention::duration;

/// The value of `--check`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Check {
    None,
    Tcp,
    /// An HTTP request, with an optional path.
    Http(Option<String>),
    /// An HTTPS request, with an optional path.
    Https(Option<String>),
    Tls,
    Udp,
    Grpc,
}

impl Check {
    /// Returns the monitor's type and path.
    pub(crate) fn into_proto(self) -> (HealthMonitorType, Option<String>) {
        match self {
            Self::None => (HealthMonitorType::None, None),
            Self::Tcp => (HealthMonitorType::Tcp, None),
            Self::Http(path) => (HealthMonitorType::Http, path),
            Self::Https(path) => (HealthMonitorType::Https, path),
            Self::Tls => (HealthMonitorType::TlsHello, None),
            Self::Udp => (HealthMonitorType::UdpConnect, None),
            Self::Grpc => (HealthMonitorType::Grpc, None),
        }
    }
}

/// Health check options for a pool's members.
#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    /// Health check type: `tcp` (connect), `http:/PATH` or `https:/PATH` (request), `tls` (handshake), `grpc`
    /// (gRPC health service), `udp` (healthy unless datagrams are refused) or `none`. Default: tcp; udp for
    /// UDP members.
    #[arg(long, value_name = "MODE", value_parser = check)]
    check: Option<Check>,
    /// Check interval. Default: 5s.
    #[arg(long = "check-interval", alias = "check-interval-ms", value_name = "DURATION")]
    #[arg(value_parser = duration::milliseconds)]
    check_interval_ms: Option<u64>,
    /// Check timeout. Default: 2s, or the interval if shorter.
    #[arg(long = "check-timeout", alias = "check-timeout-ms", value_name = "DURATION")]
    #[arg(value_parser = duration::milliseconds)]
    check_timeout_ms: Option<u64>,
    /// Consecutive successes before a member is marked up. Default: 2.
    #[arg(long, value_name = "COUNT")]
    check_rise: Option<u32>,
    /// Consecutive failures before a member is marked down. Default: 3.
    #[arg(long, value_name = "COUNT")]
    check_fall: Option<u32>,
    /// Expected status codes for HTTP checks, e.g. 200,202 or 200-204. Default: 200.
    #[arg(long, value_name = "CODES")]
    check_codes: Option<String>,
    /// Host header for HTTP checks. Default: the member's host name or address.
    #[arg(long, value_name = "HOST")]
    check_host: Option<String>,
    /// Send traffic to all members while fewer than 10% are up. Use false for a database primary. Default:
    /// true.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    pub(super) fail_open: Option<bool>,
    /// Close a member's connections when it is marked down. Default: false.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    pub(super) close_on_down: Option<bool>,
}

impl CheckArgs {
    /// Builds the spec. Omitted options get their defaults in a new pool and keep their values in an existing
    /// one.
    pub(super) fn spec(self) -> HealthMonitorSpec {
        let (kind, url_path) = self.check.map(Check::into_proto).unwrap_or_default();
        HealthMonitorSpec {
            r#type: kind.into(),
            delay_ms: self.check_interval_ms,
            timeout_ms: self.check_timeout_ms,
            max_retries: self.check_rise,
            max_retries_down: self.check_fall,
            http_method: None,
            url_path,
            expected_codes: self.check_codes,
            domain_name: self.check_host,
            ..HealthMonitorSpec::default()
        }
    }
}

pub(crate) fn check(text: &str) -> Result<Check, &'static str> {
    let (kind, path) = text.split_once(':').map_or((text, None), |(kind, path)| (kind, Some(path)));
    match (kind.to_ascii_lowercase().as_str(), path) {
        ("none", None) => Ok(Check::None),
        ("tcp", None) => Ok(Check::Tcp),
        ("tls", None) => Ok(Check::Tls),
        ("udp", None) => Ok(Check::Udp),
        ("grpc", None) => Ok(Check::Grpc),
        ("http", None) => Ok(Check::Http(None)),
        ("https", None) => Ok(Check::Https(None)),
        // Only a path is accepted, not a full URL.
        ("http", Some(path)) if is_path(path) => Ok(Check::Http(Some(path.to_owned()))),
        ("https", Some(path)) if is_path(path) => Ok(Check::Https(Some(path.to_owned()))),
        _ => Err("expected tcp, tls, udp, grpc, none, or http: or https: and a path, such as http:/health"),
    }
}

fn is_path(text: &str) -> bool {
    text.starts_with('/') && !text.starts_with("//")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_check_type_and_path() {
        assert_eq!(
            (check("tcp"), check("TCP"), check("none")),
            (Ok(Check::Tcp), Ok(Check::Tcp), Ok(Check::None))
        );
        assert_eq!(check("http"), Ok(Check::Http(None)));
        assert_eq!(check("http:/health?full=1:2"), Ok(Check::Http(Some("/health?full=1:2".to_owned()))));
        assert_eq!(check("https:/health"), Ok(Check::Https(Some("/health".to_owned()))));
        assert_eq!(
            (check("tls"), check("udp"), check("grpc")),
            (Ok(Check::Tls), Ok(Check::Udp), Ok(Check::Grpc))
        );
        for invalid in ["", "http:", "http:health", "tls:/health", "http://10.0.0.5/health", "tcp:80"] {
            assert!(check(invalid).is_err(), "{invalid}");
        }
    }
}
