//! Takes a certificate that was renewed in its files, without a restart and without a lost connection.
//!
//! The new one is checked as the first one was, against the CA that the process began with, and must name the same process. Until
//! both files are right, the old one is shown.

use std::{path::Path, sync::Arc, time::Duration};

use rustls_pki_types::UnixTime;
use tokio::time::sleep;

use super::{PemFile, Tls};
use crate::{
    config::{ConfigError, TlsConfig},
    errors::chain,
    pki::Certified,
    reload::{LOOK_EVERY, follow},
    text::read_text,
};

/// A certificate that expires sooner would not last through the start.
const START: Duration = Duration::from_secs(2);

impl Tls {
    /// Shows what the files have whenever they change, for ever.
    pub(crate) async fn follow(self: Arc<Self>, config: TlsConfig) {
        let (Some(cert), Some(key)) = (config.cert, config.key) else { return };
        follow(&[&cert, &key], || match self.renew(&cert, &key) {
            Ok(true) => tracing::info!(expires_s = self.expires_s(), "a new certificate is shown"),
            Ok(false) => {}
            Err(error) => tracing::warn!(error = %chain(&error), "the old certificate is still shown"),
        })
        .await;
    }

    /// Whether the files have another certificate, which is shown now.
    fn renew(&self, cert: &Path, key: &Path) -> Result<bool, ConfigError> {
        let (cert, key) = (PemFile::read("tls.cert", cert)?, PemFile::read("tls.key", key)?);
        let certificates = cert.certificates()?;
        if certificates == self.shown.current().cert {
            return Ok(false);
        }
        let identity = cert.identity(&certificates, &self.identity.cluster, &self.identity.service)?;
        if identity != self.identity {
            return Err(cert.wrong(format!("it is {identity}, and this process is {}", self.identity)));
        }
        cert.check_signature(&certificates, self.members.as_ref())?;
        self.shown.replace(&cert.bytes, &key.bytes).map_err(|error| key.unfit(&error))?;
        Ok(true)
    }
}

/// Waits while a certificate has expired that the cloud renews: after a long pause, all processes of a machine start at once.
pub(crate) async fn until_renewed(cert: &Path) {
    let has_expired = || {
        let certified = read_text(cert).ok().and_then(|text| Certified::of_pem(&text).ok());
        certified.is_some_and(|it| it.expires_unix_s < UnixTime::now().as_secs() + START.as_secs())
    };
    if has_expired() {
        tracing::warn!(file = %cert.display(), "the certificate has expired; waiting until photon-join renews it");
    }
    while has_expired() {
        sleep(LOOK_EVERY).await;
    }
}
