//! A test CA in a temporary directory, which issues certificates for a test's nodes.

use std::{fs, path::PathBuf};

use photon_runtime::{
    ClientTls, Identity, TlsConfig,
    pki::{self, Issued, Leaf, Validity},
};
use tempfile::TempDir;

/// A test CA and the temporary directory that holds its files.
#[derive(Debug)]
pub struct Authority {
    dir: TempDir,
    /// The CA's certificate and key.
    pub ca: Issued,
}

impl Authority {
    /// Creates a CA.
    #[expect(clippy::new_without_default, reason = "it creates files")]
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
        let authority = Self { dir, ca };
        authority.write("ca.crt", &authority.ca.cert_pem);
        authority
    }

    fn issue(&self, service: &str) -> Issued {
        let leaf = Leaf {
            identity: Identity::new("photon", service, "1").unwrap(),
            dns_names: vec!["localhost".to_owned()],
            addresses: vec!["127.0.0.1".parse().unwrap()],
            validity: Validity::days(1).unwrap(),
        };
        pki::issue(&self.ca, &leaf).unwrap()
    }

    /// The path of a file in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a file into the directory.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    /// Issues a certificate for a service, and returns the paths of its files.
    pub fn tls(&self, service: &str) -> TlsConfig {
        let issued = self.issue(service);
        let cert = self.write(&format!("{service}.crt"), &issued.cert_pem);
        let key = self.write(&format!("{service}.key"), &issued.key_pem);
        TlsConfig { cert: Some(cert), key: Some(key), ca: Some(self.path("ca.crt")) }
    }

    /// Client credentials that contain only the CA certificate.
    pub fn anonymous(&self) -> ClientTls {
        ClientTls { ca_pem: Some(self.ca.cert_pem.clone().into()), ..ClientTls::default() }
    }

    /// Client credentials with a new certificate for the service `name`.
    pub fn service(&self, name: &str) -> ClientTls {
        let issued = self.issue(name);
        ClientTls { identity_pem: Some((issued.cert_pem.into(), issued.key_pem.into())), ..self.anonymous() }
    }
}
