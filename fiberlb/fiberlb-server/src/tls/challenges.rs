//! Responses to TLS-ALPN-01 challenges (RFC 8737).
//!
//! The CA connects with the host name and a dedicated ALPN protocol. It receives a self-signed certificate
//! with a digest that only the order's owner can compute. The certificate's key is irrelevant, so each node
//! generates its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use photon_runtime::{BoxError, errors::chain};
use rustls::{
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use uuid::Uuid;

use super::sni::CertificateSelector;
use crate::{
    certificates::{DIGEST_BYTES, Pair},
    metadata::records::CertificateRecord,
};

/// The ALPN protocol that only validating CAs offer.
pub(super) const PROTOCOL: &[u8] = b"acme-tls/1";

/// The challenge certificates for the hosts of one ACME order.
#[derive(Debug)]
pub(super) struct Challenges {
    pub(super) by_host: BTreeMap<String, Arc<CertifiedKey>>,
    /// The key authorization digests that `by_host` was built from.
    digests: BTreeMap<String, String>,
    listeners: BTreeSet<Uuid>,
}

impl Challenges {
    /// Builds the pending challenges of `record`, or returns `previous` if they are unchanged.
    pub(super) fn next(previous: Option<&Arc<Self>>, record: &CertificateRecord) -> Option<Arc<Self>> {
        let order = record.acme.as_ref()?.order.as_ref().filter(|order| !order.answers.is_empty())?;
        let is_same = |previous: &&Arc<Self>| {
            previous.digests == order.answers && previous.listeners == order.listeners
        };
        if let Some(unchanged) = previous.filter(is_same) {
            return Some(Arc::clone(unchanged));
        }
        let entry = |(host, digest): (&String, &String)| match challenge_certificate(host, digest) {
            Ok(certificate) => Some((host.clone(), Arc::new(certificate))),
            Err(error) => {
                tracing::error!(host, error = %chain(error.as_ref()), "could not create a TLS-ALPN-01 certificate");
                None
            }
        };
        Some(Arc::new(Self {
            by_host: order.answers.iter().filter_map(entry).collect(),
            digests: order.answers.clone(),
            listeners: order.listeners.clone(),
        }))
    }

    /// Whether `listener` serves these challenges. Another project's listener never does.
    pub(super) fn are_served_by(&self, listener: Uuid) -> bool {
        self.listeners.contains(&listener)
    }
}

fn challenge_certificate(host: &str, digest: &str) -> Result<CertifiedKey, BoxError> {
    let digest = URL_SAFE_NO_PAD.decode(digest)?;
    let digest = <[u8; DIGEST_BYTES]>::try_from(&digest[..])?;
    let Pair { chain, key } = Pair::acme_challenge(host, &digest)?;
    Ok(CertifiedKey::new(chain, key.signing_key()?))
}

/// Serves challenge certificates to validating CAs, and the regular certificates to other clients.
#[derive(Debug)]
pub(super) struct Resolver {
    pub(super) challenges: Vec<Arc<Challenges>>,
    pub(super) selector: CertificateSelector<CertifiedKey>,
}

impl Resolver {
    fn find_challenge(&self, host: &str) -> Option<&Arc<CertifiedKey>> {
        let host = host.to_ascii_lowercase();
        self.challenges.iter().find_map(|challenges| challenges.by_host.get(&host))
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, client: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if client.alpn().is_some_and(is_acme_validation) {
            return self.find_challenge(client.server_name()?).cloned();
        }
        self.selector.resolve(client)
    }
}

/// Whether the client offers only `acme-tls/1`. One that also offers another protocol is an ordinary client.
pub(crate) fn is_acme_validation<'a>(mut offered: impl Iterator<Item = &'a [u8]>) -> bool {
    offered.next() == Some(PROTOCOL) && offered.next().is_none()
}

#[cfg(test)]
mod tests;
