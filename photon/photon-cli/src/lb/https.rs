//! HTTPS options: ports, and certificates by name or from files.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use fiberlb_proto::v1::{CertificateNames, CertificateSpec, ListenerProtocol, ListenerSpec};

use super::{issue, parse::Port};
use crate::failure::Misuse;

/// Here nobody expects HTTPS, whatever else a load balancer does.
const HTTP_PORT: u16 = 80;
/// What files with certificates are called.
const EXTENSIONS: [&str; 7] = ["pem", "crt", "cer", "der", "p12", "pfx", "key"];

/// Listener protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Protocol {
    /// Plaintext HTTP.
    Http,
    /// HTTP with TLS termination. Members receive plaintext.
    Https,
    /// TCP passthrough.
    Tcp,
    /// UDP datagrams.
    Udp,
    /// Serve the load balancer's Prometheus metrics over HTTP at /metrics.
    Prometheus,
}

impl Protocol {
    /// What the API has for it; without one, it stays as it is.
    pub(super) fn number(wanted: Option<Self>) -> i32 {
        let protocol = match wanted {
            None => ListenerProtocol::Unspecified,
            Some(Self::Http) => ListenerProtocol::Http,
            Some(Self::Https) => ListenerProtocol::TerminatedHttps,
            Some(Self::Tcp) => ListenerProtocol::Tcp,
            Some(Self::Udp) => ListenerProtocol::Udp,
            Some(Self::Prometheus) => ListenerProtocol::Prometheus,
        };
        protocol.into()
    }
}

/// The certificate of a new load balancer.
#[derive(Debug, Args)]
pub(super) struct Identity {
    /// Serve HTTPS on all ports except 80 with this certificate: an existing certificate's name, or a PEM file.
    #[arg(long, value_name = "NAME|FILE")]
    certificate: Option<String>,
    /// Private key file. Default: the key in the certificate file.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    /// Like --certificate, with an automatically renewed ACME certificate for these host names. Repeatable or comma-separated.
    /// Wildcards such as '*.example.org' need their zone in `photon dns`.
    #[arg(long, value_name = "HOST", value_delimiter = ',', conflicts_with = "certificate")]
    acme: Vec<String>,
}

impl Identity {
    /// The given certificate, or else one from the CA for `hosts`.
    pub(super) fn for_hosts(certificate: Option<String>, key: Option<PathBuf>, hosts: &[String]) -> Self {
        let acme = if certificate.is_none() { hosts.to_vec() } else { Vec::new() };
        Self { certificate, key, acme }
    }

    /// Whether a CA has to sign it.
    pub(super) fn is_ordered(&self) -> bool {
        !self.acme.is_empty()
    }

    /// Has listeners speak HTTPS where that is meant; returns the certificate that is to be created for that, and called `name`.
    pub(super) fn apply(
        self,
        name: &str,
        ports: &[Port],
        listeners: &mut [ListenerSpec],
    ) -> Result<Option<CertificateSpec>> {
        let is_given = self.certificate.is_some() || self.is_ordered();
        let mut are_any = false;
        let created = match &self.certificate {
            Some(file) if self.key.is_some() || is_file(file) => Some(CertificateSpec {
                name: Some(name.to_owned()),
                ..read(Path::new(file), self.key.as_deref())?
            }),
            None if is_given => Some(CertificateSpec {
                name: Some(name.to_owned()),
                acme: issue::spec(self.acme),
                ..CertificateSpec::default()
            }),
            _ => None,
        };
        let shown = if created.is_some() { Some(name.to_owned()) } else { self.certificate };
        for (port, listener) in ports.iter().zip(listeners) {
            let usual = if is_given && port.number != HTTP_PORT { Protocol::Https } else { Protocol::Http };
            let protocol = port.protocol.unwrap_or(usual);
            if protocol == Protocol::Https {
                if !is_given {
                    return Err(Misuse(format!(
                        "HTTPS on port {} requires a certificate: --certificate NAME|FILE, or --acme HOST",
                        port.number
                    ))
                    .into());
                }
                listener.default_certificate.clone_from(&shown);
                are_any = true;
            }
            listener.protocol = Protocol::number(Some(protocol));
        }
        if is_given && !are_any {
            return Err(
                Misuse("a certificate requires an HTTPS port; add one: --listen 443".to_owned()).into()
            );
        }
        Ok(created)
    }
}

