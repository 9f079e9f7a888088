//! Parses the fields of a rustls session that determine whether it may be resumed. Pure.
//!
//! The format is internal to rustls (`ServerSessionValue`) and may change. Anything that does not match
//! exactly is rejected, and the tests parse sessions that rustls itself produced.

use x509_parser::parse_x509_certificate;

/// The wire encoding of the TLS 1.3 version.
const TLS13: [u8; 2] = [3, 4];

/// The relevant fields of a stored TLS session.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Session<'a> {
    pub(super) is_tls13: bool,
    /// The client's certificate chain, end entity first.
    certificates: Vec<&'a [u8]>,
}

impl<'a> Session<'a> {
    pub(super) fn read(plaintext: &'a [u8]) -> Option<Self> {
        let mut rest = plaintext;
        let _host = optional_field(&mut rest, 1)?;
        let version = take(&mut rest, 2)?;
        let _cipher = take(&mut rest, 2)?;
        let _secret = field(&mut rest, 1)?;
        let _is_extended = take(&mut rest, 1)?;
        let mut chain = optional_field(&mut rest, 3)?;
        let _protocol = optional_field(&mut rest, 1)?;
        let _data = field(&mut rest, 2)?;
        let _times = take(&mut rest, 12)?;
        let mut certificates = Vec::new();
        while !chain.is_empty() {
            certificates.push(field(&mut chain, 3)?);
        }
        rest.is_empty().then_some(Self { is_tls13: version == TLS13, certificates })
    }

    /// Whether none of the client's certificates has expired by `now_s`.
    pub(super) fn is_valid_at(&self, now_s: u64) -> bool {
        let now_s = i64::try_from(now_s).unwrap_or(i64::MAX);
        self.certificates.iter().all(|certificate| {
            parse_x509_certificate(certificate)
                .is_ok_and(|(_, certificate)| now_s <= certificate.validity().not_after.timestamp())
        })
    }
}

fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> Option<&'a [u8]> {
    let (head, tail) = rest.split_at_checked(bytes)?;
    *rest = tail;
    Some(head)
}

/// Takes a field with a big-endian length prefix of `length_bytes` bytes.
fn field<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = take(rest, length_bytes)?;
    take(rest, length.iter().fold(0, |length, byte| (length << 8) | usize::from(*byte)))
}

/// Takes a presence byte and, if it is 1, a length-prefixed field. An absent field is returned as empty.
fn optional_field<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    if take(rest, 1)? == [1] { field(rest, length_bytes) } else { Some(&[]) }
}

#[cfg(test)]
mod tests {
    use rustls::version::{TLS12, TLS13};

    use super::{super::examples::session, *};

    #[test]
    fn parses_sessions_encoded_by_rustls() {
        for (version, is_tls13) in [(&TLS12, false), (&TLS13, true)] {
            let (plaintext, certificate) = session(version);
            let parsed = Session::read(&plaintext).unwrap();
            assert_eq!(parsed, Session { is_tls13, certificates: vec![&certificate[..]] });
            assert!(parsed.is_valid_at(1_800_000_000) && !parsed.is_valid_at(5_000_000_000));
            for length in 0..plaintext.len() {
                assert_eq!(Session::read(&plaintext[..length]), None, "{length} bytes");
            }
            let longer = [&plaintext[..], &[0][..]].concat();
            assert_eq!(Session::read(&longer), None);
        }
    }
}
