//! TLS options other than server certificates: client authentication, TLS to members, versions, ciphers and
//! ALPN.

use clap::{Args, ValueEnum};
use fiberlb_proto::v1::{
    AlpnProtocols, ClientAuthentication, HeaderNames, ListenerTls, ListenerTlsSpec, PoolTls, PoolTlsSpec,
    TlsVerification, TlsVersions,
};
use serde::Serialize;

use crate::convention::duration;

/// The prefix of client certificate headers. It is optional on the command line.
const HEADER_PREFIX: &str = "X-SSL-";

/// Whether clients must present a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Authentication {
    /// Do not request a client certificate.
    None,
    /// Also accept clients without a certificate.
    Optional,
    /// Require a client certificate.
    Mandatory,
}

/// Listener TLS and client authentication settings, named as in Octavia.
#[derive(Debug, Args)]
pub(super) struct ListenerTlsArgs {
    /// Request a client certificate signed by the client CA: none, optional or mandatory. Default: none.
    #[arg(long, value_enum, ignore_case = true, value_name = "MODE")]
    client_authentication: Option<Authentication>,
    /// Name of the client CA, from `photon lb certificate create NAME --ca FILE`. An empty string clears it.
    #[arg(long, value_name = "NAME")]
    client_ca: Option<String>,
    /// Name of the CA's revocation list, from `photon lb certificate create NAME --crl FILE`. An empty string
    /// clears it.
    #[arg(long, value_name = "NAME")]
    client_crl: Option<String>,
    /// Client certificate header to send to members, e.g. X-SSL-Client-CN. Repeatable; an empty string clears
    /// the list.
    #[arg(long = "client-certificate-header", value_name = "HEADER", value_delimiter = ',')]
    client_certificate_headers: Vec<String>,
    #[command(flatten)]
    handshake: HandshakeArgs,
    /// HSTS max-age, or `off` to omit the header. Default: off.
    #[arg(long = "hsts-max-age", alias = "hsts-max-age-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds_or_off, allow_negative_numbers = true)]
    hsts_max_age_s: Option<i64>,
    /// Apply HSTS to subdomains too.
    #[arg(long, value_name = "true|false")]
    hsts_include_subdomains: Option<bool>,
    /// Allow inclusion in browsers' HSTS preload lists.
    #[arg(long, value_name = "true|false")]
    hsts_preload: Option<bool>,
}

/// TLS versions, ciphers and ALPN protocols.
#[derive(Debug, Args)]
struct HandshakeArgs {
    /// Allowed TLS version: TLSv1.2 or TLSv1.3. An empty string allows both.
    #[arg(long = "tls-version", value_name = "VERSION", value_delimiter = ',')]
    tls_versions: Vec<String>,
    /// Allowed ciphers, as colon-separated OpenSSL names. An empty string allows all.
    #[arg(long, value_name = "CIPHERS")]
    tls_ciphers: Option<String>,
    /// ALPN protocols to offer, e.g. h2. An empty string uses the defaults for the listener or pool protocol.
    #[arg(long = "tls-alpn", value_name = "PROTOCOL", value_delimiter = ',')]
    alpn_protocols: Vec<String>,
}

impl HandshakeArgs {
    fn versions(&mut self) -> Option<TlsVersions> {
        take_list(&mut self.tls_versions).map(|versions| TlsVersions { versions })
    }

    fn alpn(&mut self) -> Option<AlpnProtocols> {
        take_list(&mut self.alpn_protocols).map(|protocols| AlpnProtocols { protocols })
    }
}

/// Takes the values of a repeatable option: `None` if it was omitted, and an empty list for an empty string.
fn take_list(values: &mut Vec<String>) -> Option<Vec<String>> {
    let is_given = !values.is_empty();
    values.retain(|text| !text.is_empty());
    is_given.then(|| std::mem::take(values))
}

