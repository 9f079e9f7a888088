//! Validates certificates, listener protocols and ALPN lists.

use std::collections::BTreeMap;

use fiberlb_proto::v1::{self, AlpnProtocols, CertificateSpec};

use super::{InvalidField, ensure_unchanged, quoted, updated_name, updated_text};
use crate::metadata::records::{CertificateRecord, ListenerProtocol, Stamp};

/// The supported ALPN protocols.
const ALPN: [&str; 3] = ["h2", "http/1.1", "http/1.0"];

/// Validates a certificate's name and description. The caller handles its PEM data.
pub(crate) fn certificate(
    spec: &CertificateSpec,
    current: Option<CertificateRecord>,
) -> Result<CertificateRecord, InvalidField> {
    let current = current.unwrap_or_else(|| CertificateRecord {
        name: String::new(),
        description: String::new(),
        chain: String::new(),
        sealed_key: String::new(),
        stamp: Stamp::default(),
        parts: BTreeMap::new(),
        crl: String::new(),
        acme: None,
    });
    Ok(CertificateRecord {
        name: updated_name(spec.name.as_deref(), current.name)?,
        description: updated_text("description", spec.description.as_deref(), current.description)?,
        ..current
    })
}

/// Validates a listener's protocol, which cannot change after creation.
pub(super) fn listener_protocol(
    requested: i32,
    current: Option<ListenerProtocol>,
) -> Result<ListenerProtocol, InvalidField> {
    let requested = match v1::ListenerProtocol::try_from(requested) {
        Ok(v1::ListenerProtocol::Unspecified) => None,
        Ok(v1::ListenerProtocol::Http) => Some(ListenerProtocol::Http),
        Ok(v1::ListenerProtocol::TerminatedHttps) => Some(ListenerProtocol::TerminatedHttps),
        Ok(v1::ListenerProtocol::Tcp) => Some(ListenerProtocol::Tcp),
        Ok(v1::ListenerProtocol::Udp) => Some(ListenerProtocol::Udp),
        Ok(v1::ListenerProtocol::Prometheus) => Some(ListenerProtocol::Prometheus),
        Err(_unknown) => {
            return Err(InvalidField::new(
                "protocol",
                requested,
                "HTTP, TERMINATED_HTTPS, TCP, UDP or PROMETHEUS",
            ));
        }
    };
    match current {
        Some(current) => ensure_unchanged("protocol", requested, current).map(|()| current),
        None => Ok(requested.unwrap_or(ListenerProtocol::Http)),
    }
}

/// Validates and deduplicates the ALPN protocols offered to clients or members.
pub(super) fn alpn(
    requested: Option<&AlpnProtocols>,
    current: Vec<String>,
) -> Result<Vec<String>, InvalidField> {
    let Some(AlpnProtocols { protocols }) = requested else { return Ok(current) };
    let mut alpn = Vec::with_capacity(ALPN.len());
    for protocol in protocols {
        if !ALPN.contains(&protocol.as_str()) {
            return Err(InvalidField::new("alpn_protocols", quoted(protocol), "h2, http/1.1 and http/1.0"));
        }
        if !alpn.contains(protocol) {
            alpn.push(protocol.clone());
        }
    }
    Ok(alpn)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alpn_deduplicates_and_rejects_unsupported_protocols() {
        let alpn = |protocols: &[&str]| {
            let protocols = protocols.iter().map(|&protocol| protocol.to_owned()).collect();
            alpn(Some(&AlpnProtocols { protocols }), Vec::new())
        };
        assert_eq!(alpn(&["http/1.1", "h2", "http/1.1"]).unwrap(), ["http/1.1", "h2"]);
        assert!(alpn(&["h3"]).is_err());
    }
}
