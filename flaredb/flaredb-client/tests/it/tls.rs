//! Tests of TLS: server verification, name checks and client certificates.

use std::time::Duration;

use flaredb_client::{ClientConfig, Error, RdbClient, Tls};
use flaredb_proto::v1::GetResponse;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tonic::transport::{Certificate, Identity, ServerTlsConfig};

use crate::node::{Node, Step};

/// A test CA that issues PEM certificates.
struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }

    /// Returns a certificate for `name` and its private key.
    fn issue(&self, name: &str) -> (Vec<u8>, Vec<u8>) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let params = CertificateParams::new([name.to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        (certificate.pem().into_bytes(), key.serialize_pem().into_bytes())
    }

    /// Starts a node with a certificate for `name`.
    async fn start_node(&self, name: &str, require_client_cert: bool) -> Node {
        let (chain, key) = self.issue(name);
        let mut tls = ServerTlsConfig::new().identity(Identity::from_pem(chain, key));
        if require_client_cert {
            tls = tls.client_ca_root(Certificate::from_pem(&self.pem));
        }
        let get_step = || Step::Get(GetResponse { revision: 3, ..GetResponse::default() });
        Node::start_tls(tls, [get_step(), get_step()]).await
    }
}

fn config(node: &Node, authority: &Authority, identity: Option<(Vec<u8>, Vec<u8>)>) -> ClientConfig {
    ClientConfig {
        endpoints: vec![node.address.clone()],
        tls: Some(Tls { ca: authority.pem.clone().into_bytes(), identity }),
        request_timeout: Duration::from_secs(2),
        ..ClientConfig::default()
    }
}

async fn connect_and_read(config: ClientConfig) -> Result<u64, Error> {
    Ok(RdbClient::connect(config).await?.get("n", "k").await?.revision)
}

#[tokio::test]
async fn server_certificate_must_chain_to_configured_ca() {
    let authority = Authority::new();
    let node = authority.start_node("127.0.0.1", false).await;
    assert_eq!(connect_and_read(config(&node, &authority, None)).await.unwrap(), 3);
    let wrong_ca = connect_and_read(config(&node, &Authority::new(), None)).await;
    assert!(matches!(wrong_ca, Err(Error::Unavailable { .. })), "{wrong_ca:?}");
}

#[tokio::test]
async fn certificate_is_checked_against_the_configured_name() {
    let authority = Authority::new();
    let node = authority.start_node("db.internal", false).await;
    let by_address = config(&node, &authority, None);
    let by_name = ClientConfig { tls_domain: Some("db.internal".to_owned()), ..by_address.clone() };
    assert!(matches!(connect_and_read(by_address).await, Err(Error::Unavailable { .. })));
    assert_eq!(connect_and_read(by_name).await.unwrap(), 3);
}

#[tokio::test]
async fn mutual_tls_requires_client_certificate() {
    let authority = Authority::new();
    let node = authority.start_node("127.0.0.1", true).await;
    let identity = Some(authority.issue("caller"));
    assert_eq!(connect_and_read(config(&node, &authority, identity)).await.unwrap(), 3);
    let anonymous = connect_and_read(config(&node, &authority, None)).await;
    assert!(matches!(anonymous, Err(Error::Unavailable { .. })), "{anonymous:?}");
}

#[tokio::test]
async fn malformed_identity_is_rejected_before_connecting() {
    let authority = Authority::new();
    let node = authority.start_node("127.0.0.1", false).await;
    let broken = config(&node, &authority, Some((b"no chain".to_vec(), b"no key".to_vec())));
    assert!(matches!(RdbClient::new(broken), Err(Error::Invalid { field, .. }) if field == "tls"));
}
