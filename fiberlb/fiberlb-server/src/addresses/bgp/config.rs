//! The `[bgp]` configuration section: the node's BGP identity and its routers.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
    path::PathBuf,
};

use photon_runtime::{ConfigError, Secret, read_text};
use serde::{Deserialize, Serialize};

/// In BGP, 0 disables the hold timer, and 1 and 2 are invalid. Above the maximum, a failed node would go
/// unnoticed for over an hour.
const HOLD_TIME_S: RangeInclusive<u16> = 3..=3_600;
/// The kernel's limit (`TCP_MD5SIG_MAXKEYLEN`).
const PASSWORD_BYTES: RangeInclusive<usize> = 1..=80;
const NEIGHBORS_MAX: usize = 16;
/// Reserved AS numbers (RFC 7607, RFC 6793, RFC 7300).
const RESERVED_ASNS: [u32; 4] = [0, 23_456, 65_535, u32::MAX];

/// The `[bgp]` configuration section.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BgpConfig {
    /// The node's AS number.
    #[serde(rename = "as")]
    pub asn: u32,
    /// The BGP identifier, unique within the AS. Defaults to the node's IPv4 address on the router's network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub router_id: Option<Ipv4Addr>,
    /// How long a router waits for a message before it considers the node dead.
    pub hold_time_s: u16,
    /// The routers to peer with.
    pub neighbors: Vec<NeighborConfig>,
}

/// One `[[bgp.neighbors]]` entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NeighborConfig {
    /// The router's address.
    pub address: IpAddr,
    /// The router's AS number.
    #[serde(rename = "as")]
    pub asn: u32,
    /// A file that contains only the shared TCP MD5 password (RFC 2385).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
}

impl Default for BgpConfig {
    fn default() -> Self {
        Self { asn: 0, router_id: None, hold_time_s: 9, neighbors: Vec::new() }
    }
}

impl BgpConfig {
    /// Validates the section's values.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if RESERVED_ASNS.contains(&self.asn) {
            let accepted = "the number of an autonomous system, such as 64512";
            return Err(ConfigError::invalid("bgp.as", self.asn.to_string(), accepted));
        }
        if self.router_id.is_some_and(|id| id.is_unspecified()) {
            let accepted = "an IPv4 address unique to this node, such as 10.0.0.11";
            return Err(ConfigError::invalid("bgp.router_id", "\"0.0.0.0\"", accepted));
        }
        if !HOLD_TIME_S.contains(&self.hold_time_s) {
            let accepted = format!("{} to {}", HOLD_TIME_S.start(), HOLD_TIME_S.end());
            return Err(ConfigError::invalid("bgp.hold_time_s", self.hold_time_s.to_string(), accepted));
        }
        let count = self.neighbors.len();
        if !(1..=NEIGHBORS_MAX).contains(&count) {
            let accepted = format!("1 to {NEIGHBORS_MAX} routers, each under [[bgp.neighbors]]");
            return Err(ConfigError::invalid("bgp.neighbors", format!("{count} of them"), accepted));
        }
        let mut addresses = BTreeSet::new();
        for neighbor in &self.neighbors {
            neighbor.check()?;
            if !addresses.insert(neighbor.address.to_canonical()) {
                let found = format!("\"{}\" twice", neighbor.address);
                return Err(ConfigError::invalid("bgp.neighbors.address", found, "each router once"));
            }
        }
        Ok(())
    }

    /// The routers with their passwords.
    pub(crate) fn neighbors(&self) -> Result<Vec<(&NeighborConfig, Option<Secret>)>, ConfigError> {
        self.neighbors.iter().map(|neighbor| Ok((neighbor, neighbor.password()?))).collect()
    }
}

impl NeighborConfig {
    fn check(&self) -> Result<(), ConfigError> {
        let address = self.address.to_canonical();
        let is_link_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
        if address.is_unspecified() || address.is_multicast() || address.is_loopback() || is_link_local {
            let found = format!("\"{address}\"");
            let accepted = "the address of a router, such as 10.0.0.1";
            return Err(ConfigError::invalid("bgp.neighbors.address", found, accepted));
        }
        if RESERVED_ASNS.contains(&self.asn) {
            let found = format!("{} for {address}", self.asn);
            let accepted = "the number of the router's autonomous system, such as 64513";
            return Err(ConfigError::invalid("bgp.neighbors.as", found, accepted));
        }
        Ok(())
    }

    fn password(&self) -> Result<Option<Secret>, ConfigError> {
        const KEY: &str = "bgp.neighbors.password_file";
        let Some(file) = &self.password_file else { return Ok(None) };
        let text = Secret::new(read_text(file).map_err(|source| ConfigError::unreadable(KEY, file, source))?);
        let password = text.expose().trim_end_matches(['\r', '\n']);
        if !PASSWORD_BYTES.contains(&password.len()) || password.contains('\n') {
            let problem =
                format!("expected one line with a password of at most {} bytes", PASSWORD_BYTES.end());
            return Err(ConfigError::file(KEY, file, problem, None));
        }
        Ok(Some(Secret::new(password)))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn config(address: &str) -> BgpConfig {
        let neighbor = NeighborConfig { address: address.parse().unwrap(), asn: 64_513, password_file: None };
        BgpConfig { asn: 64_512, neighbors: vec![neighbor], ..BgpConfig::default() }
    }

    #[test]
    fn errors_name_the_key_and_accepted_values() {
        type Change = fn(&mut BgpConfig);
        config("10.0.0.1").check().unwrap();
        let error_for = |change: Change| {
            let mut config = config("fd00::1");
            change(&mut config);
            config.check().unwrap_err().to_string()
        };
        let cases: [(&str, Change); 6] = [
            ("bgp.as: found 0, expected", |config| config.asn = 0),
            ("bgp.hold_time_s: found 2, expected 3 to 3600", |config| config.hold_time_s = 2),
            ("bgp.router_id: found", |config| config.router_id = Some(Ipv4Addr::UNSPECIFIED)),
            ("bgp.neighbors: found 0 of them", |config| config.neighbors.clear()),
            ("bgp.neighbors.as: found 65535 for fd00::1", |config| config.neighbors[0].asn = 65_535),
            ("bgp.neighbors.address: found \"fd00::1\" twice", |config| {
                config.neighbors.push(config.neighbors[0].clone());
            }),
        ];
        for (message, change) in cases {
            assert!(error_for(change).starts_with(message), "{}", error_for(change));
        }
        for invalid in ["0.0.0.0", "127.0.0.1", "224.0.0.5", "fe80::1", "::ffff:127.0.0.1"] {
            assert!(config(invalid).check().is_err(), "{invalid}");
        }
    }

    #[test]
    fn password_file_must_hold_one_line() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        let mut config = config("10.0.0.1");
        config.neighbors[0].password_file = Some(file.clone());
        assert!(
            config.neighbors().unwrap_err().to_string().starts_with("bgp.neighbors.password_file: cannot")
        );
        fs::write(&file, "hunter2 \r\n").unwrap();
        let neighbors = config.neighbors().unwrap();
        assert_eq!(neighbors[0].1.as_ref().map(Secret::expose), Some("hunter2 "));
        for invalid in ["\n", "two\nlines\n", &"x".repeat(81)] {
            fs::write(&file, invalid).unwrap();
            assert!(config.neighbors().unwrap_err().to_string().contains("at most 80 bytes"), "{invalid}");
        }
    }
}
