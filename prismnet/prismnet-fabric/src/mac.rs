//! MAC addresses.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// A MAC address, such as `0a:50:4e:12:34:56`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Mac(pub [u8; 6]);

/// The error for a string that is not a MAC address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a MAC address, such as 0a:50:4e:12:34:56")]
pub struct NoMac;

impl Mac {
    /// The network's own address. Guests send all frames to it, and the data path forwards them by IP
    /// address.
    pub const NETWORK: Self = Self([0x0a, 0x50, 0x4e, 0, 0, 1]);
    /// The prefix of the addresses that PrismNET assigns to ports.
    pub const OWN: [u8; 3] = [0x0a, 0x50, 0x4e];

    /// Returns whether this is a multicast or broadcast address.
    pub fn is_group(self) -> bool {
        self.0[0] & 1 == 1
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl FromStr for Mac {
    type Err = NoMac;

    /// Accepts colons, hyphens, dots or no separators.
    fn from_str(text: &str) -> Result<Self, NoMac> {
        let digits: String = text.chars().filter(|char| !matches!(char, ':' | '-' | '.')).collect();
        let has_separators = |separator: char, count: usize| text.matches(separator).count() == count;
        let separator_count = text.len() - digits.len();
        let is_known_format = match separator_count {
            0 => true,
            2 => has_separators('.', 2),
            5 => has_separators(':', 5) || has_separators('-', 5),
            _ => false,
        };
        if !is_known_format || digits.len() != 12 || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(NoMac);
        }
        let mut mac = [0; 6];
        for (index, byte) in mac.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&digits[index * 2..index * 2 + 2], 16).map_err(|_malformed| NoMac)?;
        }
        Ok(Self(mac))
    }
}

impl TryFrom<String> for Mac {
    type Error = NoMac;

    fn try_from(text: String) -> Result<Self, NoMac> {
        text.parse()
    }
}

impl From<Mac> for String {
    fn from(mac: Mac) -> Self {
        mac.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_common_notations() {
        for text in ["0a:50:4e:12:34:56", "0A-50-4E-12-34-56", "0a50.4e12.3456", "0a504e123456"] {
            assert_eq!(text.parse::<Mac>().unwrap().to_string(), "0a:50:4e:12:34:56", "{text}");
        }
        for invalid in ["", "0a:50:4e:12:34", "0a:50:4e:12:34:5g", "0a:504e:12:34:56", "a:50:4e:12:34:56"] {
            assert!(invalid.parse::<Mac>().is_err(), "{invalid}");
        }
    }
}
