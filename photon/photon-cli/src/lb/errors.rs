//! Translates FiberLB's error messages into the CLI's terms, and implements the shared service traits for its
//! client.

use fiberlb_proto::v1::AwaitVersionRequest;
use photon_client::interruptions::{self, Announcer};
use tonic::{Request, Status};

use crate::{
    connect::FiberLb,
    service::{Service, Translation, VersionedService},
};

pub(super) const TRANSLATION: Translation = Translation {
    subcommand: "lb",
    fields: &FIELDS,
    // Errors cite this field as a limit: a check's timeout must not exceed its interval.
    referenced_fields: &["delay_ms"],
    list_hints: &LIST_HINTS,
};

/// Maps each API field to the corresponding CLI option or argument.
const FIELDS: [(&str, &str); 88] = [
    ("timeout_client_pause_ms", "--timeout-client-pause (ms)"),
    ("compression", "--compression"),
    ("hosts", "--host"),
    ("paths", "--path"),
    ("except_paths", "--except-path"),
    ("except_methods", "--except-method"),
    ("dns_names", "--dns-name"),
    ("denied_cidrs", "--deny"),
    ("no_login_cidrs", "--no-login-from"),
    ("htpasswd", "--htpasswd"),
    ("user_header", "--user-header"),
    ("auth_pool", "--forward-auth"),
    ("auth_path", "--auth-path"),
    ("auth_headers", "--auth-header"),
    ("challenge", "--acme-challenge"),
    ("dns_alias", "--acme-dns-alias"),
    ("directory", "--directory"),
    ("contact", "--contact"),
    ("roots", "--roots"),
    ("timeout_tunnel_ms", "--timeout-tunnel (ms)"),
    ("request_body_limit", "--request-body-limit"),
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
    ("delay_ms", "--check-interval (ms)"),
    ("timeout_ms", "--check-timeout (ms)"),
    ("max_retries", "--check-rise"),
    ("max_retries_down", "--check-fall"),
    ("url_path", "--check"),
    ("expected_codes", "--check-codes"),
    ("domain_name", "--check-host"),
    ("monitor_address", "--check-at"),
    ("connection_limit", "--connection-limit"),
    ("timeout_client_data_ms", "--timeout-client-data (ms)"),
    ("timeout_member_connect_ms", "--timeout-member-connect (ms)"),
    ("timeout_member_data_ms", "--timeout-member-data (ms)"),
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
    // The `value` of a policy rule.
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
    ("hsts_max_age_s", "--hsts-max-age (s)"),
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
    ("machines", "--node"),
    ("protocol_port", "port"),
    ("address", "member"),
];

/// Maps each kind of resource to the command that lists it.
const LIST_HINTS: [(&str, &str); 9] = [
    ("project", "photon project list"),
    ("load_balancer", "photon lb list"),
    ("listener", "photon lb listener list"),
    ("pool", "photon lb pool list"),
    ("policy", "photon lb policy list LISTENER"),
    ("member", "photon lb member list POOL"),
    ("certificate", "photon lb certificate list"),
    ("address_pool", "photon lb address-pool list"),
    ("node", "photon node list --service lb"),
];

impl Service for FiberLb {
    const TRANSLATION: Translation = TRANSLATION;
    const ASSESSOR: interruptions::Service = interruptions::Service::FiberLb;

    fn announcer(&self) -> &Announcer {
        &self.announcer
    }

    fn request<T>(&self, message: T) -> Request<T> {
        // Calls the inherent method, so this does not recurse.
        Self::request(self, message)
    }
}

impl VersionedService for FiberLb {
    async fn lagging_nodes(&self, version: u64, wait_ms: u32) -> Result<Vec<String>, Status> {
        let request = self.request(AwaitVersionRequest { version, wait_ms });
        Ok(self.nodes().await_version(request).await?.into_inner().waiting_for)
    }
}

#[cfg(test)]
mod tests {
    use photon_runtime::advice::invalid_field;

    use super::*;

    #[test]
    fn check_timeout_error_names_both_options() {
        let status =
            invalid_field("pools[0].timeout_ms", "9 is not accepted; accepted: 1 to delay_ms, which is 5");
        assert_eq!(
            TRANSLATION.explain(status).message(),
            "--check-timeout (ms): 9 is not accepted; accepted: 1 to --check-interval (ms), which is 5"
        );
    }
}