impl ListenerTlsArgs {
    /// Builds the spec, or returns `None` if no option was given.
    pub(super) fn spec(mut self) -> Option<ListenerTlsSpec> {
        let authentication = match self.client_authentication {
            None => ClientAuthentication::Unspecified,
            Some(Authentication::None) => ClientAuthentication::None,
            Some(Authentication::Optional) => ClientAuthentication::Optional,
            Some(Authentication::Mandatory) => ClientAuthentication::Mandatory,
        };
        let with_prefix = |name: String| match name.get(..HEADER_PREFIX.len()) {
            Some(start) if start.eq_ignore_ascii_case(HEADER_PREFIX) => name,
            _ => format!("{HEADER_PREFIX}{name}"),
        };
        let headers = take_list(&mut self.client_certificate_headers);
        let spec = ListenerTlsSpec {
            client_authentication: authentication.into(),
            client_ca: self.client_ca,
            client_crl: self.client_crl,
            client_certificate_headers: headers
                .map(|names| HeaderNames { names: names.into_iter().map(with_prefix).collect() }),
            tls_versions: self.handshake.versions(),
            alpn_protocols: self.handshake.alpn(),
            tls_ciphers: self.handshake.tls_ciphers,
            hsts_max_age_s: self.hsts_max_age_s,
            hsts_include_subdomains: self.hsts_include_subdomains,
            hsts_preload: self.hsts_preload,
        };
        Some(spec).filter(|spec| *spec != ListenerTlsSpec::default())
    }
}

/// Backend TLS settings.
#[derive(Debug, Args)]
pub(super) struct PoolTlsArgs {
    /// Connect to members over TLS, verified against the nodes' trust stores. Implied by each of the
    /// following options.
    #[arg(
        long,
        value_name = "true|false",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    tls: Option<bool>,
    /// Name of the CA for verifying members, from `photon lb certificate create NAME --ca FILE`. An empty
    /// string clears it.
    #[arg(long, value_name = "NAME")]
    tls_ca: Option<String>,
    /// Name of the CA's revocation list, from `photon lb certificate create NAME --crl FILE`. An empty string
    /// clears it.
    #[arg(long, value_name = "NAME")]
    tls_crl: Option<String>,
    /// Name of the client certificate to present to members that request one. An empty string clears it.
    #[arg(long, value_name = "NAME")]
    tls_certificate: Option<String>,
    /// Host name to verify in member certificates. Default: each member's address.
    #[arg(long, value_name = "HOST")]
    tls_server_name: Option<String>,
    /// Skip verification of member certificates.
    #[arg(
        long,
        value_name = "true|false",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    tls_no_verify: Option<bool>,
    #[command(flatten)]
    handshake: HandshakeArgs,
}

impl PoolTlsArgs {
    /// Builds the spec, or returns `None` if no option was given.
    pub(super) fn spec(mut self) -> Option<PoolTlsSpec> {
        let verification = match self.tls_no_verify {
            None => TlsVerification::Unspecified,
            Some(true) => TlsVerification::None,
            Some(false) => TlsVerification::Full,
        };
        let spec = PoolTlsSpec {
            tls_enabled: None,
            tls_verification: verification.into(),
            tls_ca: self.tls_ca,
            tls_crl: self.tls_crl,
            tls_certificate: self.tls_certificate,
            tls_server_name: self.tls_server_name,
            tls_versions: self.handshake.versions(),
            alpn_protocols: self.handshake.alpn(),
            tls_ciphers: self.handshake.tls_ciphers,
        };
        let is_implied = spec != PoolTlsSpec::default();
        let tls_enabled = self.tls.or_else(|| is_implied.then_some(true))?;
        Some(PoolTlsSpec { tls_enabled: Some(tls_enabled), ..spec })
    }
}

