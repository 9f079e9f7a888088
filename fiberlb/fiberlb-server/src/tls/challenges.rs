//! Responses to TLS-ALPN-01 challenges (RFC 8737).
//!
//! Such a CA asks for the host, and for a protocol that nobody else speaks. It gets a certificate that we have signed ourselves, with a digest
//! that only the owner of its order can know. The keys of these certificates prove nothing, so each machine makes its own.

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

/// What a CA asks for, and nobody else.
pub(super) const PROTOCOL: &[u8] = b"acme-tls/1";

/// The answers about the hosts of one certificate.
#[derive(Debug)]
pub(super) struct Challenges {
    pub(super) by_host: BTreeMap<String, Arc<CertifiedKey>>,
    /// What they were made of.
    digests: BTreeMap<String, String>,
    listeners: BTreeSet<Uuid>,
}

impl Challenges {
    /// Those that a CA waits for. `before` are those about the same certificate until now.
    pub(super) fn next(before: Option<&Arc<Self>>, record: &CertificateRecord) -> Option<Arc<Self>> {
        let order = record.acme.as_ref()?.order.as_ref().filter(|order| !order.answers.is_empty())?;
        let is_same =
            |before: &&Arc<Self>| before.digests == order.answers && before.listeners == order.listeners;
        if let Some(same) = before.filter(is_same) {
            return Some(Arc::clone(same));
        }
        let made = |(host, digest): (&String, &String)| match answer(host, digest) {
            Ok(answer) => Some((host.clone(), Arc::new(answer))),
            Err(error) => {
                tracing::error!(host, error = %chain(error.as_ref()), "could not create a TLS-ALPN-01 certificate");
                None
            }
        };
        Some(Arc::new(Self {
            by_host: order.answers.iter().filter_map(made).collect(),
            digests: order.answers.clone(),
            listeners: order.listeners.clone(),
        }))
    }

    /// Whether a listener gives them. One of another project never does.
    pub(super) fn are_given_by(&self, listener: Uuid) -> bool {
        self.listeners.contains(&listener)
    }
}

fn answer(host: &str, digest: &str) -> Result<CertifiedKey, BoxError> {
    let digest = URL_SAFE_NO_PAD.decode(digest)?;
    let digest = <[u8; DIGEST_BYTES]>::try_from(&digest[..])?;
    let Pair { chain, key } = Pair::answer(host, &digest)?;
    Ok(CertifiedKey::new(chain, key.signing()?))
}

/// Shows CAs their answers, and everybody else the usual certificates.
#[derive(Debug)]
pub(super) struct Resolver {
    pub(super) answers: Vec<Arc<Challenges>>,
    pub(super) usual: CertificateSelector<CertifiedKey>,
}

impl Resolver {
    fn answer(&self, host: &str) -> Option<&Arc<CertifiedKey>> {
        let host = host.to_ascii_lowercase();
        self.answers.iter().find_map(|answers| answers.by_host.get(&host))
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, client: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if client.alpn().is_some_and(is_ca) {
            return self.answer(client.server_name()?).cloned();
        }
        self.usual.resolve(client)
    }
}

/// Whoever offers another protocol as well gets that, and its certificate.
pub(crate) fn is_ca<'a>(mut offered: impl Iterator<Item = &'a [u8]>) -> bool {
    offered.next() == Some(PROTOCOL) && offered.next().is_none()
}

#[cfg(test)]
mod tests;
