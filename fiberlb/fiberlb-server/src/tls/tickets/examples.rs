//! Real rustls session encodings for tests.

use std::sync::{Arc, Mutex};

use photon_runtime::https::crypto_provider;
use rustls::{
    ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection, SupportedProtocolVersion,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::ProducesTickets,
};

use crate::{
    certificates::{
        examples::{ca, self_signed, signed, trust_record},
        read_chain,
    },
    metadata::tls::Authentication,
    tls::{NoVerifier, TrustStore, verifiers},
};

/// A ticketer that captures the encoded session instead of issuing a ticket.
#[derive(Debug, Default)]
struct SessionRecorder(Mutex<Vec<u8>>);

impl ProducesTickets for SessionRecorder {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        60
    }

    fn encrypt(&self, plaintext: &[u8]) -> Option<Vec<u8>> {
        *self.0.lock().unwrap() = plaintext.to_vec();
        None
    }

    fn decrypt(&self, _ticket: &[u8]) -> Option<Vec<u8>> {
        None
    }
}

/// Runs a handshake with a client certificate. Returns the encoded session and that certificate.
pub(super) fn session(version: &'static SupportedProtocolVersion) -> (Vec<u8>, CertificateDer<'static>) {
    let root = ca("Root", None);
    let (server_chain, server_key) = self_signed(&["a.example"]);
    let (client_chain, client_key) = signed(&root, "ada", 1);
    let key = |pem: &str| PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap();
    let provider = Arc::new(crypto_provider());
    let recorder = Arc::new(SessionRecorder::default());

    let ca_record = Some(Arc::new(trust_record(root.pem(), String::new())));
    let trust_store = TrustStore { ca: ca_record, ..TrustStore::default() };
    let verifier = verifiers::client_verifier(Authentication::Mandatory, &trust_store).unwrap();
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider));
    let server = server.with_protocol_versions(&[version]).unwrap().with_client_cert_verifier(verifier);
    let mut server = server.with_single_cert(read_chain(&server_chain), key(&server_key)).unwrap();
    server.ticketer = recorder.clone();

    let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version]).unwrap();
    let client = client.dangerous().with_custom_certificate_verifier(Arc::new(NoVerifier));
    let client = client.with_client_auth_cert(read_chain(&client_chain), key(&client_key)).unwrap();

    let client = ClientConnection::new(Arc::new(client), "a.example".try_into().unwrap()).unwrap();
    let server = ServerConnection::new(Arc::new(server)).unwrap();
    let mut client = Connection::from(client);
    let mut server = Connection::from(server);
    for _ in 0..2 {
        transfer(&mut client, &mut server);
        transfer(&mut server, &mut client);
    }
    let plaintext = recorder.0.lock().unwrap().clone();
    (plaintext, read_chain(&client_chain).remove(0))
}

/// Delivers all pending TLS records from one connection to the other.
fn transfer(from: &mut Connection, to: &mut Connection) {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        to.read_tls(&mut rest).unwrap();
        to.process_new_packets().unwrap();
    }
}
