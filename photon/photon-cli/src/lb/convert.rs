//! Converts arguments to FiberLB's API types.

use fiberlb_proto::v1::AwaitVersionRequest;
use tonic::{Request, Status};

use crate::{
    connect::FiberLb,
    service::{Follows, Service, Translation},
};

pub(super) const WORDS: Translation = Translation {
    verb: "lb",
    fields: &FIELDS,
    // A check's time-out is at most its interval.
    measures: &["delay_ms"],
    lists: &LISTS,
};

/// The API's fields, and what is typed for them.
const FIELDS: [(&str, &str); 67] = [
    ("host_names", "host name"),
    ("trusted_proxies", "--trusted-proxy"),
    ("replace_forwarded_headers", "--replace-forwarded-headers"),
    ("add_hosts", "member"),
    ("weighted_pools", "--split"),
    ("strip_path_prefix", "--strip-prefix"),
    ("access_log", "--access-log"),
    ("abort_on_close", "--abort-on-close"),
    ("request_headers", "request header"),
    ("response_headers", "response header"),
    ("vip_subnet", "--subnet"),
    ("dns_name", "--dns-name"),
    ("add_groups", "member"),
    ("delay_ms", "--check-interval-ms"),
    ("timeout_ms", "--check-timeout-ms"),
    ("max_retries", "--check-rise"),
    ("max_retries_down", "--check-fall"),
    ("url_path", "--check"),
    ("expected_codes", "--check-codes"),
    ("domain_name", "--check-host"),
    ("monitor_address", "--check-at"),
    ("connection_limit", "--connection-limit"),
    ("timeout_client_data_ms", "--timeout-client-data-ms"),
    ("timeout_member_connect_ms", "--timeout-member-connect-ms"),
    ("timeout_member_data_ms", "--timeout-member-data-ms"),
    ("default_pool", "--pool"),
    ("allowed_cidrs", "--allow"),
    ("client_request_limit", "--client-request-limit"),
    ("client_connection_limit", "--client-connection-limit"),
    ("cookie_name", "--persistence"),
    ("redirect_pool", "--to-pool"),
    ("redirect_url", "--to-url"),
    ("redirect_prefix", "--to-prefix"),
    ("redirect_http_code", "--code"),
    ("position", "--position"),
    // Of a rule.
    ("value", "--if"),
    ("default_certificate", "--certificate"),
    ("sni_certificates", "--sni-certificate"),
    ("certificate", "--certificate"),
    ("private_key", "--key"),
    ("ca", "--ca"),
    ("acme", "--acme"),
    ("crl", "--crl"),
    ("client_authentication", "--client-authentication"),
    ("client_ca", "--client-ca"),
    ("client_crl", "--client-crl"),
    ("client_certificate_headers", "--client-certificate-header"),
    ("hsts_max_age_s", "--hsts-max-age-s"),
    ("hsts_include_subdomains", "--hsts-include-subdomains"),
    ("hsts_preload", "--hsts-preload"),
    ("tls_enabled", "--tls"),
    ("tls_ca", "--tls-ca"),
    ("tls_crl", "--tls-crl"),
    ("tls_server_name", "--tls-server-name"),
    ("tls_versions", "--tls-version"),
    ("tls_ciphers", "--tls-ciphers"),
    ("alpn_protocols", "--tls-alpn"),
    ("proxy_protocol", "--proxy-protocol"),
    ("proxy_protocol_from", "--proxy-protocol-from"),
    ("vip_address", "--address"),
    ("address_pool", "--address-pool"),
    ("first_address", "--range"),
    ("last_address", "--range"),
    ("interface", "--interface"),
    ("machines", "--machine"),
    ("protocol_port", "port"),
    ("address", "member"),
];

/// How FiberLB begins to say that something is not there, and the command that shows what is.
const LISTS: [(&str, &str); 9] = [
    ("there is no project", "photon project list"),
    ("there is no load balancer", "photon lb list"),
    ("there is no listener", "photon lb listener list"),
    ("there is no pool", "photon lb pool list"),
    ("there is no policy", "photon lb policy list LISTENER"),
    ("there is no member", "photon lb member list POOL"),
    ("there is no certificate", "photon lb certificate list"),
    ("there is no address pool", "photon lb address-pool list"),
    ("there is no node", "photon lb machine list"),
];

impl Service for FiberLb {
    const WORDS: Translation = WORDS;

    fn request<T>(&self, message: T) -> Request<T> {
        // That of the client itself.
        Self::request(self, message)
    }
}

impl Follows for FiberLb {
    async fn behind(&self, version: u64, wait_ms: u32) -> Result<Vec<String>, Status> {
        let request = self.request(AwaitVersionRequest { version, wait_ms });
        Ok(self.machines().await_version(request).await?.into_inner().waiting_for)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_out_of_a_check_is_measured_by_its_interval() {
        let refused = Status::invalid_argument(
            "pools[0].timeout_ms: 9 is not accepted; accepted: 1 to delay_ms, which is 5",
        );
        assert_eq!(
            WORDS.explain(refused).message(),
            "--check-timeout-ms: 9 is not accepted; accepted: 1 to --check-interval-ms, which is 5"
        );
    }
}
