//! HTTPS options: ports, and certificates by name or from files.

use std::{
    fs, mem,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use fiberlb_proto::v1::{CertificateNames, CertificateSpec, Listener, ListenerSpec};
pub(super) use photon_client::syntax::port::Protocol;

use super::{Session, acme::ChallengeArgs, parse::Port};
use crate::failure::Misuse;

/// Extensions that mark an argument as a certificate file.
const EXTENSIONS: [&str; 7] = ["pem", "crt", "cer", "der", "p12", "pfx", "key"];

/// The certificate of a new load balancer.
#[derive(Debug, Default, Args)]
pub(crate) struct Identity {
    /// Serve HTTPS on all ports except 80 with this certificate: an existing certificate's name, or a PEM
    /// file.
    #[arg(long, value_name = "NAME|FILE")]
    certificate: Option<String>,
    /// Private key file. Default: the key in the certificate file.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    /// Like --certificate, with an automatically renewed ACME certificate for these host names. Repeatable or
    /// comma-separated. Wildcards such as '*.example.org' need their zone in `photon dns`.
    #[arg(long, value_name = "HOST", value_delimiter = ',', conflicts_with = "certificate")]
    acme: Vec<String>,
    #[command(flatten)]
    pub(super) challenge: ChallengeArgs,
}

impl Identity {
    pub(super) fn uses_acme(&self) -> bool {
        !self.acme.is_empty()
    }

    /// Sets each listener's protocol and certificate. Returns the certificate to create under `name`, if a
    /// new one is needed.
    pub(crate) fn apply(
        self,
        name: &str,
        ports: &[Port],
        listeners: &mut [ListenerSpec],
    ) -> Result<Option<CertificateSpec>> {
        let has_certificate = self.certificate.is_some() || self.uses_acme();
        let mut has_https_listener = false;
        let acme = self.challenge.spec(self.acme)?;
        let new_certificate = match &self.certificate {
            Some(file) if self.key.is_some() || looks_like_path(file) => Some(CertificateSpec {
                name: Some(name.to_owned()),
                ..read_certificate(Path::new(file), self.key.as_deref())?
            }),
            None if has_certificate => {
                Some(CertificateSpec { name: Some(name.to_owned()), acme, ..CertificateSpec::default() })
            }
            _ => None,
        };
        let certificate_name =
            if new_certificate.is_some() { Some(name.to_owned()) } else { self.certificate };
        for (port, listener) in ports.iter().zip(listeners) {
            let protocol = port.protocol_or_default(has_certificate);
            if protocol == Protocol::Https {
                if !has_certificate {
                    return Err(Misuse(format!(
                        "HTTPS on port {} requires a certificate: --certificate NAME|FILE, or --acme HOST",
                        port.number
                    ))
                    .into());
                }
                listener.default_certificate.clone_from(&certificate_name);
                has_https_listener = true;
            }
            listener.protocol = Protocol::to_proto(Some(protocol));
        }
        if has_certificate && !has_https_listener {
            return Err(
                Misuse("a certificate requires an HTTPS port; add one: --listen 443".to_owned()).into()
            );
        }
        Ok(new_certificate)
    }
}

/// The certificates of a listener.
#[derive(Debug, Args)]
pub(super) struct ListenerCertificates {
    /// Server certificate name or ID; see `photon lb certificate create`.
    #[arg(long, value_name = "NAME")]
    certificate: Option<String>,
    /// Additional certificate, selected by SNI. Repeatable. The listener keeps its other ones, unless an
    /// empty string clears the list first.
    #[arg(long = "sni-certificate", value_name = "NAME")]
    sni_certificates: Vec<String>,
    /// Stop serving this additional certificate. Repeatable.
    #[arg(long = "remove-sni-certificate", value_name = "NAME")]
    removed_sni_certificates: Vec<String>,
}

impl ListenerCertificates {
    /// Whether `--certificate` was given.
    pub(super) fn has_default(&self) -> bool {
        self.certificate.is_some()
    }

    /// Whether the options change the list of additional certificates.
    pub(super) fn edits_sni(&self) -> bool {
        !self.sni_certificates.is_empty() || !self.removed_sni_certificates.is_empty()
    }

    /// Turns the additions and removals into the complete list for `current`.
    pub(super) async fn merge(&mut self, current: &Listener, session: &Session) -> Result<()> {
        if !self.edits_sni() {
            return Ok(());
        }
        let mut ids = current.sni_certificate_ids.clone();
        for name in mem::take(&mut self.removed_sni_certificates) {
            let id = session.certificate(&name).await?.id;
            ensure!(ids.contains(&id), "{name} is not among the listener's additional certificates");
            ids.retain(|other| *other != id);
        }
        if !self.sni_certificates.iter().any(String::is_empty) {
            ids.push(String::new());
            self.sni_certificates.splice(0..0, ids);
        }
        Ok(())
    }

    /// Copies the given options into `spec`.
    pub(super) fn apply(self, spec: &mut ListenerSpec) -> Result<()> {
        if let Some(file) =
            self.certificate.iter().chain(&self.sni_certificates).find(|name| looks_like_path(name))
        {
            return Err(Misuse(format!(
                "expected the name of a certificate; to create one from the file: \
                 photon lb certificate create NAME --certificate {file}"
            ))
            .into());
        }
        if !self.removed_sni_certificates.is_empty() {
            return Err(Misuse("a new listener has no certificate to remove".to_owned()).into());
        }
        spec.default_certificate = self.certificate;
        if !self.sni_certificates.is_empty() {
            let certificates = self.sni_certificates.into_iter().filter(|name| !name.is_empty()).collect();
            spec.sni_certificates = Some(CertificateNames { certificates });
        }
        Ok(())
    }
}

/// Reads a certificate file and, if the private key is separate, the key file.
pub(super) fn read_certificate(certificate: &Path, key: Option<&Path>) -> Result<CertificateSpec> {
    let certificate = Some(read_file(certificate)?);
    let private_key = key.map(read_file).transpose()?;
    Ok(CertificateSpec { certificate, private_key, ..CertificateSpec::default() })
}

pub(super) fn read_file(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("{} cannot be read", path.display()))
}

