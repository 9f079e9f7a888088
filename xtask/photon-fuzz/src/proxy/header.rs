//! Both versions of the PROXY protocol's header.

use std::net::SocketAddr;

use crate::{
    fiberlb::proxy_protocol::{self, AddressPair, BYTES_MAX, ProxyVersion},
    input::packet_ends,
};

const VERSIONS: [ProxyVersion; 2] = [ProxyVersion::V1, ProxyVersion::V2];

pub(crate) fn check(input: &[u8]) -> bool {
    let whole = proxy_protocol::read(input);
    let split = packet_ends(input).find_map(|end| proxy_protocol::read(&input[..end]).transpose());
    assert_eq!(whole.transpose(), split, "packet boundaries have no effect");
    assert!(whole != Ok(None) || input.len() < BYTES_MAX, "an incomplete header has a bounded size");
    let Ok(Some(header)) = whole else { return false };
    assert_eq!(proxy_protocol::read(&input[..header.length]), whole, "later data has no effect");
    assert_eq!(proxy_protocol::read(&input[..header.length - 1]), Ok(None));
    if let Some(addresses) = header.addresses {
        for version in VERSIONS {
            let encoded = proxy_protocol::header(version, addresses);
            let decoded = proxy_protocol::read(&encoded).expect("a valid header").expect("a whole header");
            assert_eq!(decoded.length, encoded.len());
            assert_eq!(decoded.addresses.map(canonical), Some(canonical(addresses)));
        }
    }
    true
}

fn canonical(addresses: AddressPair) -> [SocketAddr; 2] {
    [addresses.client, addresses.server].map(|address| (address.ip().to_canonical(), address.port()).into())
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let signature = b"\r\n\r\n\0\r\nQUIT\n";
    let mut seeds = vec![
        b"PROXY UNKNOWN\r\n".to_vec(),
        [&signature[..], b"\x21\x11\0\x11\xc0\0\x02\x07\xc6\x33\x64\x01\xc3\x50\x01\xbb\x01\0\x02h2"]
            .concat(),
        [&signature[..], b"\x21\x31\0\xd8", &[0; 216]].concat(),
    ];
    for (client, server) in [("192.0.2.7:50000", "198.51.100.1:443"), ("[2001:db8::7]:1", "192.0.2.1:0")] {
        let addresses = AddressPair { client: client.parse().unwrap(), server: server.parse().unwrap() };
        seeds.extend(VERSIONS.map(|version| proxy_protocol::header(version, addresses)));
        seeds.push(proxy_protocol::local_header(ProxyVersion::V2, addresses));
    }
    seeds
}
