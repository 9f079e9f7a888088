//! Tests of parsing valid, incomplete and malformed PROXY headers.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{v2::crc32c, *};

const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

fn address_pair(client: &str, server: &str) -> Option<AddressPair> {
    Some(AddressPair { client: client.parse().unwrap(), server: server.parse().unwrap() })
}

/// Builds a version 2 header from the bytes after the signature.
fn v2_header(rest: &[&[u8]]) -> Vec<u8> {
    [&[SIGNATURE][..], rest].concat().concat()
}

/// Builds a version 2 IPv4 header with the given TLVs.
fn with_tlvs(tlvs: &[u8]) -> Vec<u8> {
    let length = u16::try_from(12 + tlvs.len()).unwrap().to_be_bytes();
    v2_header(&[&[0x21, 0x11], &length, &[192, 0, 2, 7, 198, 51, 100, 1, 0xc3, 0x50, 1, 0xbb], tlvs])
}

#[test]
fn valid_headers_parse_only_when_complete() {
    let ipv4_pair = address_pair("192.0.2.7:50000", "198.51.100.1:443");
    let mut checksummed = with_tlvs(&[3, 0, 4, 0, 0, 0, 0]);
    let checksum = crc32c(&checksummed, 31).to_be_bytes();
    checksummed[31..].copy_from_slice(&checksum);
    for (header, expected) in [
        (b"PROXY TCP4 192.0.2.7 198.51.100.1 50000 443\r\n".to_vec(), ipv4_pair),
        (b"PROXY TCP6 2001:db8::7 ::1 0 443\r\n".to_vec(), address_pair("[2001:db8::7]:0", "[::1]:443")),
        (b"PROXY UNKNOWN\r\n".to_vec(), None),
        (b"PROXY UNKNOWN ffff::1 whatever 1 2 3\r\n".to_vec(), None),
        (with_tlvs(&[]), ipv4_pair),
        (with_tlvs(&[1, 0, 2, b'h', b'2', 4, 0, 0]), ipv4_pair),
        (checksummed, ipv4_pair),
        (v2_header(&[&[0x20, 0, 0, 0]]), None),
        (v2_header(&[&[0x20, 0x11, 0, 1, 9]]), None),
        (v2_header(&[&[0x21, 0, 0, 0]]), None),
        (v2_header(&[&[0x21, 0x31, 0, 216], &[b'a'; 216]]), None),
    ] {
        for end in 0..header.len() {
            assert_eq!(read(&header[..end]), Ok(None), "{end} bytes of {}", header.escape_ascii());
        }
        let length = header.len();
        let with_data = [&header[..], b"PROXY data"].concat();
        assert_eq!(
            read(&with_data),
            Ok(Some(Header { length, addresses: expected })),
            "{}",
            header.escape_ascii()
        );
    }
}

#[test]
fn malformed_lines_are_refused() {
    for (line, expected) in [
        ("GET / HTTP/1.1\r\n", ProxyHeaderError::NoHeader),
        ("POST / HTTP/1.1\r\n", ProxyHeaderError::NoHeader),
        ("proxy TCP4 192.0.2.7 198.51.100.1 1 2\r\n", ProxyHeaderError::NoHeader),
        (" PROXY TCP4 192.0.2.7 198.51.100.1 1 2\r\n", ProxyHeaderError::NoHeader),
        ("PROXY\tTCP4 192.0.2.7 198.51.100.1 1 2\r\n", ProxyHeaderError::NoHeader),
        ("PROXY \r\n", ProxyHeaderError::Family),
        ("PROXY  TCP4 192.0.2.7 198.51.100.1 1 2\r\n", ProxyHeaderError::Family),
        ("PROXY UDP4 192.0.2.7 198.51.100.1 1 2\r\n", ProxyHeaderError::Family),
        ("PROXY UNKNOWNS\r\n", ProxyHeaderError::Family),
        ("PROXY TCP4\r\n", ProxyHeaderError::Addresses),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 1\r\n", ProxyHeaderError::Addresses),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 1 2 \r\n", ProxyHeaderError::Addresses),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 1 2 3\r\n", ProxyHeaderError::Addresses),
        ("PROXY TCP4 192.0.2.7  198.51.100.1 1 2\r\n", ProxyHeaderError::Addresses),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 1 2\n", ProxyHeaderError::Addresses),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 1\r2\r\n", ProxyHeaderError::Addresses),
        ("PROXY TCP4 192.0.2.07 198.51.100.1 1 2\r\n", ProxyHeaderError::Addresses),
        ("PROXY TCP4 192.0.2 198.51.100.1 1 2\r\n", ProxyHeaderError::Addresses),
        ("PROXY TCP4 2001:db8::7 ::1 1 2\r\n", ProxyHeaderError::Addresses),
        ("PROXY TCP6 192.0.2.7 198.51.100.1 1 2\r\n", ProxyHeaderError::Addresses),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 +1 2\r\n", ProxyHeaderError::Addresses),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 01 2\r\n", ProxyHeaderError::Addresses),
        ("PROXY TCP4 192.0.2.7 198.51.100.1 65536 2\r\n", ProxyHeaderError::Addresses),
    ] {
        assert_eq!(read(line.as_bytes()), Err(expected), "{line:?}");
    }
    let long = format!("PROXY UNKNOWN {}", "x".repeat(200));
    assert_eq!(
        (read(&long.as_bytes()[..106]), read(long.as_bytes())),
        (Ok(None), Err(ProxyHeaderError::TooLong))
    );
}

