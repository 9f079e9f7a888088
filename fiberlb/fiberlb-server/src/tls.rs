//! Server certificates and peer verification. They are part of the plan, and replaced with it.
//!
//! A handshake uses the plan that is current when it starts, and established connections outlive their
//! certificates, so rotating a certificate disrupts no client. As elsewhere in the plan, unchanged objects
//! are reused.
//!
//! # Invariants
//! - An unusable certificate never replaces a usable one. The node keeps the old one and reports the error.
//! - Resumption skips client authentication, so a session resumes only on its original listener, and only
//!   while that listener's client authentication settings are unchanged. Tickets are valid across workers and
//!   nodes (see `tickets`).

mod challenges;
mod cipher_policy;
mod members;
mod sni;
mod tickets;
mod verifiers;

use std::{ops::Range, ptr, sync::Arc};

use imbl::OrdMap;
use photon_runtime::errors::chain;
use rustls::{
    ServerConfig,
    client::VerifierBuilderError,
    crypto::ring::Ticketer,
    server::{NoServerSessionStorage, ProducesTickets},
    sign::CertifiedKey,
};
use uuid::Uuid;

pub(crate) use self::{
    challenges::is_acme_validation,
    cipher_policy::ciphers,
    members::{MemberTls, PoolTls, describe_tls_error},
    verifiers::NoVerifier,
};
use self::{
    challenges::{Challenges, Resolver},
    sni::CertificateSelector,
    tickets::Tickets,
};
use crate::metadata::acme::AcmeRecord;
use crate::{
    certificates::{CertificateInfo, Vault, VaultError, read_chain},
    maps::set_entry,
    metadata::{
        records::{CertificateRecord, ListenerTlsRecord},
        tls::{Authentication, CertificateHeader, ClientTlsRecord, HstsRecord},
    },
    plan::{Index, Property},
};

/// The default ALPN protocols, in order of preference.
pub(crate) const ALPN: [&str; 2] = ["h2", "http/1.1"];

/// The status message of a certificate that the ACME CA has not issued yet.
const PLACEHOLDER: &str = "serving an untrusted placeholder until the CA issues the certificate";

/// The header that restricts browsers to HTTPS.
pub(crate) const HSTS: &str = "Strict-Transport-Security";

/// A certificate with its decrypted private key.
#[derive(Debug)]
struct Certificate {
    key: Arc<CertifiedKey>,
    dns_names: Vec<String>,
    validity_unix_s: Range<i64>,
    /// The record that it was loaded from.
    source: Arc<CertificateRecord>,
}

/// The certificates that listeners and pools use.
#[derive(Debug, Clone, Default)]
pub(crate) struct Certificates {
    usable: OrdMap<Uuid, Arc<Certificate>>,
    /// The CA bundles and CRLs used to verify peers.
    trusted: OrdMap<Uuid, Arc<CertificateRecord>>,
    /// Problems by certificate ID. An earlier version of such a certificate may still be in `usable`.
    errors: OrdMap<Uuid, String>,
    /// The pending TLS-ALPN-01 challenges, by certificate ID.
    challenges: OrdMap<Uuid, Arc<Challenges>>,
}

