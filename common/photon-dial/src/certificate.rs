//! A certificate that can be replaced while connections are made with it.
//!
//! Clients are configured with PEM texts, and keep them for as long as they live. So that these need not be told one by one, a
//! process says once that it renews its certificate ([`Certificate::renewable`]). Whoever is given the same text then shows the
//! newest one.

use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};

use rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem, pem::PemObject as _},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

/// The certificates that this process renews, each by the text that it began with.
static RENEWABLE: Mutex<Vec<(Vec<u8>, Weak<Certificate>)>> = Mutex::new(Vec::new());

/// A certificate chain with its key, as both ends of a connection show it.
#[derive(Debug)]
pub struct Certificate(RwLock<Arc<CertifiedKey>>);

/// Why credentials cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A text is no PEM of what it should be.
    #[error(transparent)]
    Pem(#[from] pem::Error),
    /// The key does not fit the certificate, or is of an unknown kind.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

impl Certificate {
    /// A certificate that its holder will [`replace`](Self::replace).
    ///
    /// # Errors
    /// When the texts are not a chain and its key.
    pub fn renewable(chain_pem: &[u8], key_pem: &[u8]) -> Result<Arc<Self>, CredentialsError> {
        let certificate = Self::of(chain_pem, key_pem)?;
        let mut all = RENEWABLE.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|(first, known)| known.strong_count() > 0 && first != chain_pem);
        all.push((chain_pem.to_vec(), Arc::downgrade(&certificate)));
        Ok(certificate)
    }

    /// The certificate of these texts, or what has taken its place.
    pub(crate) fn of(chain_pem: &[u8], key_pem: &[u8]) -> Result<Arc<Self>, CredentialsError> {
        // First, so that only who has the key gets the renewed one.
        let given = certified(chain_pem, key_pem)?;
        let all = RENEWABLE.lock().unwrap_or_else(PoisonError::into_inner);
        let renewable = all.iter().find(|(first, _)| first == chain_pem).and_then(|(_, it)| it.upgrade());
        Ok(renewable.unwrap_or_else(|| Arc::new(Self(RwLock::new(given)))))
    }

    /// Shows another one from now on. Open connections stay.
    ///
    /// # Errors
    /// When the texts are not a chain and its key; the old one is shown then.
    pub fn replace(&self, chain_pem: &[u8], key_pem: &[u8]) -> Result<(), CredentialsError> {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = certified(chain_pem, key_pem)?;
        Ok(())
    }

    /// What is shown now.
    pub fn current(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}

fn certified(chain_pem: &[u8], key_pem: &[u8]) -> Result<Arc<CertifiedKey>, CredentialsError> {
    let chain = CertificateDer::pem_slice_iter(chain_pem).collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(key_pem)?;
    Ok(Arc::new(CertifiedKey::from_der(chain, key, &ring::default_provider())?))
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
