//! Reloads a renewed certificate without restarting or dropping connections.
//!
//! The new certificate is validated like the first, against the current CA file, and must have the same
//! identity. The old one stays in use until both files are valid.

use std::{path::Path, sync::Arc, time::Duration};

use rustls_pki_types::UnixTime;
use tokio::time::sleep;

use super::{PemFile, Tls};
use crate::{
    config::{ConfigError, TlsConfig},
    errors::chain,
    pki::Certified,
    reload::{POLL_INTERVAL, watch_files},
    text::read_text,
};

/// A certificate that expires within this margin would not outlast startup.
const STARTUP_MARGIN: Duration = Duration::from_secs(2);

impl Tls {
    /// Reloads the certificate and key whenever their files change, and never returns.
    pub(crate) async fn reload_on_change(self: Arc<Self>, config: TlsConfig) {
        let (Some(cert), Some(key), Some(ca)) = (config.cert, config.key, config.ca) else { return };
        // A new CA file can make a certificate valid that was refused before.
        watch_files(&[&cert, &key, &ca], || match self.reload(&cert, &key) {
            Ok(true) => tracing::info!(expires_s = self.expires_s(), "loaded a new certificate"),
            Ok(false) => {}
            Err(error) => tracing::warn!(error = %chain(&error), "keeping the previous certificate"),
        })
        .await;
    }

    /// Whether the process presents the chain that the file holds now.
    pub(crate) fn has_loaded(&self, cert: &Path) -> bool {
        let chain = PemFile::read("tls.cert", cert).and_then(|file| file.certificates());
        chain.is_ok_and(|chain| chain == self.certificate.current().cert)
    }

    /// Installs the certificate from the files, and returns whether it changed.
    fn reload(&self, cert: &Path, key: &Path) -> Result<bool, ConfigError> {
        let cert = PemFile::read("tls.cert", cert)?;
        let key = PemFile::read("tls.key", key)?;
        let certificates = cert.certificates()?;
        if certificates == self.certificate.current().cert {
            return Ok(false);
        }
        let identity = cert.identity(&certificates, &self.identity.cluster, &self.identity.service)?;
        if identity != self.identity {
            return Err(cert.error(format!("it is {identity}, and this process is {}", self.identity)));
        }
        cert.check_signature(&certificates, self.ca.latest().verifier.as_ref())?;
        self.certificate.replace(&cert.bytes, &key.bytes).map_err(|error| key.key_error(&error))?;
        Ok(true)
    }
}

/// Waits until an automatically renewed certificate is valid. After long downtime or a clock change, a node's
/// services start at the same time as the process that renews their certificates.
pub(crate) async fn wait_for_renewal(cert: &Path) {
    let is_invalid = || {
        let certificate = read_text(cert).ok().and_then(|text| Certified::of_pem(&text).ok());
        certificate.is_some_and(|certificate| {
            let now_s = UnixTime::now().as_secs();
            !certificate.is_valid_at(now_s) || certificate.expires_unix_s < now_s + STARTUP_MARGIN.as_secs()
        })
    };
    if is_invalid() {
        tracing::warn!(file = %cert.display(), "the certificate has expired or is not valid yet; waiting until photon-join renews it");
    }
    while is_invalid() {
        sleep(POLL_INTERVAL).await;
    }
}
