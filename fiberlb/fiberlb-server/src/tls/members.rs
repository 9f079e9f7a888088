//! TLS connections to members.
//!
//! The members of a pool share one verifier and session cache. Changing the TLS settings changes each
//! member's [`Target`](crate::plan::Target), so a connection verified under the old settings is never reused.

use std::{io, net::IpAddr, ptr, sync::Arc};

use photon_runtime::errors::chain;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, Error, pki_types::ServerName, sign::SingleCertAndKey,
};

use super::{Certificate, Certificates, TlsConfigError, TrustStore, cipher_policy, verifiers};
use crate::metadata::{
    records::{MemberRecord, PoolProtocol, PoolRecord},
    tls::MemberTlsRecord,
};

const HTTP1: &str = "http/1.1";
const HTTP2: &str = "h2";

/// The TLS client configuration of a pool.
#[derive(Debug)]
pub(crate) struct PoolTls {
    /// The configuration, or the reason why it could not be built.
    config: Result<Arc<ClientConfig>, String>,
    /// Presented to members that request a client certificate.
    client_certificate: Option<Arc<Certificate>>,
    trust_store: TrustStore,
    /// The record that this was built from.
    source: MemberTlsRecord,
}

/// A pool's TLS configuration with the server name of one member.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MemberTls {
    pool: Arc<PoolTls>,
    name: ServerName<'static>,
}

/// Compares by identity.
impl PartialEq for PoolTls {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl Eq for PoolTls {}

impl PoolTls {
    /// Builds a pool's TLS configuration, or returns `previous` if nothing has changed. Returns `None` if TLS
    /// is disabled.
    pub(crate) fn next(
        previous: Option<&Arc<Self>>,
        record: &PoolRecord,
        certificates: &Certificates,
    ) -> Option<Arc<Self>> {
        let source = &record.tls;
        if !source.is_enabled {
            return None;
        }
        let client_certificate = source.certificate.and_then(|id| certificates.usable.get(&id)).cloned();
        let trust_store = certificates.trust_store(source.ca, source.crl);
        let is_same = |previous: &&Arc<Self>| {
            (&previous.source, &previous.trust_store) == (source, &trust_store)
                && chain_and_key(&previous.client_certificate) == chain_and_key(&client_certificate)
        };
        if let Some(unchanged) = previous.filter(is_same) {
            return Some(Arc::clone(unchanged));
        }
        let problem = source.certificate.filter(|_| client_certificate.is_none());
        let problem = problem.map(|id| certificates.errors.get(&id).cloned().unwrap_or_default());
        let config = match problem {
            Some(reason) => Err(TlsConfigError::Certificate(reason)),
            None => client_config(record, client_certificate.as_ref(), &trust_store),
        };
        let config = config.map(Arc::new).map_err(|error| chain(&error).to_string());
        Some(Arc::new(Self { config, client_certificate, trust_store, source: source.clone() }))
    }
}

/// The fields that identify a certificate, so that renaming it is not a change.
fn chain_and_key(certificate: &Option<Arc<Certificate>>) -> Option<[&str; 2]> {
    certificate
        .as_ref()
        .map(|certificate| [certificate.source.chain.as_str(), certificate.source.sealed_key.as_str()])
}

fn client_config(
    record: &PoolRecord,
    client_certificate: Option<&Arc<Certificate>>,
    trust_store: &TrustStore,
) -> Result<ClientConfig, TlsConfigError> {
    trust_store.ensure_complete()?;
    let policy = &record.tls.dialect;
    let builder = ClientConfig::builder_with_provider(cipher_policy::provider(policy))
        .with_protocol_versions(&cipher_policy::versions(policy))?
        .dangerous()
        .with_custom_certificate_verifier(verifiers::member_verifier(record.tls.verification, trust_store)?);
    let mut config = match client_certificate {
        Some(client_certificate) => builder
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&client_certificate.key)))),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = alpn(record);
    Ok(config)
}

/// The ALPN protocols to offer to members, limited to those that the proxy will use with them.
fn alpn(record: &PoolRecord) -> Vec<Vec<u8>> {
    let configured = record.tls.alpn.iter().map(String::as_str);
    let offered: Vec<&str> = match record.protocol {
        _ if record.uses_http2() => vec![HTTP2],
        PoolProtocol::Http | PoolProtocol::H2 => configured.filter(|protocol| *protocol != HTTP2).collect(),
        PoolProtocol::Tcp | PoolProtocol::Udp => return configured.map(Vec::from).collect(),
    };
    match &offered[..] {
        [] => vec![HTTP1.into()],
        offered => offered.iter().map(|protocol| Vec::from(*protocol)).collect(),
    }
}

