//! Parses the fields of a rustls session ticket that decide who may resume it. Pure.
//!
//! The form is rustls's own (`ServerSessionValue`), and may change. So what is not exactly as it was known here counts for nothing, and the
//! tests have rustls itself write some.

use x509_parser::parse_x509_certificate;

/// The version, as TLS writes it.
const TLS13: [u8; 2] = [3, 4];

/// What is known of a client that has come in.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Session<'a> {
    pub(super) is_tls13: bool,
    /// Those that the client has shown, its own first.
    certificates: Vec<&'a [u8]>,
}

impl<'a> Session<'a> {
    pub(super) fn read(plain: &'a [u8]) -> Option<Self> {
        let mut rest = plain;
        let _host = optional(&mut rest, 1)?;
        let (version, _cipher) = (take(&mut rest, 2)?, take(&mut rest, 2)?);
        let (_secret, _is_extended) = (field(&mut rest, 1)?, take(&mut rest, 1)?);
        let mut chain = optional(&mut rest, 3)?;
        let (_protocol, _data, _times) =
            (optional(&mut rest, 1)?, field(&mut rest, 2)?, take(&mut rest, 12)?);
        let mut certificates = Vec::new();
        while !chain.is_empty() {
            certificates.push(field(&mut chain, 3)?);
        }
        rest.is_empty().then_some(Self { is_tls13: version == TLS13, certificates })
    }

    /// Whether none of the client's certificates has expired since.
    pub(super) fn is_in_force(&self, now_s: u64) -> bool {
        let now_s = i64::try_from(now_s).unwrap_or(i64::MAX);
        self.certificates.iter().all(|certificate| {
            parse_x509_certificate(certificate)
                .is_ok_and(|(_, certificate)| now_s <= certificate.validity().not_after.timestamp())
        })
    }
}

fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> Option<&'a [u8]> {
    let (taken, left) = rest.split_at_checked(bytes)?;
    *rest = left;
    Some(taken)
}

/// Takes what stands behind its length, which has so many bytes.
fn field<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = take(rest, length_bytes)?;
    take(rest, length.iter().fold(0, |length, byte| (length << 8) | usize::from(*byte)))
}

/// The same if there is any, which stands before it.
fn optional<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    if take(rest, 1)? == [1] { field(rest, length_bytes) } else { Some(&[]) }
}

#[cfg(test)]
mod tests {
    use rustls::version::{TLS12, TLS13};

    use super::{super::examples::session, *};

    #[test]
    fn session_is_read_as_rustls_writes_it() {
        for (version, is_tls13) in [(&TLS12, false), (&TLS13, true)] {
            let (plain, own) = session(version);
            let read = Session::read(&plain).unwrap();
            assert_eq!(read, Session { is_tls13, certificates: vec![&own[..]] });
            assert!(read.is_in_force(1_800_000_000) && !read.is_in_force(5_000_000_000));
            for length in 0..plain.len() {
                assert_eq!(Session::read(&plain[..length]), None, "{length} bytes");
            }
            let longer = [&plain[..], &[0][..]].concat();
            assert_eq!(Session::read(&longer), None);
        }
    }
}