/// The certificates of a listener.
#[derive(Debug, Args)]
pub(super) struct Shown {
    /// Server certificate name or ID; see `photon lb certificate create`.
    #[arg(long, value_name = "NAME")]
    certificate: Option<String>,
    /// Additional certificate, selected by SNI. Repeatable; an empty string clears the list.
    #[arg(long = "sni-certificate", value_name = "NAME")]
    sni_certificates: Vec<String>,
}

impl Shown {
    /// Whether a certificate is named.
    pub(super) fn is_any(&self) -> bool {
        self.certificate.is_some()
    }

    /// Adds to the specification what was given.
    pub(super) fn apply(self, spec: &mut ListenerSpec) -> Result<()> {
        if let Some(file) = self.certificate.iter().chain(&self.sni_certificates).find(|name| is_file(name)) {
            return Err(Misuse(format!(
                "expected the name of a certificate; to make one of the file: \
                 photon lb certificate create NAME --certificate {file}"
            ))
            .into());
        }
        spec.default_certificate = self.certificate;
        if !self.sni_certificates.is_empty() {
            let certificates = self.sni_certificates.into_iter().filter(|name| !name.is_empty()).collect();
            spec.sni_certificates = Some(CertificateNames { certificates });
        }
        Ok(())
    }
}

/// A certificate from its file, with the private key from another one or the same.
///
/// # Errors
/// When a file cannot be read.
pub(super) fn read(certificate: &Path, key: Option<&Path>) -> Result<CertificateSpec> {
    let (certificate, private_key) = (Some(file(certificate)?), key.map(file).transpose()?);
    Ok(CertificateSpec { certificate, private_key, ..CertificateSpec::default() })
}

/// What is in a file.
///
/// # Errors
/// When it cannot be read.
pub(super) fn file(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("{} cannot be read", path.display()))
}

/// Whether a text means a file, and no certificate of that name. What is in the folder makes no difference.
fn is_file(text: &str) -> bool {
    let extension = Path::new(text).extension().and_then(|extension| extension.to_str());
    text.contains('/')
        || extension.is_some_and(|found| EXTENSIONS.iter().any(|known| known.eq_ignore_ascii_case(found)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lb::parse::port;

    fn applied(ports: &[&str], certificate: Option<&str>) -> Result<Vec<Option<String>>> {
        let ports: Vec<Port> = ports.iter().map(|text| port(text).unwrap()).collect();
        let mut listeners = vec![ListenerSpec::default(); ports.len()];
        let identity = Identity { certificate: certificate.map(str::to_owned), key: None, acme: Vec::new() };
        assert!(identity.apply("web", &ports, &mut listeners)?.is_none());
        let is_https = |listener: &ListenerSpec| listener.protocol() == ListenerProtocol::TerminatedHttps;
        assert!(
            listeners.iter().all(|listener| is_https(listener) == listener.default_certificate.is_some())
        );
        Ok(listeners.into_iter().map(|listener| listener.default_certificate).collect())
    }

    #[test]
    fn certificate_is_for_all_ports_but_those_of_http() {
        let shown = Some("example.org".to_owned());
        let ports = ["80", "443", "8443/https", "8080/http"];
        let all = applied(&ports, Some("example.org")).unwrap();
        assert_eq!(all, [None, shown.clone(), shown, None]);
        assert_eq!(applied(&["443"], None).unwrap(), [None]);
        assert!(applied(&["443/https"], None).unwrap_err().to_string().contains("--certificate"));
        assert!(applied(&["80"], Some("web")).unwrap_err().to_string().contains("--listen 443"));
    }

    #[test]
    fn certificate_of_a_ca_is_created_with_the_load_balancer() {
        let acme = vec!["shop.example".to_owned()];
        let mut listeners = [ListenerSpec::default()];
        let identity = Identity { certificate: None, key: None, acme };
        let made = identity.apply("shop", &[port("443").unwrap()], &mut listeners).unwrap().unwrap();
        assert_eq!((made.name.as_deref(), made.acme.unwrap().dns_names.len()), (Some("shop"), 1));
        assert_eq!(listeners[0].default_certificate.as_deref(), Some("shop"));
    }

    #[test]
    fn files_are_known_by_how_they_are_written() {
        for (text, is_one) in
            [("web", false), ("www.example.org", false), ("web.PEM", true), ("./web", true), ("", false)]
        {
            assert_eq!(is_file(text), is_one, "{text}");
        }
    }
}