#[test]
fn malformed_binary_headers_are_refused() {
    let addresses = [0; 36];
    for (header, expected) in [
        (b"\r\n\r\n\0\r\nQUIT ".to_vec(), ProxyHeaderError::NoHeader),
        (b"\x16\x03\x01".to_vec(), ProxyHeaderError::NoHeader),
        (v2_header(&[&[0x11, 0x11, 0, 12], &addresses]), ProxyHeaderError::Command),
        (v2_header(&[&[0x22, 0x11, 0, 12], &addresses]), ProxyHeaderError::Command),
        (v2_header(&[&[0x21, 0x12, 0, 12], &addresses]), ProxyHeaderError::Family),
        (v2_header(&[&[0x21, 0x41, 0, 12], &addresses]), ProxyHeaderError::Family),
        (v2_header(&[&[0x21, 0x11, 0, 11], &addresses]), ProxyHeaderError::Addresses),
        (v2_header(&[&[0x21, 0x21, 0, 35], &addresses]), ProxyHeaderError::Addresses),
        (v2_header(&[&[0x21, 0x31, 0, 36], &addresses]), ProxyHeaderError::Addresses),
        (v2_header(&[&[0x21, 0x11, 0x10, 0]]), ProxyHeaderError::TooLong),
        (with_tlvs(&[1]), ProxyHeaderError::Tlvs),
        (with_tlvs(&[1, 0]), ProxyHeaderError::Tlvs),
        (with_tlvs(&[1, 0, 2, b'h']), ProxyHeaderError::Tlvs),
        (with_tlvs(&[3, 0, 2, 0, 0]), ProxyHeaderError::Tlvs),
        (with_tlvs(&[3, 0, 4, 1, 2, 3, 4]), ProxyHeaderError::Checksum),
    ] {
        assert_eq!(read(&header), Err(expected), "{}", header.escape_ascii());
    }
}

/// RFC 3720 §B.4 gives the checksum of 32 zero bytes.
#[test]
fn crc32c_matches_rfc_vector() {
    assert_eq!(crc32c(&[0; 32], 0), 0x8a91_36aa);
}

#[test]
fn headers_round_trip_for_all_address_families() {
    for seed in 0..500 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut address = |is_ipv4: bool| {
            let ip = if is_ipv4 {
                IpAddr::from(random.random::<[u8; 4]>())
            } else {
                random.random::<[u8; 16]>().into()
            };
            SocketAddr::new(ip, random.random())
        };
        let pair = AddressPair { client: address(seed % 2 == 0), server: address(seed % 4 < 2) };
        let (client, server) = pair.ips_in_same_family();
        let expected = AddressPair {
            client: SocketAddr::new(client, pair.client.port()),
            server: SocketAddr::new(server, pair.server.port()),
        };
        for version in [ProxyVersion::V1, ProxyVersion::V2] {
            let encoded = header(version, pair);
            let length = encoded.len();
            assert_eq!(read(&encoded), Ok(Some(Header { length, addresses: Some(expected) })), "seed {seed}");
        }
    }
    let local_pair = address_pair("192.0.2.7:50000", "198.51.100.1:443").unwrap();
    for (version, expected) in [(ProxyVersion::V1, Some(local_pair)), (ProxyVersion::V2, None)] {
        assert_eq!(read(&local_header(version, local_pair)).unwrap().unwrap().addresses, expected);
    }
}

/// Also checks that the parser does not panic.
#[test]
fn corrupted_header_length_never_exceeds_input() {
    for seed in 0..5_000 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut corrupted = match seed % 2 {
            0 => with_tlvs(&[1, 0, 2, b'h', b'2', 5, 0, 1, 9]),
            _ => b"PROXY TCP4 192.0.2.7 198.51.100.1 50000 443\r\n".to_vec(),
        };
        for _ in 0..random.random_range(1..4) {
            let at = random.random_range(0..corrupted.len());
            corrupted[at] = random.random();
        }
        if let Ok(Some(header)) = read(&corrupted) {
            assert!(header.length <= corrupted.len(), "seed {seed}: {}", corrupted.escape_ascii());
        }
    }
}