impl MemberTls {
    /// The server name is the first that is set of: the member's, the pool's, the member's host name, and
    /// `address`.
    pub(crate) fn new(pool: &Arc<PoolTls>, member: &MemberRecord, address: IpAddr) -> Self {
        let name =
            member.tls_server_name.as_ref().or(pool.source.server_name.as_ref()).or(member.host.as_ref());
        let name = name.and_then(|name| ServerName::try_from(name.clone()).ok());
        Self { pool: Arc::clone(pool), name: name.unwrap_or_else(|| address.to_canonical().into()) }
    }

    /// Creates a TLS client session. Fails if the pool's client certificate, CA or CRL is unusable.
    pub(crate) fn session(&self) -> io::Result<ClientConnection> {
        let config = self.pool.config.as_ref().map_err(|reason| io::Error::other(reason.clone()))?;
        ClientConnection::new(Arc::clone(config), self.name.clone()).map_err(io::Error::other)
    }

    /// The configuration and server name for a health check. `is_http2` overrides ALPN, because a check may
    /// use a different protocol than the traffic.
    pub(crate) fn health_check_config(
        &self,
        is_http2: Option<bool>,
    ) -> io::Result<(Arc<ClientConfig>, ServerName<'static>)> {
        let config = self.pool.config.as_ref().map_err(|reason| io::Error::other(reason.clone()))?;
        let config = match is_http2 {
            None => Arc::clone(config),
            Some(is_http2) => {
                let mut config = ClientConfig::clone(config);
                config.alpn_protocols = vec![if is_http2 { HTTP2.into() } else { HTTP1.into() }];
                Arc::new(config)
            }
        };
        Ok((config, self.name.clone()))
    }
}

/// Rewrites a TLS error as a stable message, without details such as the current time.
pub(crate) fn describe_tls_error(error: io::Error) -> io::Error {
    let Some(reason) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else { return error };
    let message = match reason {
        Error::InvalidCertificate(reason) => describe_certificate_error(reason),
        Error::AlertReceived(alert) => format!("TLS handshake rejected with {alert:?}"),
        other => format!("TLS error: {other}"),
    };
    io::Error::new(io::ErrorKind::InvalidData, message)
}

fn describe_certificate_error(reason: &CertificateError) -> String {
    use CertificateError::{
        Expired, ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYet, NotValidYetContext,
        Revoked, UnknownIssuer, UnknownRevocationStatus,
    };
    match reason {
        Expired | ExpiredContext { .. } => "its certificate has expired".to_owned(),
        NotValidYet | NotValidYetContext { .. } => "its certificate is not valid yet".to_owned(),
        UnknownIssuer => "its certificate is signed by an untrusted CA".to_owned(),
        NotValidForNameContext { expected, .. } => {
            format!("its certificate is not for {}", expected.to_str())
        }
        NotValidForName => "its certificate is for another host".to_owned(),
        Revoked => "its certificate is revoked".to_owned(),
        UnknownRevocationStatus => "no CRL covers its certificate".to_owned(),
        other => format!("its certificate is not accepted: {other}"),
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::plan::examples;

    #[test]
    fn alpn_matches_pool_protocol() {
        let offered = |protocol, configured: &[&str]| {
            let mut record = PoolRecord { protocol, ..examples::pool(Uuid::nil()) };
            record.tls.is_enabled = true;
            record.tls.alpn = configured.iter().map(|&protocol| protocol.to_owned()).collect();
            let offered = alpn(&record).into_iter().map(|protocol| String::from_utf8(protocol).unwrap());
            offered.collect::<Vec<_>>().join(" ")
        };
        for (protocol, configured, expected) in [
            (PoolProtocol::Http, &[][..], "http/1.1"),
            (PoolProtocol::Http, &["h2", "http/1.1"], "http/1.1"),
            (PoolProtocol::Http, &["h2"], "h2"),
            (PoolProtocol::H2, &["http/1.1"], "h2"),
            (PoolProtocol::Tcp, &[], ""),
            (PoolProtocol::Tcp, &["h2", "http/1.1"], "h2 http/1.1"),
        ] {
            assert_eq!(offered(protocol, configured), expected, "{protocol:?} {configured:?}");
        }
    }

    #[test]
    fn tls_error_message_is_stable() {
        let expired = CertificateError::Expired;
        let error = io::Error::new(io::ErrorKind::InvalidData, Error::InvalidCertificate(expired));
        assert_eq!(describe_tls_error(error).to_string(), "its certificate has expired");
        let other = describe_tls_error(io::ErrorKind::ConnectionReset.into());
        assert_eq!(other.kind(), io::ErrorKind::ConnectionReset);
    }
}