/// Reads a text file. An empty one is an error, since the API would take it as clearing the setting.
pub(super) fn read_text(path: &Path) -> Result<String> {
    let text = String::from_utf8(read_file(path)?);
    let text = text.with_context(|| format!("{} is not UTF-8 text", path.display()))?;
    ensure!(!text.is_empty(), "{} is empty", path.display());
    Ok(text)
}

/// Whether an argument is a file path rather than a certificate name. Only its spelling counts, not whether
/// the file exists.
pub(super) fn looks_like_path(text: &str) -> bool {
    let extension = Path::new(text).extension().and_then(|extension| extension.to_str());
    text.contains('/')
        || extension
            .is_some_and(|extension| EXTENSIONS.iter().any(|known| known.eq_ignore_ascii_case(extension)))
}

#[cfg(test)]
mod tests {
    use fiberlb_proto::v1::ListenerProtocol;

    use super::*;
    use crate::lb::parse::port;

    fn listener_certificates(ports: &[&str], certificate: Option<&str>) -> Result<Vec<Option<String>>> {
        let ports: Vec<Port> = ports.iter().map(|text| port(text).unwrap()).collect();
        let mut listeners = vec![ListenerSpec::default(); ports.len()];
        let identity = Identity { certificate: certificate.map(str::to_owned), ..Identity::default() };
        assert!(identity.apply("web", &ports, &mut listeners)?.is_none());
        let is_https = |listener: &ListenerSpec| listener.protocol() == ListenerProtocol::TerminatedHttps;
        assert!(
            listeners.iter().all(|listener| is_https(listener) == listener.default_certificate.is_some())
        );
        Ok(listeners.into_iter().map(|listener| listener.default_certificate).collect())
    }

    #[test]
    fn certificate_applies_to_all_but_http_ports() {
        let certificate_name = Some("example.org".to_owned());
        let ports = ["80", "443", "8443/https", "8080/http"];
        let certificates = listener_certificates(&ports, Some("example.org")).unwrap();
        assert_eq!(certificates, [None, certificate_name.clone(), certificate_name, None]);
        assert_eq!(listener_certificates(&["443"], None).unwrap(), [None]);
        assert!(
            listener_certificates(&["443/https"], None).unwrap_err().to_string().contains("--certificate")
        );
        assert!(
            listener_certificates(&["80"], Some("web")).unwrap_err().to_string().contains("--listen 443")
        );
    }

    #[test]
    fn acme_certificate_is_created_with_load_balancer() {
        let acme = vec!["shop.example".to_owned()];
        let mut listeners = [ListenerSpec::default()];
        let identity = Identity { acme: acme.clone(), ..Identity::default() };
        let certificate = identity.apply("shop", &[port("443").unwrap()], &mut listeners).unwrap().unwrap();
        assert_eq!(
            (certificate.name.as_deref(), certificate.acme.unwrap().dns_names.len()),
            (Some("shop"), 1)
        );
        assert_eq!(listeners[0].default_certificate.as_deref(), Some("shop"));
    }

    #[test]
    fn paths_are_recognized_by_slash_or_extension() {
        for (text, expected) in
            [("web", false), ("www.example.org", false), ("web.PEM", true), ("./web", true), ("", false)]
        {
            assert_eq!(looks_like_path(text), expected, "{text}");
        }
    }
}
