//! A certificate that can be replaced while it is in use.
//!
//! Clients are configured with PEM data and keep it for their lifetime. To avoid updating each client, a
//! process registers its certificate once with [`Certificate::renewable`]. Every client configured with the
//! same PEM data then presents the newest certificate. [`follow_certificate_file`] does the same for a
//! certificate that another process renews.

use std::{
    io,
    path::Path,
    sync::{Arc, Mutex, PoisonError, RwLock, Weak},
};

use rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    pki_types::{CertificateDer, PrivateKeyDer, pem, pem::PemObject as _},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use crate::{FollowedFile, followed::Registry};

type Chain = Vec<CertificateDer<'static>>;

static CERTIFICATE_FILES: Registry<Chain> = Registry::new();

/// The certificates that this process renews, keyed by their initial PEM chain.
static RENEWABLE: Mutex<Vec<(Vec<u8>, Weak<Certificate>)>> = Mutex::new(Vec::new());

/// A certificate chain and its private key, for use by TLS clients and servers.
#[derive(Debug)]
pub struct Certificate(RwLock<Arc<CertifiedKey>>);

/// An error from loading TLS credentials.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The data is not PEM of the expected type.
    #[error(transparent)]
    Pem(#[from] pem::Error),
    /// The key does not match the certificate, or its type is unsupported.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

impl Certificate {
    /// Loads and registers a certificate that the caller will later [`replace`](Self::replace).
    ///
    /// # Errors
    /// If the PEM data is not a chain and its key.
    pub fn renewable(chain_pem: &[u8], key_pem: &[u8]) -> Result<Arc<Self>, CredentialsError> {
        let key = parse_certified_key(chain_pem, key_pem)?;
        let certificate = Self::registered(chain_pem).unwrap_or_else(|| Arc::new(Self(RwLock::new(key))));
        let mut registry = RENEWABLE.lock().unwrap_or_else(PoisonError::into_inner);
        registry.retain(|(initial_pem, weak)| weak.strong_count() > 0 && initial_pem != chain_pem);
        registry.push((chain_pem.to_vec(), Arc::downgrade(&certificate)));
        Ok(certificate)
    }

    fn registered(chain_pem: &[u8]) -> Option<Arc<Self>> {
        let registry = RENEWABLE.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, certificate) = registry.iter().find(|(initial_pem, _)| initial_pem == chain_pem)?;
        certificate.upgrade()
    }

    /// Replaces the certificate for future handshakes. Open connections are unaffected.
    ///
    /// # Errors
    /// If the PEM data is not a chain and its key. The old certificate then stays in use.
    pub fn replace(&self, chain_pem: &[u8], key_pem: &[u8]) -> Result<(), CredentialsError> {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = parse_certified_key(chain_pem, key_pem)?;
        Ok(())
    }

    /// Returns the current chain and key.
    pub fn current(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Makes the clients that are later built with this certificate's private key present the file's current
/// chain, as long as that is for the same key.
///
/// # Errors
/// If the file is unreadable or holds no certificate.
pub fn follow_certificate_file(path: &Path) -> io::Result<()> {
    CERTIFICATE_FILES.follow(path, |bytes| {
        let chain = CertificateDer::pem_slice_iter(bytes).collect::<Result<Chain, _>>().ok();
        chain.filter(|chain| !chain.is_empty()).ok_or_else(|| "it holds no certificate".to_owned())
    })
}

/// Loads a client's certificate, and connects it to the source of its renewals, if any.
pub(crate) fn client_resolver(
    chain_pem: &[u8],
    key_pem: &[u8],
) -> Result<Arc<dyn ResolvesClientCert>, CredentialsError> {
    // Validate first, so that only a caller with the private key gets the renewed certificate.
    let initial = parse_certified_key(chain_pem, key_pem)?;
    if let Some(certificate) = Certificate::registered(chain_pem) {
        return Ok(certificate);
    }
    let file = CERTIFICATE_FILES.find(|file| with_chain(&initial, &file.current()).is_some());
    Ok(Arc::new(ClientCertificate { initial, file }))
}

#[derive(Debug)]
struct ClientCertificate {
    initial: Arc<CertifiedKey>,
    file: Option<Arc<FollowedFile<Chain>>>,
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let renewed = self.file.as_ref().and_then(|file| with_chain(&self.initial, &file.latest()));
        Some(renewed.map_or_else(|| Arc::clone(&self.initial), Arc::new))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Combines a private key with another chain. Returns `None` if the chain is for a different key.
fn with_chain(certified: &CertifiedKey, chain: &Chain) -> Option<CertifiedKey> {
    let combined = CertifiedKey::new(chain.clone(), Arc::clone(&certified.key));
    combined.keys_match().is_ok().then_some(combined)
}

fn parse_certified_key(chain_pem: &[u8], key_pem: &[u8]) -> Result<Arc<CertifiedKey>, CredentialsError> {
    let chain = CertificateDer::pem_slice_iter(chain_pem).collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(key_pem)?;
    Ok(Arc::new(CertifiedKey::from_der(chain, key, &crate::crypto_provider())?))
}

impl ResolvesClientCert for Certificate {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}
