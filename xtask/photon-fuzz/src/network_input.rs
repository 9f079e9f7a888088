//! A [group](crate::group) of small parsers that read the bytes of a client, another service or the LAN.

#[path = "../../../fiberlb/fiberlb-server/src/proxy/compression/headers.rs"]
mod compression;
#[path = "../../../common/photon-addresses/src/frames.rs"]
#[allow(dead_code, unreachable_pub, unused_imports, reason = "the target uses only some of the exports")]
mod frames;
#[path = "../../../lightningstor/lightningstor-records/src/records/pattern.rs"]
mod pattern;
#[path = "../../../fiberlb/fiberlb-server/src/proxy/bucket/parse.rs"]
mod site;

use std::net::{Ipv4Addr, Ipv6Addr};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use self::compression::Coding;
use crate::{
    group::{self, Parser, text_seeds},
    handling::INDEX_PAGE,
};

/// The reference matcher takes quadratic time.
const PATTERN_INPUT_BYTES_MAX: usize = 256;

/// New parsers go at the end, so that a corpus keeps its meaning.
const PARSERS: &[Parser] = &[
    Parser { check: check_site_path, seeds: site_path_seeds },
    Parser { check: check_content_range, seeds: content_range_seeds },
    Parser { check: check_accept_encoding, seeds: accept_encoding_seeds },
    Parser { check: check_content_type, seeds: content_type_seeds },
    Parser { check: check_bucket_pattern, seeds: bucket_pattern_seeds },
    Parser { check: check_neighbor_reply, seeds: neighbor_reply_seeds },
];

pub(crate) fn check(input: &[u8]) -> bool {
    group::check(PARSERS, input)
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    group::seeds(PARSERS)
}

fn check_site_path(input: &[u8]) -> bool {
    let Ok(path) = str::from_utf8(input) else { return false };
    let Some(key) = site::key_for(path) else { return false };
    let enclosed = format!("/{}/", key.replace('\\', "/"));
    assert!(!enclosed.contains("/../") && !enclosed.contains("/./"), "a key has no dot segments");
    assert!(!key.is_empty() && !key.contains(char::is_control), "{key:?}");
    let encoded = format!("/{}", utf8_percent_encode(&key, NON_ALPHANUMERIC));
    assert_eq!(site::key_for(&encoded).as_ref(), Some(&key), "a path is decoded exactly once");
    if !path.ends_with('/') {
        let index_key = format!("{key}/{INDEX_PAGE}");
        assert_eq!(site::key_for(&format!("{path}/")), Some(index_key), "a redirect leads to the index page");
    }
    true
}

fn site_path_seeds() -> Vec<Vec<u8>> {
    text_seeds(&["/", "/docs/", "/docs%2F", "/a%20b+%C3%A9.txt", "/%252e%252e/x", "/.a/..b%5C%2e%2e%2e"])
}

/// The input is the body's length and the number of received bytes, followed by the header's value.
fn check_content_range(input: &[u8]) -> bool {
    let Some((body_bytes, rest)) = input.split_first_chunk::<8>() else { return false };
    let Some((received_bytes, rest)) = rest.split_first_chunk::<2>() else { return false };
    let Ok(header) = str::from_utf8(rest) else { return false };
    let body_bytes = u64::from_be_bytes(*body_bytes);
    let received_bytes = u64::from(u16::from_be_bytes(*received_bytes));
    let missing = site::missing_range(Some(header), body_bytes, received_bytes);
    let missing_bytes = missing.end.saturating_sub(missing.start);
    assert!(missing_bytes <= body_bytes.saturating_sub(received_bytes), "a body does not exceed its length");

    let fields: Vec<_> = header.split([' ', '-', '/']).collect();
    let [_, first, _, _] = fields[..] else { return false };
    let Ok(first) = first.parse::<u64>() else { return false };
    let Some(end) = first.checked_add(body_bytes) else { return false };
    if !header.starts_with(&format!("bytes {first}-")) || received_bytes > body_bytes {
        return false;
    }
    assert_eq!(missing, first + received_bytes..end, "a download continues inside its range");
    true
}

fn content_range_seeds() -> Vec<Vec<u8>> {
    let seed = |header: &str| [&50_u64.to_be_bytes()[..], &30_u16.to_be_bytes(), header.as_bytes()].concat();
    vec![seed("bytes 50-99/200"), seed("bytes 18446744073709551500-18446744073709551549/*")]
}

