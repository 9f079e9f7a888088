//! A test CA in a temporary directory, which issues certificates for a test's nodes.

use std::{fs, path::PathBuf};

use photon_runtime::{
    ClientTls, Identity, TlsConfig,
    pki::{self, Issued, Leaf, Validity},
};
use tempfile::TempDir;

/// The CA, and the folder of everything.
#[derive(Debug)]
pub struct Authority {
    folder: TempDir,
    /// The CA's certificate and key.
    pub ca: Issued,
}

impl Authority {
    /// Creates a CA.
    #[expect(clippy::new_without_default, reason = "it creates files")]
    pub fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ca = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
        let authority = Self { folder, ca };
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
        self.folder.path().join(name)
    }

    /// Writes a file into the directory.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    /// The files of a new certificate of a service.
    pub fn tls(&self, service: &str) -> TlsConfig {
        let issued = self.issue(service);
        let cert = self.write(&format!("{service}.crt"), &issued.cert_pem);
        let key = self.write(&format!("{service}.key"), &issued.key_pem);
        TlsConfig { cert: Some(cert), key: Some(key), ca: Some(self.path("ca.crt")) }
    }

    /// Credentials with nothing in them but whom to believe.
    pub fn anonymous(&self) -> ClientTls {
        ClientTls { ca_pem: Some(self.ca.cert_pem.clone().into()), ..ClientTls::default() }
    }

    /// The certificate of a service.
    pub fn service(&self, name: &str) -> ClientTls {
        let own = self.issue(name);
        ClientTls { identity_pem: Some((own.cert_pem.into(), own.key_pem.into())), ..self.anonymous() }
    }
}
