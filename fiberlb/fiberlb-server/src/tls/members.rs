//! TLS connections to members.
//!
//! All members of a pool share what they are verified by, and the sessions that they have given out. What has changed makes new members of
//! them (see [`Target`](crate::plan::Target)), so that no connection outlives the rules by which its member was verified.

use std::{io, net::IpAddr, ptr, sync::Arc};

use photon_runtime::errors::chain;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, Error, pki_types::ServerName, sign::SingleCertAndKey,
};

use super::{Certificate, Certificates, Trusted, Unspoken, cipher_policy, verifiers};
use crate::metadata::{
    records::{MemberRecord, PoolProtocol, PoolRecord},
    tls::MemberTlsRecord,
};

const HTTP1: &str = "http/1.1";
const HTTP2: &str = "h2";

/// How the members of a pool are spoken to.
#[derive(Debug)]
pub(crate) struct PoolTls {
    /// Otherwise, why they cannot be.
    config: Result<Arc<ClientConfig>, String>,
    /// What they see that ask for a certificate.
    own: Option<Arc<Certificate>>,
    trusted: Trusted,
    /// What it was made of.
    source: MemberTlsRecord,
}

/// How one member is spoken to.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MemberTls {
    pool: Arc<PoolTls>,
    name: ServerName<'static>,
}

/// Two are equal if they are one.
impl PartialEq for PoolTls {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl Eq for PoolTls {}

impl PoolTls {
    /// That of a record; `None`: its members speak no TLS. `before` is that of the same pool until now.
    pub(crate) fn next(
        before: Option<&Arc<Self>>,
        record: &PoolRecord,
        certificates: &Certificates,
    ) -> Option<Arc<Self>> {
        let source = &record.tls;
        if !source.is_enabled {
            return None;
        }
        let own = source.certificate.and_then(|id| certificates.usable.get(&id)).cloned();
        let trusted = certificates.trusted(source.ca, source.crl);
        let is_same = |before: &&Arc<Self>| {
            (&before.source, &before.trusted) == (source, &trusted) && shown(&before.own) == shown(&own)
        };
        if let Some(same) = before.filter(is_same) {
            return Some(Arc::clone(same));
        }
        let problem = source.certificate.filter(|_| own.is_none());
        let problem = problem.map(|id| certificates.errors.get(&id).cloned().unwrap_or_default());
        let config = match problem {
            Some(why) => Err(Unspoken::Certificate(why)),
            None => config(record, own.as_ref(), &trusted),
        };
        let config = config.map(Arc::new).map_err(|error| chain(&error).to_string());
        Some(Arc::new(Self { config, own, trusted, source: source.clone() }))
    }
}

/// A certificate that was only renamed is the same.
fn shown(own: &Option<Arc<Certificate>>) -> Option<[&str; 2]> {
    own.as_ref().map(|own| [own.source.chain.as_str(), own.source.sealed_key.as_str()])
}

fn config(
    record: &PoolRecord,
    own: Option<&Arc<Certificate>>,
    trusted: &Trusted,
) -> Result<ClientConfig, Unspoken> {
    trusted.ensure_whole()?;
    let spoken = &record.tls.dialect;
    let builder = ClientConfig::builder_with_provider(cipher_policy::provider(spoken))
        .with_protocol_versions(&cipher_policy::versions(spoken))?
        .dangerous()
        .with_custom_certificate_verifier(verifiers::of_members(record.tls.verification, trusted)?);
    let mut config = match own {
        Some(own) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&own.key))))
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = alpn(record);
    Ok(config)
}

/// What members may choose from: only what we speak with them.
fn alpn(record: &PoolRecord) -> Vec<Vec<u8>> {
    let chosen = record.tls.alpn.iter().map(String::as_str);
    let offered: Vec<&str> = match record.protocol {
        _ if record.speaks_http2() => vec![HTTP2],
        PoolProtocol::Http | PoolProtocol::H2 => chosen.filter(|protocol| *protocol != HTTP2).collect(),
        PoolProtocol::Tcp | PoolProtocol::Udp => return chosen.map(Vec::from).collect(),
    };
    match &offered[..] {
        [] => vec![HTTP1.into()],
        offered => offered.iter().map(|protocol| Vec::from(*protocol)).collect(),
    }
}