/// The reason why a certificate record cannot be loaded.
#[derive(Debug, thiserror::Error)]
enum CertificateLoadError {
    #[error(transparent)]
    Unsealed(#[from] VaultError),
    #[error("the private key cannot be used")]
    Key(#[from] rustls::Error),
}

/// The CA bundle and CRL used to verify peers.
#[derive(Debug, Clone, Default)]
struct TrustStore {
    ca: Option<Arc<CertificateRecord>>,
    crl: Option<Arc<CertificateRecord>>,
    /// The CA or CRL is missing on this node, so no peer can be verified.
    is_partial: bool,
}

/// Compares the PEM contents, ignoring the records' names.
impl PartialEq for TrustStore {
    fn eq(&self, other: &Self) -> bool {
        self.pems() == other.pems()
    }
}

impl TrustStore {
    fn ensure_complete(&self) -> Result<(), TlsConfigError> {
        if self.is_partial { Err(TlsConfigError::MissingTrust) } else { Ok(()) }
    }

    fn pems(&self) -> [Option<&str>; 2] {
        [self.ca.as_ref().map(|ca| ca.chain.as_str()), self.crl.as_ref().map(|crl| crl.crl.as_str())]
    }
}

/// The reason why a TLS configuration cannot be built.
#[derive(Debug, thiserror::Error)]
enum TlsConfigError {
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error("invalid CA or CRL")]
    Verifier(#[from] VerifierBuilderError),
    #[error("no usable certificate: {0}")]
    Certificate(String),
    #[error("the CA or CRL is missing on this node")]
    MissingTrust,
}

/// The TLS configuration of a listener.
#[derive(Debug)]
pub(crate) struct Tls {
    /// `None` if the configuration is invalid. All connections are then rejected.
    pub(crate) config: Option<Arc<ServerConfig>>,
    /// Whether clients can still connect, and the error message.
    pub(crate) problem: Option<(bool, String)>,
    /// Identifies the client authentication settings. It changes with them, which invalidates the connections
    /// verified under the old ones.
    pub(crate) audience: Uuid,
    /// The complete HSTS header line, or an empty string.
    pub(crate) hsts: String,
    default: Option<Arc<Certificate>>,
    by_host: Vec<Arc<Certificate>>,
    trust_store: TrustStore,
    challenges: Vec<Arc<Challenges>>,
    /// The record that this was built from.
    source: ListenerTlsRecord,
}

/// Compares by identity.
impl PartialEq for Tls {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl Eq for Tls {}

impl Certificate {
    /// Whether this has the chain and key of `record`. The name and the state of a renewal are ignored.
    fn matches_record(&self, record: &CertificateRecord) -> bool {
        self.source.chain == record.chain && self.source.sealed_key == record.sealed_key
    }

    fn open(id: Uuid, source: &Arc<CertificateRecord>, vault: &Vault) -> Result<Self, CertificateLoadError> {
        let signing_key = vault.open(id, &source.sealed_key)?.signing_key()?;
        let info = CertificateInfo::from_pem(&source.chain);
        Ok(Self {
            key: Arc::new(CertifiedKey::new(read_chain(&source.chain), signing_key)),
            dns_names: info.dns_names,
            validity_unix_s: info.not_before_unix_s..info.not_after_unix_s,
            source: Arc::clone(source),
        })
    }
}

impl Certificates {
    /// The validity period of a certificate that a listener or pool presents. `None` for a placeholder.
    pub(crate) fn validity_unix_s(&self, id: Uuid) -> Option<Range<i64>> {
        let certificate = self.usable.get(&id)?;
        let is_placeholder = certificate.source.acme.as_ref().is_some_and(AcmeRecord::is_self_signed);
        (!is_placeholder).then(|| certificate.validity_unix_s.clone())
    }

    /// Loads, reloads or drops one certificate, depending on its users in `index`. Returns whether its key or its
    /// error has changed.
    pub(crate) fn update(
        &mut self,
        id: Uuid,
        record: Option<&Arc<CertificateRecord>>,
        index: &Index,
        vault: &Vault,
    ) -> bool {
        let challenges = record.and_then(|record| Challenges::next(self.challenges.get(&id), record));
        set_entry(&mut self.challenges, id, challenges);
        let trusted =
            record.or_else(|| self.trusted.get(&id)).filter(|_| index.has(Property::Trusts(id))).cloned();
        set_entry(&mut self.trusted, id, trusted);
        let (usable, error) =
            if index.has(Property::Presents(id)) { self.load(id, record, vault) } else { (None, None) };
        let is_changed = usable.as_ref().map(Arc::as_ptr) != self.usable.get(&id).map(Arc::as_ptr)
            || error.as_ref() != self.errors.get(&id);
        set_entry(&mut self.usable, id, usable);
        set_entry(&mut self.errors, id, error);
        is_changed
    }

    /// Returns the certificate to serve, which may be an earlier version, and the problem to report.
    fn load(
        &self,
        id: Uuid,
        record: Option<&Arc<CertificateRecord>>,
        vault: &Vault,
    ) -> (Option<Arc<Certificate>>, Option<String>) {
        let previous = self.usable.get(&id).cloned();
        let Some(record) = record else {
            return (previous, Some("the certificate is missing on this node".to_owned()));
        };
        let is_placeholder = record.acme.as_ref().is_some_and(AcmeRecord::is_self_signed);
        let notice = is_placeholder.then(|| PLACEHOLDER.to_owned());
        if previous.as_ref().is_some_and(|previous| previous.matches_record(record)) {
            return (previous, notice);
        }
        match Certificate::open(id, record, vault) {
            Ok(certificate) => (Some(Arc::new(certificate)), notice),
            Err(error) => {
                let message = format!("certificate {}: {}", record.name, chain(&error));
                if self.errors.get(&id) != Some(&message) {
                    tracing::error!(certificate = %id, error = message, "a certificate cannot be used");
                }
                (previous, Some(message))
            }
        }
    }

    /// The certificates whose current version could not be loaded.
    pub(crate) fn unusable(&self) -> impl Iterator<Item = Uuid> {
        self.errors.iter().filter(|(_, error)| *error != PLACEHOLDER).map(|(id, _)| *id)
    }

    /// The names in a certificate that a listener uses.
    pub(crate) fn subject_names(&self, id: Uuid) -> Vec<String> {
        self.usable.get(&id).map(|certificate| certificate.dns_names.clone()).unwrap_or_default()
    }

    fn trust_store(&self, ca: Option<Uuid>, crl: Option<Uuid>) -> TrustStore {
        let is_partial = ca.iter().chain(&crl).any(|id| !self.trusted.contains_key(id));
        let [ca, crl] = [ca, crl].map(|id| self.trusted.get(&id?).cloned());
        TrustStore { ca, crl, is_partial }
    }
}

impl Tls {
    /// Whether a connection with these settings is as good as one with `other` for a request to `host`.
    pub(crate) fn can_serve(&self, other: &Self, host: &str) -> bool {
        let host = photon_projects::domains::normalize(crate::handling::host_name(host));
        let mut names =
            self.default.iter().chain(&self.by_host).flat_map(|certificate| &certificate.dns_names);
        // HSTS is a response header, and no property of the connection.
        let settings = |tls: &Self| ClientTlsRecord { hsts: None, ..tls.source.tls.clone() };
        settings(self) == settings(other) && names.any(|name| crate::host_names::covers(name, &host))
    }

    /// Builds a listener's TLS configuration, or returns `previous` if nothing has changed.
    pub(crate) fn next(
        previous: Option<&Arc<Self>>,
        listener: Uuid,
        record: &ListenerTlsRecord,
        certificates: &Certificates,
        vault: &Vault,
    ) -> Arc<Self> {
        let default = certificates.usable.get(&record.default).cloned();
        let by_host: Vec<_> =
            record.by_host.iter().filter_map(|id| certificates.usable.get(id)).cloned().collect();
        let trust_store = certificates.trust_store(record.tls.ca, record.tls.crl);
        let challenges =
            certificates.challenges.values().filter(|challenges| challenges.are_served_by(listener));
        let challenges: Vec<_> = challenges.cloned().collect();
        let problem = record.all().find_map(|id| certificates.errors.get(&id));
        let problem = problem.map(|message| (default.is_some(), message.clone()));
        let is_same = |previous: &&Arc<Self>| {
            let new_certificates = default.iter().chain(&by_host);
            let old_certificates = previous.default.iter().chain(&previous.by_host);
            previous.default.is_some() == default.is_some()
                && (&previous.problem, &previous.source, &previous.trust_store)
                    == (&problem, record, &trust_store)
                && new_certificates.map(Arc::as_ptr).eq(old_certificates.map(Arc::as_ptr))
                && challenges.iter().map(Arc::as_ptr).eq(previous.challenges.iter().map(Arc::as_ptr))
        };
        if let Some(unchanged) = previous.filter(is_same) {
            return Arc::clone(unchanged);
        }
        let mut selector = CertificateSelector::new(default.as_ref().map(|default| Arc::clone(&default.key)));
        for certificate in default.iter().chain(&by_host) {
            selector.add(&certificate.dns_names, &certificate.key);
        }
        let same_audience = previous.filter(|previous| {
            previous.trust_store == trust_store
                && previous.source.tls.authentication == record.tls.authentication
        });
        // No open connection has a certificate to verify, and none needs one.
        let stays_anonymous = previous.filter(|previous| {
            !previous.requests_client_certificate() && record.tls.authentication != Authentication::Mandatory
        });
        let ticketer = same_audience
            .and_then(|same_audience| Some(Arc::clone(&same_audience.config.as_ref()?.ticketer)));
        let ticketer = ticketer.or_else(|| {
            Some(Arc::new(Tickets::new(vault, listener, record.tls.authentication, &trust_store)?))
        });
        let (config, problem) = match server_config(selector, ticketer, record, &trust_store, &challenges) {
            Ok(config) => (Some(Arc::new(config)), problem),
            Err(error) => (None, Some((false, format!("invalid TLS configuration: {}", chain(&error))))),
        };
        Arc::new(Self {
            config,
            problem,
            audience: same_audience
                .or(stays_anonymous)
                .map_or_else(Uuid::now_v7, |previous| previous.audience),
            hsts: record.tls.hsts.map(hsts_header).unwrap_or_default(),
            default,
            by_host,
            trust_store,
            challenges,
            source: record.clone(),
        })
    }

    /// The hosts whose TLS-ALPN-01 challenges the listener answers.
    pub(crate) fn challenged_hosts(&self) -> impl Iterator<Item = &String> {
        self.challenges.iter().flat_map(|challenges| challenges.by_host.keys())
    }

    pub(crate) fn requests_client_certificate(&self) -> bool {
        self.source.tls.authentication != Authentication::None
    }

    /// The client certificate headers to send to members.
    pub(crate) fn certificate_headers(&self) -> &[CertificateHeader] {
        &self.source.tls.headers
    }
}

fn hsts_header(HstsRecord { max_age_s, includes_subdomains, is_preloaded }: HstsRecord) -> String {
    let subdomains = if includes_subdomains { "; includeSubDomains" } else { "" };
    let preload = if is_preloaded { "; preload" } else { "" };
    format!("{HSTS}: max-age={max_age_s}{subdomains}{preload}\r\n")
}

fn server_config(
    selector: CertificateSelector<CertifiedKey>,
    ticketer: Option<Arc<dyn ProducesTickets>>,
    record: &ListenerTlsRecord,
    trust_store: &TrustStore,
    challenges: &[Arc<Challenges>],
) -> Result<ServerConfig, TlsConfigError> {
    trust_store.ensure_complete()?;
    let policy = &record.tls.dialect;
    let mut config = ServerConfig::builder_with_provider(cipher_policy::provider(policy))
        .with_protocol_versions(&cipher_policy::versions(policy))?
        .with_client_cert_verifier(verifiers::client_verifier(record.tls.authentication, trust_store)?)
        .with_cert_resolver(Arc::new(Resolver { challenges: challenges.to_vec(), selector }));
    config.alpn_protocols = match &record.tls.alpn[..] {
        [] => ALPN.map(Vec::from).to_vec(),
        alpn => alpn.iter().map(|protocol| protocol.clone().into_bytes()).collect(),
    };
    if !challenges.is_empty() {
        // Lowest preference: a client that offers any other protocol is not a CA.
        config.alpn_protocols.push(challenges::PROTOCOL.to_vec());
    }
    // Use only tickets. A session cache would need memory and a lock shared by all workers.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.ticketer = ticketer.map_or_else(Ticketer::new, Ok)?;
    Ok(config)
}

#[cfg(test)]
mod tests;
