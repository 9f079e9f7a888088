//! DNS cookies (RFC 7873) in the interoperable format of RFC 9018. A valid one proves that the source address
//! is not spoofed.

use std::{fmt, hash::Hasher as _, net::IpAddr};

use siphasher::sip::SipHasher24;

/// Client cookie, version, timestamp and hash.
pub(crate) type Cookie = [u8; 24];

const LIFETIME_S: u32 = 3600;
const CLOCK_SKEW_S: u32 = 300;

/// The server secret. Nodes that share it accept each other's cookies.
#[derive(Clone)]
pub struct CookieSecret(pub [u8; 16]);

impl fmt::Debug for CookieSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CookieSecret")
    }
}

impl CookieSecret {
    /// The cookie for the response, and whether `option` held a valid server cookie. `None` if it is
    /// malformed.
    pub(crate) fn respond(&self, option: &[u8], address: IpAddr, now_s: u32) -> Option<(Cookie, bool)> {
        let client = option.first_chunk().filter(|_| matches!(option.len(), 8 | 16..=40))?;
        let issued_s = option.get(12..).and_then(<[u8]>::first_chunk).copied().map(u32::from_be_bytes);
        let is_valid = issued_s.is_some_and(|issued_s| {
            now_s.wrapping_add(CLOCK_SKEW_S).wrapping_sub(issued_s) <= LIFETIME_S + CLOCK_SKEW_S
                && self.issue(client, address, issued_s) == option
        });
        Some((self.issue(client, address, now_s), is_valid))
    }

    fn issue(&self, client: &[u8; 8], address: IpAddr, issued_s: u32) -> Cookie {
        let mut cookie = [0; 24];
        cookie[..8].copy_from_slice(client);
        cookie[8] = 1;
        cookie[12..16].copy_from_slice(&issued_s.to_be_bytes());
        let mut hasher = SipHasher24::new_with_key(&self.0);
        hasher.write(&cookie[..16]);
        match address {
            IpAddr::V4(address) => hasher.write(&address.octets()),
            IpAddr::V6(address) => hasher.write(&address.octets()),
        }
        cookie[16..].copy_from_slice(&hasher.finish().to_le_bytes());
        cookie
    }
}