/// A listener's TLS settings, with the API's field names.
#[derive(Debug, Serialize)]
pub(super) struct ListenerTlsRow {
    client_authentication: &'static str,
    client_ca_id: String,
    client_crl_id: String,
    client_certificate_headers: Vec<String>,
    tls_versions: Vec<String>,
    tls_ciphers: String,
    hsts_max_age_s: Option<u32>,
    hsts_include_subdomains: bool,
    hsts_preload: bool,
    alpn_protocols: Vec<String>,
}

impl From<ListenerTls> for ListenerTlsRow {
    fn from(tls: ListenerTls) -> Self {
        let authentication = tls.client_authentication().as_str_name();
        Self {
            client_authentication: authentication.trim_start_matches("CLIENT_AUTHENTICATION_"),
            client_ca_id: tls.client_ca_id,
            client_crl_id: tls.client_crl_id,
            client_certificate_headers: tls.client_certificate_headers,
            tls_versions: tls.tls_versions,
            tls_ciphers: tls.tls_ciphers,
            hsts_max_age_s: tls.hsts_max_age_s,
            hsts_include_subdomains: tls.hsts_include_subdomains,
            hsts_preload: tls.hsts_preload,
            alpn_protocols: tls.alpn_protocols,
        }
    }
}

/// A pool's backend TLS settings, with the API's field names.
#[derive(Debug, Serialize)]
pub(super) struct PoolTlsRow {
    tls_enabled: bool,
    tls_verification: &'static str,
    tls_ca_id: String,
    tls_crl_id: String,
    tls_certificate_id: String,
    tls_server_name: String,
    tls_versions: Vec<String>,
    tls_ciphers: String,
    alpn_protocols: Vec<String>,
}

impl From<PoolTls> for PoolTlsRow {
    fn from(tls: PoolTls) -> Self {
        Self {
            tls_enabled: tls.tls_enabled,
            tls_verification: tls.tls_verification().as_str_name().trim_start_matches("TLS_VERIFICATION_"),
            tls_ca_id: tls.tls_ca_id,
            tls_crl_id: tls.tls_crl_id,
            tls_certificate_id: tls.tls_certificate_id,
            tls_server_name: tls.tls_server_name,
            tls_versions: tls.tls_versions,
            tls_ciphers: tls.tls_ciphers,
            alpn_protocols: tls.alpn_protocols,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct ListenerTlsCli {
        #[command(flatten)]
        clients: ListenerTlsArgs,
    }

    #[derive(Debug, Parser)]
    struct PoolTlsCli {
        #[command(flatten)]
        members: PoolTlsArgs,
    }

    #[test]
    fn spec_contains_only_given_options() {
        let spec = |args: &[&str]| ListenerTlsCli::parse_from([&["x"], args].concat()).clients.spec();
        assert_eq!(spec(&[]), None);
        let tls = spec(&["--client-certificate-header", "Client-CN,x-ssl-issuer", "--hsts-max-age-s", "-1"]);
        let tls = tls.unwrap();
        let headers = tls.client_certificate_headers.unwrap().names;
        assert_eq!(
            (headers.join(" ").as_str(), tls.hsts_max_age_s),
            ("X-SSL-Client-CN x-ssl-issuer", Some(-1))
        );
        assert!(spec(&["--tls-version", ""]).unwrap().tls_versions.unwrap().versions.is_empty());
    }

    #[test]
    fn backend_tls_options_imply_tls() {
        let spec = |args: &[&str]| PoolTlsCli::parse_from([&["x"], args].concat()).members.spec();
        assert_eq!(spec(&[]), None);
        for (args, is_on, verification) in [
            (&["--tls"][..], true, TlsVerification::Unspecified),
            (&["--tls-ca", "root"], true, TlsVerification::Unspecified),
            (&["--tls-no-verify"], true, TlsVerification::None),
            (&["--tls-no-verify=false"], true, TlsVerification::Full),
            (&["--tls=false"], false, TlsVerification::Unspecified),
        ] {
            let spec = spec(args).unwrap();
            assert_eq!((spec.tls_enabled, spec.tls_verification()), (Some(is_on), verification), "{args:?}");
        }
    }
}