/// Each line of the input is the value of one header.
fn check_accept_encoding(input: &[u8]) -> bool {
    let coding = preferred_coding(input);
    assert_eq!(preferred_coding(&input.to_ascii_uppercase()), coding, "case has no effect");
    assert_eq!(preferred_coding(&[input, b"\ngzip;q=0, zstd;q=0"].concat()), None, "a weight of 0 refuses");
    let offers = String::from_utf8_lossy(input).to_ascii_lowercase();
    match coding {
        Some(Coding::Gzip) => assert!(offers.contains("gzip") || offers.contains('*'), "gzip was offered"),
        Some(Coding::Zstd) => assert!(offers.contains("zstd"), "zstd was offered by name"),
        None => return false,
    }
    true
}

fn preferred_coding(lines: &[u8]) -> Option<Coding> {
    let headers = lines.split(|byte| *byte == b'\n').map(|value| ("Accept-Encoding", value));
    compression::preferred_coding(compression::elements(headers, "accept-encoding"))
}

fn accept_encoding_seeds() -> Vec<Vec<u8>> {
    text_seeds(&["gzip, deflate, br, zstd", "zstd; q=0.5\nGZIP ;q=1.0", "identity;q=0, *"])
}

fn check_content_type(input: &[u8]) -> bool {
    let Ok(content_type) = str::from_utf8(input) else { return false };
    let is_text = compression::is_text(content_type);
    let variant = format!(" {} ; a=b+json", content_type.to_ascii_uppercase());
    assert_eq!(compression::is_text(&variant), is_text, "case, spaces and parameters have no effect");
    is_text
}

fn content_type_seeds() -> Vec<Vec<u8>> {
    text_seeds(&["text/html; charset=utf-8", "image/svg+xml", "application/wasm"])
}

/// The input is a pattern and a name, separated by a space.
fn check_bucket_pattern(input: &[u8]) -> bool {
    let text = str::from_utf8(input).ok().filter(|text| text.len() <= PATTERN_INPUT_BYTES_MAX);
    let Some((wildcard, name)) = text.and_then(|text| text.split_once(' ')) else { return false };
    let is_match = pattern::matches(wildcard, name);
    assert_eq!(is_match, reference_matches(wildcard.as_bytes(), name.as_bytes()), "the matchers agree");
    is_match
}

fn reference_matches(wildcard: &[u8], name: &[u8]) -> bool {
    // The lengths of the name's prefixes that match the symbols so far, in ascending order.
    let mut lengths: Vec<usize> = vec![0];
    for symbol in wildcard {
        let Some(&shortest) = lengths.first() else { return false };
        lengths = if *symbol == b'*' {
            (shortest..=name.len()).collect()
        } else {
            lengths
                .into_iter()
                .filter(|length| name.get(*length) == Some(symbol))
                .map(|length| length + 1)
                .collect()
        };
    }
    lengths.contains(&name.len())
}

fn bucket_pattern_seeds() -> Vec<Vec<u8>> {
    text_seeds(&["logs logs", "logs-* logs-2026", "*-a*b**a x-aabba"])
}

fn check_neighbor_reply(frame: &[u8]) -> bool {
    let Some(reply) = frames::parse_answer(frame) else { return false };
    assert_eq!(frames::parse_answer(&[frame, &[0xff; 18]].concat()), Some(reply), "padding has no effect");
    let (address, mac) = reply;
    let request = frames::solicitation(address, address, mac).expect("the families are equal");
    assert_eq!(frames::parse_answer(&request), None, "a request is no reply");
    // An IPv4 address is announced with an ARP request.
    let expected = address.is_ipv6().then_some(reply);
    assert_eq!(frames::parse_answer(&frames::announcement(address, mac)), expected);
    true
}

fn neighbor_reply_seeds() -> Vec<Vec<u8>> {
    let mac = [2, 0, 0, 0, 0, 7];
    let mut arp_reply = frames::announcement(Ipv4Addr::new(192, 0, 2, 1).into(), mac);
    // The low byte of the operation.
    arp_reply[21] = 2;
    vec![arp_reply, frames::announcement(Ipv6Addr::LOCALHOST.into(), mac)]
}
