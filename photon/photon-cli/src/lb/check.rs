//! Health check options.

use clap::Args;
use fiberlb_proto::v1::HealthMonitorSpec;
use photon_client::syntax::check::{Check, check};

use crate::convention::duration;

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
