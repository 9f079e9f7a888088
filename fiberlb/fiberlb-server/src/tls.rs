//! Server certificates and peer verification. They are part of the plan, and replaced with it.
//!
//! A handshake goes by the plan that holds when it begins, and connections outlive the certificates by which they were made. So to change
//! a certificate costs nobody anything. What is the same as before is the same object, as everywhere in the plan.
//!
//! # Invariants
//! - A certificate that cannot be used never replaces one that can: the machine goes on with the older one, and says so.
//! - Sessions are resumed only at the listener where they began, and for as long as it lets in the same clients: who resumes one proves
//!   nothing anew. All workers open each other's tickets, and so do all machines (`tickets`).

mod challenges;
mod cipher_policy;
mod members;
mod sni;
mod tickets;
mod verifiers;

use std::{
    collections::{BTreeMap, BTreeSet},
    ptr,
    sync::Arc,
};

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
    challenges::is_ca,
    cipher_policy::ciphers,
    members::{MemberTls, PoolTls, explain},
    verifiers::Anybody,
};
use self::{
    challenges::{Challenges, Resolver},
    sni::CertificateSelector,
    tickets::Tickets,
};
use crate::{
    certificates::{Facts, Unsealed, Vault, read_chain},
    desired_state::DesiredState,
    metadata::{
        records::{CertificateRecord, ShownRecord},
        tls::{Authentication, CertificateHeader, HstsRecord, Purpose},
    },
};

/// What clients usually may choose from, the first choice first.
pub(crate) const ALPN: [&str; 2] = ["h2", "http/1.1"];

/// What is wrong with a certificate that a CA has yet to sign.
const PLACEHOLDER: &str = "serving an untrusted placeholder until the CA issues the certificate";

/// The header by which browsers are told to use HTTPS alone.
pub(crate) const HSTS: &str = "Strict-Transport-Security";

/// A certificate that can be shown.
#[derive(Debug)]
struct Certificate {
    key: Arc<CertifiedKey>,
    dns_names: Vec<String>,
    /// What it was made of.
    source: Arc<CertificateRecord>,
}

/// The certificates that listeners and pools use.
#[derive(Debug, Default)]
pub(crate) struct Certificates {
    usable: BTreeMap<Uuid, Arc<Certificate>>,
    /// By what others are verified.
    trusted: BTreeMap<Uuid, Arc<CertificateRecord>>,
    /// What is wrong with some. Those may be usable as they were before.
    errors: BTreeMap<Uuid, String>,
    /// What CAs are shown that are to sign one.
    answers: BTreeMap<Uuid, Arc<Challenges>>,
}

