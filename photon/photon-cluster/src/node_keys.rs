//! Connections to another node's join port, on which the server is identified by its node key alone.
//!
//! The CA, the address and the clock play no part. A node can therefore reach the others after its CA was
//! replaced or they have moved, and a stolen CA key does not let an outsider pass for one of them.

use std::{net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use photon_runtime::{https::crypto_provider, pki::sha256_hex};
use rustls::{
    CertificateError, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};

use crate::join_service_address;

/// A channel that connects only to a server with one of the given node keys.
#[derive(Debug)]
pub struct NodeChannel {
    channel: Channel,
    verifier: Arc<PinnedKeys>,
}

/// The key in a server's certificate. Only a response proves that the server has it.
#[derive(Debug, Clone)]
pub(crate) enum Presented {
    Accepted(String),
    Refused,
}

impl NodeChannel {
    /// Prepares a channel to the node at `address`, which connects on first use.
    ///
    /// # Errors
    /// If TLS cannot be set up.
    pub fn new(
        address: IpAddr,
        keys_sha256: Vec<String>,
        connect_timeout: Duration,
    ) -> Result<Self, tonic::transport::Error> {
        let verifier = Arc::new(PinnedKeys::new(keys_sha256));
        let endpoint = Endpoint::from_shared(format!("https://{}", join_service_address(address)))?;
        let tls = ClientTlsConfig::new().domain_name("localhost");
        let endpoint = endpoint.tls_config_with_verifier(tls, Arc::<PinnedKeys>::clone(&verifier))?;
        Ok(Self { channel: endpoint.connect_timeout(connect_timeout).connect_lazy(), verifier })
    }

    /// Returns the channel.
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// The key of the last handshake, if there was one.
    pub(crate) fn presented(&self) -> Option<Presented> {
        self.verifier.presented.lock().clone()
    }
}

#[derive(Debug)]
struct PinnedKeys {
    keys_sha256: Vec<String>,
    presented: Mutex<Option<Presented>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PinnedKeys {
    fn new(keys_sha256: Vec<String>) -> Self {
        let algorithms = crypto_provider().signature_verification_algorithms;
        Self { keys_sha256, presented: Mutex::default(), algorithms }
    }
}

impl ServerCertVerifier for PinnedKeys {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let key = sha256_hex(&ParsedCertificate::try_from(end_entity)?.subject_public_key_info());
        if !self.keys_sha256.contains(&key) {
            *self.presented.lock() = Some(Presented::Refused);
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        *self.presented.lock() = Some(Presented::Accepted(key));
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use photon_runtime::pki::{self, Certified, Validity};
    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    #[test]
    fn another_key_from_the_same_ca_is_refused() {
        let validity = Validity::days(1).unwrap();
        let ca = pki::create_ca("photon", validity).unwrap();
        let [pinned, other] =
            ["n1"; 2].map(|name| pki::issue_to_person(&ca, name, validity).unwrap().cert_pem);
        let verifier = PinnedKeys::new(vec![Certified::of_pem(&pinned).unwrap().key_sha256]);
        let accepts = |pem: &str| {
            let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
            let name = "localhost".try_into().unwrap();
            verifier.verify_server_cert(&certificate, &[], &name, &[], UnixTime::now()).is_ok()
        };

        assert!(accepts(&pinned));
        assert!(!accepts(&other));
    }
}
