//! Hosts for which a CA is asked by ACME, as people write them.
//!
//! What is refused here costs nothing. A CA counts how often it had to refuse something, and soon listens to nobody of us any more.

use std::net::IpAddr;

use super::{Invalid, quoted};

const FIELD: &str = "acme";
/// In one certificate. It is Let's Encrypt's limit.
const HOSTS_MAX: usize = 100;
/// RFC 1035 §2.3.4, without the length of the root.
const HOST_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// The hosts of a certificate, each once and as clients ask for them.
pub(crate) fn hosts(wanted: &[String]) -> Result<Vec<String>, Invalid> {
    if wanted.is_empty() {
        return Err(Invalid::new(FIELD, "nothing", "at least one host name"));
    }
    if wanted.len() > HOSTS_MAX {
        let found = format!("a list of {}", wanted.len());
        let accepted = format!("at most {HOSTS_MAX} hosts in one certificate; make another one for the rest");
        return Err(Invalid::new(FIELD, found, accepted));
    }
    let mut hosts = Vec::with_capacity(wanted.len());
    for name in wanted {
        let host = host(FIELD, name)?;
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    Ok(hosts)
}

pub(super) fn host(field: &str, name: &str) -> Result<String, Invalid> {
    let refuse = |accepted: &str| Err(Invalid::new(field, quoted(name), accepted));
    let host = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    if !host.is_ascii() {
        return refuse("internationalized names in their ASCII form (xn--…)");
    }
    let domain = host.strip_prefix("*.").unwrap_or(&host);
    if domain.contains('*') {
        return refuse("a wildcard only as the whole first label, such as *.shop.example");
    }
    if domain.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        return refuse("a host name, not an IP address");
    }
    let is_host = host.len() <= HOST_BYTES_MAX && is_host_name(domain);
    if is_host { Ok(host) } else { refuse("a host name, such as shop.example") }
}

/// Whether this is a lower-case host name without a trailing dot.
pub(crate) fn is_host_name(name: &str) -> bool {
    name.len() <= HOST_BYTES_MAX && name.split('.').all(is_label)
}

fn is_label(label: &str) -> bool {
    let is_inside = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=LABEL_BYTES_MAX).contains(&label.len())
        && label.bytes().all(is_inside)
        && !label.starts_with('-')
        && !label.ends_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(names: &[&str]) -> Result<Vec<String>, String> {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        super::hosts(&names).map_err(|refused| refused.to_string())
    }

    #[test]
    fn same_host_counts_once_however_it_is_written() {
        let written = ["Shop.Example", "shop.example.", "www.shop.example", "shop.example"];
        assert_eq!(hosts(&written).unwrap(), ["shop.example", "www.shop.example"]);
        assert_eq!(hosts(&["xn--bcher-kva.example", "intranet"]).unwrap().len(), 2);
    }

    #[test]
    fn what_no_ca_would_sign_is_refused_with_a_reason() {
        for (name, why) in [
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
            let refused = hosts(&[name]).unwrap_err();
            assert!(refused.starts_with("acme: ") && refused.contains(why), "{refused}");
        }
        let many: Vec<String> = (0..=HOSTS_MAX).map(|number| format!("h{number}.example")).collect();
        assert!(super::hosts(&many).unwrap_err().to_string().contains("a list of 101"));
        assert_eq!(super::hosts(&many[1..]).unwrap().len(), HOSTS_MAX);
        assert!(hosts(&[]).is_err());
    }
}
