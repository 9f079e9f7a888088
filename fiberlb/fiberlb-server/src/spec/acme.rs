//! Validates and normalizes the host names of ACME certificates.
//!
//! CAs rate-limit failed orders, which would affect every project, so invalid names are rejected here first.

use std::net::IpAddr;

use fiberlb_proto::v1::{AcmeChallenge, AcmeSpec};

use super::{InvalidField, quoted};
use crate::metadata::acme::Challenge;

const FIELD: &str = "acme";
/// Let's Encrypt's limit per certificate.
const HOSTS_MAX: usize = 100;
/// RFC 1035 §2.3.4, in text form without the trailing dot.
const HOST_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// Validates a certificate's host names. Returns them deduplicated, in lower case and without trailing dots.
pub(crate) fn hosts(names: &[String]) -> Result<Vec<String>, InvalidField> {
    if names.is_empty() {
        return Err(InvalidField::new(FIELD, "nothing", "at least one host name"));
    }
    if names.len() > HOSTS_MAX {
        let found = format!("a list of {}", names.len());
        let accepted = format!("at most {HOSTS_MAX} hosts in one certificate; make another one for the rest");
        return Err(InvalidField::new(FIELD, found, accepted));
    }
    let mut hosts = Vec::with_capacity(names.len());
    for name in names {
        let host = normalize_host(FIELD, name)?;
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    Ok(hosts)
}

/// Validates the challenge type and the DNS alias of a certificate for `hosts`.
pub(crate) fn challenge(
    spec: &AcmeSpec,
    hosts: &[String],
) -> Result<(Option<Challenge>, String), InvalidField> {
    let alias = match spec.dns_alias.as_str() {
        "" => String::new(),
        alias => {
            // Users also give the CNAME's target.
            let lower_case = alias.to_ascii_lowercase();
            normalize_host("dns_alias", lower_case.strip_prefix("_acme-challenge.").unwrap_or(alias))?
        }
    };
    if alias.starts_with('*') {
        return Err(InvalidField::new("dns_alias", quoted(&alias), "a domain without a wildcard"));
    }
    let challenge = match AcmeChallenge::try_from(spec.challenge) {
        Ok(AcmeChallenge::Unspecified) => (!alias.is_empty()).then_some(Challenge::Dns),
        Ok(AcmeChallenge::TlsAlpn01) => Some(Challenge::TlsAlpn),
        Ok(AcmeChallenge::Http01) => Some(Challenge::Http),
        Ok(AcmeChallenge::Dns01) => Some(Challenge::Dns),
        Err(_unknown) => {
            return Err(InvalidField::new("challenge", spec.challenge, "TLS_ALPN_01, HTTP_01 or DNS_01"));
        }
    };
    let needs_dns = !alias.is_empty() || hosts.iter().any(|host| host.starts_with('*'));
    match challenge {
        Some(other) if needs_dns && other != Challenge::Dns => {
            Err(InvalidField::new("challenge", other.name(), "only DNS-01 with a wildcard or a DNS alias"))
        }
        _ => Ok((challenge, alias)),
    }
}

pub(super) fn normalize_host(field: &str, name: &str) -> Result<String, InvalidField> {
    let reject = |accepted: &str| Err(InvalidField::new(field, quoted(name), accepted));
    let host = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    if !host.is_ascii() {
        return reject("internationalized names in their ASCII form (xn--…)");
    }
    let domain = host.strip_prefix("*.").unwrap_or(&host);
    if domain.contains('*') {
        return reject("a wildcard only as the whole first label, such as *.shop.example");
    }
    if domain.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        return reject("a host name, not an IP address");
    }
    let is_host = host.len() <= HOST_BYTES_MAX && is_host_name(domain);
    if is_host { Ok(host) } else { reject("a host name, such as shop.example") }
}

/// Whether this is a lower-case host name without a trailing dot.
pub(crate) fn is_host_name(name: &str) -> bool {
    name.len() <= HOST_BYTES_MAX && name.split('.').all(is_label)
}

fn is_label(label: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=LABEL_BYTES_MAX).contains(&label.len())
        && label.bytes().all(is_allowed)
        && !label.starts_with('-')
        && !label.ends_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(names: &[&str]) -> Result<Vec<String>, String> {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        super::hosts(&names).map_err(|error| error.to_string())
    }

    #[test]
    fn hosts_are_normalized_and_deduplicated() {
        let spellings = ["Shop.Example", "shop.example.", "www.shop.example", "shop.example"];
        assert_eq!(hosts(&spellings).unwrap(), ["shop.example", "www.shop.example"]);
        assert_eq!(hosts(&["xn--bcher-kva.example", "intranet"]).unwrap().len(), 2);
    }

    #[test]
    fn invalid_hosts_are_rejected_with_reason() {
        for (name, reason) in [
            ("a.*.shop.example", "a wildcard only"),
            ("*", "a wildcard only"),
            ("w*.shop.example", "a wildcard only"),
            ("b\u{fc}cher.example", "xn--"),
            ("10.0.0.1", "not an IP address"),
            ("[fd00::1]", "not an IP address"),
            ("fd00::1", "not an IP address"),
            ("https://shop.example/", "such as shop.example"),
            ("shop..example", "such as shop.example"),
            ("-shop.example", "such as shop.example"),
            ("shop_1.example", "such as shop.example"),
            ("", "such as shop.example"),
            (".", "such as shop.example"),
        ] {
            let error = hosts(&[name]).unwrap_err();
            assert!(error.starts_with("acme: ") && error.contains(reason), "{error}");
        }
        let many: Vec<String> = (0..=HOSTS_MAX).map(|number| format!("h{number}.example")).collect();
        assert!(super::hosts(&many).unwrap_err().to_string().contains("a list of 101"));
        assert_eq!(super::hosts(&many[1..]).unwrap().len(), HOSTS_MAX);
        assert!(hosts(&[]).is_err());
    }
}