/// Why a record is not used.
#[derive(Debug, thiserror::Error)]
enum Unusable {
    #[error(transparent)]
    Unsealed(#[from] Unsealed),
    #[error("the private key cannot be used")]
    Key(#[from] rustls::Error),
}

/// By what others are verified.
#[derive(Debug, Clone, Default)]
struct Trusted {
    ca: Option<Arc<CertificateRecord>>,
    crl: Option<Arc<CertificateRecord>>,
    /// The machine does not know all of it. Then nobody is believed.
    is_partial: bool,
}

/// Two are equal if they verify the same, whatever they are called.
impl PartialEq for Trusted {
    fn eq(&self, other: &Self) -> bool {
        self.texts() == other.texts()
    }
}

impl Trusted {
    fn ensure_whole(&self) -> Result<(), Unspoken> {
        if self.is_partial { Err(Unspoken::Unknown) } else { Ok(()) }
    }

    fn texts(&self) -> [Option<&str>; 2] {
        [self.ca.as_ref().map(|ca| ca.chain.as_str()), self.crl.as_ref().map(|crl| crl.crl.as_str())]
    }
}

/// Why TLS is not spoken.
#[derive(Debug, thiserror::Error)]
enum Unspoken {
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error("invalid CA or CRL")]
    Verifier(#[from] VerifierBuilderError),
    #[error("no usable certificate: {0}")]
    Certificate(String),
    #[error("the CA or CRL is missing on this node")]
    Unknown,
}

/// How a listener speaks TLS.
#[derive(Debug)]
pub(crate) struct Tls {
    /// `None`: not at all, so that nobody gets in.
    pub(crate) config: Option<Arc<ServerConfig>>,
    /// Whether clients get in all the same, and what is wrong.
    pub(crate) problem: Option<(bool, String)>,
    /// Changes with what clients have to prove. Who has come in before has not proved that.
    pub(crate) audience: Uuid,
    /// What browsers are told (HSTS): a whole line, or nothing.
    pub(crate) hsts: String,
    default: Option<Arc<Certificate>>,
    by_host: Vec<Arc<Certificate>>,
    trusted: Trusted,
    answers: Vec<Arc<Challenges>>,
    /// What it was made of.
    source: ShownRecord,
}

/// Two are equal if they are one.
impl PartialEq for Tls {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl Eq for Tls {}

impl Certificate {
    /// Whether it is what a record has. Its name makes no difference, and neither does how far the next one is.
    fn is_of(&self, record: &CertificateRecord) -> bool {
        self.source.chain == record.chain && self.source.sealed_key == record.sealed_key
    }

    fn open(id: Uuid, source: &Arc<CertificateRecord>, vault: &Vault) -> Result<Self, Unusable> {
        let signing = vault.open(id, &source.sealed_key)?.signing()?;
        Ok(Self {
            key: Arc::new(CertifiedKey::new(read_chain(&source.chain), signing)),
            dns_names: Facts::read(&source.chain).dns_names,
            source: Arc::clone(source),
        })
    }
}

impl Certificates {
    /// Those that are used now. What has not changed since these is taken over.
    pub(crate) fn next(&self, wanted: &DesiredState, vault: &Vault) -> Self {
        let shown = wanted.listeners.values().filter_map(|listener| listener.certificates.as_ref());
        let pools = wanted.pools.values().filter_map(|pool| pool.record.as_ref());
        let pools = pools.filter(|pool| pool.tls.is_enabled).flat_map(|pool| pool.tls.needs());
        let needs: BTreeSet<_> = shown.flat_map(ShownRecord::needs).chain(pools).collect();
        let answers = |(id, record): (&Uuid, &Arc<CertificateRecord>)| {
            Some((*id, Challenges::next(self.answers.get(id), record)?))
        };
        let answers = wanted.certificates.iter().filter_map(answers).collect();
        let mut next = Self { answers, ..Self::default() };
        for (id, purpose) in needs {
            if purpose != Purpose::Proof {
                let known = wanted.certificates.get(&id).or_else(|| self.trusted.get(&id));
                next.trusted.extend(known.map(|known| (id, Arc::clone(known))));
                continue;
            }
            let before = self.usable.get(&id);
            let Some(source) = wanted.certificates.get(&id) else {
                next.errors.insert(id, "the certificate is missing on this node".to_owned());
                next.usable.extend(before.map(|before| (id, Arc::clone(before))));
                continue;
            };
            if source.acme.as_ref().is_some_and(|acme| acme.is_placeholder) {
                next.errors.insert(id, PLACEHOLDER.to_owned());
            }
            if let Some(same) = before.filter(|before| before.is_of(source)) {
                next.usable.insert(id, Arc::clone(same));
                continue;
            }
            match Certificate::open(id, source, vault) {
                Ok(certificate) => drop(next.usable.insert(id, Arc::new(certificate))),
                Err(error) => {
                    let why = format!("certificate {}: {}", source.name, chain(&error));
                    if self.errors.get(&id) != Some(&why) {
                        tracing::error!(certificate = %id, error = why, "a certificate cannot be used");
                    }
                    next.errors.insert(id, why);
                    next.usable.extend(before.map(|before| (id, Arc::clone(before))));
                }
            }
        }
        next
    }

    /// The names in a certificate that a listener uses.
    pub(crate) fn subject_names(&self, id: Uuid) -> Vec<String> {
        self.usable.get(&id).map(|certificate| certificate.dns_names.clone()).unwrap_or_default()
    }

    fn trusted(&self, ca: Option<Uuid>, crl: Option<Uuid>) -> Trusted {
        let is_partial = ca.iter().chain(&crl).any(|id| !self.trusted.contains_key(id));
        let [ca, crl] = [ca, crl].map(|id| self.trusted.get(&id?).cloned());
        Trusted { ca, crl, is_partial }
    }
}

impl Tls {
    /// How a listener speaks that shows these certificates. `before` is what the same listener did until now.
    pub(crate) fn next(
        before: Option<&Arc<Self>>,
        listener: Uuid,
        shown: &ShownRecord,
        certificates: &Certificates,
        vault: &Vault,
    ) -> Arc<Self> {
        let default = certificates.usable.get(&shown.default).cloned();
        let by_host: Vec<_> =
            shown.by_host.iter().filter_map(|id| certificates.usable.get(id)).cloned().collect();
        let trusted = certificates.trusted(shown.tls.ca, shown.tls.crl);
        let answers = certificates.answers.values().filter(|answers| answers.are_given_by(listener));
        let answers: Vec<_> = answers.cloned().collect();
        let problem = shown.all().find_map(|id| certificates.errors.get(&id));
        let problem = problem.map(|why| (default.is_some(), why.clone()));
        let is_same = |before: &&Arc<Self>| {
            let (now, then) = (default.iter().chain(&by_host), before.default.iter().chain(&before.by_host));
            before.default.is_some() == default.is_some()
                && (&before.problem, &before.source, &before.trusted) == (&problem, shown, &trusted)
                && now.map(Arc::as_ptr).eq(then.map(Arc::as_ptr))
                && answers.iter().map(Arc::as_ptr).eq(before.answers.iter().map(Arc::as_ptr))
        };
        if let Some(same) = before.filter(is_same) {
            return Arc::clone(same);
        }
        let mut choice = CertificateSelector::new(default.as_ref().map(|default| Arc::clone(&default.key)));
        for certificate in default.iter().chain(&by_host) {
            choice.add(&certificate.dns_names, &certificate.key);
        }
        let known = before.filter(|before| {
            before.trusted == trusted && before.source.tls.authentication == shown.tls.authentication
        });
        let tickets = known.and_then(|known| Some(Arc::clone(&known.config.as_ref()?.ticketer)));
        let tickets = tickets
            .or_else(|| Some(Arc::new(Tickets::new(vault, listener, shown.tls.authentication, &trusted)?)));
        let (config, problem) = match config(choice, tickets, shown, &trusted, &answers) {
            Ok(config) => (Some(Arc::new(config)), problem),
            Err(error) => (None, Some((false, format!("invalid TLS configuration: {}", chain(&error))))),
        };
        Arc::new(Self {
            config,
            problem,
            audience: known.map_or_else(Uuid::now_v7, |known| known.audience),
            hsts: shown.tls.hsts.map(hsts).unwrap_or_default(),
            default,
            by_host,
            trusted,
            answers,
            source: shown.clone(),
        })
    }

    /// The hosts whose TLS-ALPN-01 challenges the listener answers.
    pub(crate) fn challenged_hosts(&self) -> impl Iterator<Item = &String> {
        self.answers.iter().flat_map(|answers| answers.by_host.keys())
    }

    /// Whether clients are asked for certificates.
    pub(crate) fn asks_clients(&self) -> bool {
        self.source.tls.authentication != Authentication::None
    }

    /// What members are told of certificates of clients.
    pub(crate) fn told(&self) -> &[CertificateHeader] {
        &self.source.tls.headers
    }
}

fn hsts(HstsRecord { max_age_s, includes_subdomains, is_preloaded }: HstsRecord) -> String {
    let subdomains = if includes_subdomains { "; includeSubDomains" } else { "" };
    let preload = if is_preloaded { "; preload" } else { "" };
    format!("{HSTS}: max-age={max_age_s}{subdomains}{preload}\r\n")
}

fn config(
    choice: CertificateSelector<CertifiedKey>,
    tickets: Option<Arc<dyn ProducesTickets>>,
    shown: &ShownRecord,
    trusted: &Trusted,
    answers: &[Arc<Challenges>],
) -> Result<ServerConfig, Unspoken> {
    trusted.ensure_whole()?;
    let spoken = &shown.tls.dialect;
    let mut config = ServerConfig::builder_with_provider(cipher_policy::provider(spoken))
        .with_protocol_versions(&cipher_policy::versions(spoken))?
        .with_client_cert_verifier(verifiers::of_clients(shown.tls.authentication, trusted)?)
        .with_cert_resolver(Arc::new(Resolver { answers: answers.to_vec(), usual: choice }));
    config.alpn_protocols = match &shown.tls.alpn[..] {
        [] => ALPN.map(Vec::from).to_vec(),
        alpn => alpn.iter().map(|protocol| protocol.clone().into_bytes()).collect(),
    };
    if !answers.is_empty() {
        // The last choice: whoever speaks anything else is no CA.
        config.alpn_protocols.push(challenges::PROTOCOL.to_vec());
    }
    // Tickets do without memory here, and without a lock that all workers would wait for.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.ticketer = tickets.map_or_else(Ticketer::new, Ok)?;
    Ok(config)
}

#[cfg(test)]
mod tests;