impl MemberTls {
    /// That of a member at this address.
    pub(crate) fn new(pool: &Arc<PoolTls>, member: &MemberRecord, address: IpAddr) -> Self {
        let name =
            member.tls_server_name.as_ref().or(pool.source.server_name.as_ref()).or(member.host.as_ref());
        let name = name.and_then(|name| ServerName::try_from(name.clone()).ok());
        Self { pool: Arc::clone(pool), name: name.unwrap_or_else(|| address.to_canonical().into()) }
    }

    /// A session that has not begun.
    ///
    /// # Errors
    /// Something is wrong with what we are to show, or to believe.
    pub(crate) fn session(&self) -> io::Result<ClientConnection> {
        let config = self.pool.config.as_ref().map_err(|why| io::Error::other(why.clone()))?;
        ClientConnection::new(Arc::clone(config), self.name.clone()).map_err(io::Error::other)
    }

    /// The same for checks, which may speak something else over TLS than clients do, by HTTP/2 or by HTTP/1.1.
    pub(crate) fn terms(
        &self,
        is_http2: Option<bool>,
    ) -> io::Result<(Arc<ClientConfig>, ServerName<'static>)> {
        let config = self.pool.config.as_ref().map_err(|why| io::Error::other(why.clone()))?;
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

/// Why there is no TLS with a member, in words that stay the same for as long as it is so.
pub(crate) fn explain(error: io::Error) -> io::Error {
    let Some(why) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else { return error };
    let words = match why {
        Error::InvalidCertificate(why) => of_certificate(why),
        Error::AlertReceived(alert) => format!("TLS handshake rejected with {alert:?}"),
        other => format!("TLS error: {other}"),
    };
    io::Error::new(io::ErrorKind::InvalidData, words)
}

fn of_certificate(why: &CertificateError) -> String {
    use CertificateError::{
        Expired, ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYet, NotValidYetContext,
        Revoked, UnknownIssuer, UnknownRevocationStatus,
    };
    match why {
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
    fn members_are_offered_what_they_are_spoken_to_by() {
        let offered = |protocol, chosen: &[&str]| {
            let mut record = PoolRecord { protocol, ..examples::pool(Uuid::nil()) };
            record.tls.is_enabled = true;
            record.tls.alpn = chosen.iter().map(|&protocol| protocol.to_owned()).collect();
            let offered = alpn(&record).into_iter().map(|protocol| String::from_utf8(protocol).unwrap());
            offered.collect::<Vec<_>>().join(" ")
        };
        for (protocol, chosen, expected) in [
            (PoolProtocol::Http, &[][..], "http/1.1"),
            (PoolProtocol::Http, &["h2", "http/1.1"], "http/1.1"),
            (PoolProtocol::Http, &["h2"], "h2"),
            (PoolProtocol::H2, &["http/1.1"], "h2"),
            (PoolProtocol::Tcp, &[], ""),
            (PoolProtocol::Tcp, &["h2", "http/1.1"], "h2 http/1.1"),
        ] {
            assert_eq!(offered(protocol, chosen), expected, "{protocol:?} {chosen:?}");
        }
    }

    #[test]
    fn reason_does_not_change_with_the_time() {
        let expired = CertificateError::Expired;
        let error = io::Error::new(io::ErrorKind::InvalidData, Error::InvalidCertificate(expired));
        assert_eq!(explain(error).to_string(), "its certificate has expired");
        let other = explain(io::ErrorKind::ConnectionReset.into());
        assert_eq!(other.kind(), io::ErrorKind::ConnectionReset);
    }
}
