//! A [group](crate::group) of small parsers that read command-line values and files.

#[path = "../../../photon/photon-cluster/src/addresses/text.rs"]
#[allow(unreachable_pub, reason = "its own crate exports it")]
mod addresses;
mod flaredb;
#[path = "../../../photon/photon-cli/src/hosts/package/format.rs"]
mod package;
mod syntax;

use std::{
    io::Cursor,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use self::addresses::{mentions, replace_mentions};
use crate::group::{self, Parser, text_seeds};

const AR_HEADER_BYTES: usize = 60;

/// New parsers go at the end, so that a corpus keeps its meaning.
const PARSERS: &[Parser] = &[
    Parser { check: syntax::check_duration, seeds: syntax::duration_seeds },
    Parser { check: syntax::check_member, seeds: syntax::member_seeds },
    Parser { check: syntax::check_monitor, seeds: syntax::monitor_seeds },
    Parser { check: syntax::check_user_data, seeds: syntax::user_data_seeds },
    Parser { check: check_mentions, seeds: mention_seeds },
    Parser { check: check_package, seeds: package_seeds },
    Parser { check: flaredb::check_expiry, seeds: flaredb::expiry_seeds },
    Parser { check: flaredb::check_snapshot, seeds: flaredb::snapshot_seeds },
];

pub(crate) fn check(input: &[u8]) -> bool {
    group::check(PARSERS, input)
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    group::seeds(PARSERS)
}

fn check_mentions(input: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(input) else { return false };
    let found: Vec<IpAddr> = mentions(text).collect();
    assert_eq!(
        replace_mentions(text, |address, _| Some(address)),
        text,
        "an equal address keeps its spelling"
    );
    let rewritten = replace_mentions(text, |address, _| Some(flip(address)));
    assert!(mentions(&rewritten).map(flip).eq(found.iter().copied()), "each mention is replaced");
    // Only an IPv4 address has a single spelling.
    if found.iter().all(IpAddr::is_ipv4) {
        assert_eq!(
            replace_mentions(&rewritten, |address, _| Some(flip(address))),
            text,
            "no other text changes"
        );
    }
    !found.is_empty()
}

/// Inverts every bit, which usually changes the length of the address's text too.
fn flip(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(address) => Ipv4Addr::from_bits(!address.to_bits()).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(!address.to_bits()).into(),
    }
}

fn mention_seeds() -> Vec<Vec<u8>> {
    text_seeds(&[
        r#"api = ["https://10.0.0.1:7001", "[FD00:0::2]:53", "::ffff:10.0.0.2"]"#,
        "v=spf1 a:10.0.0.1.example.org ip4:10.0.0.1 ip4:10.0.0.0/24 -all",
    ])
}

fn check_package(file: &[u8]) -> bool {
    let find_tar = |file: &[u8]| package::find_tar(&mut Cursor::new(file), file.len() as u64).unwrap();
    let Some((name, tar)) = find_tar(file) else { return false };
    let start = usize::try_from(tar.start).unwrap();
    let end = usize::try_from(tar.end).unwrap();
    assert!(start <= end && end <= file.len(), "the archive lies inside the file");
    if name == "package.deb" {
        assert!(file[start - AR_HEADER_BYTES..].starts_with(b"data.tar"), "the archive follows its header");
        assert_eq!(find_tar(&file[..end]), Some((name, tar)), "later members have no effect");
        assert_eq!(find_tar(&file[..end - 1]), None, "a truncated package is refused");
    }
    true
}

fn package_seeds() -> Vec<Vec<u8>> {
    let member = |name: &str, data: &str| format!("{name:<48}{:<10}`\n{data}", data.len());
    let version = member("debian-binary", "2.0\n");
    let control = member("control.tar.gz", "odd");
    let data = member("data.tar.xz", "data");
    vec![format!("!<arch>\n{version}{control}\n{data}").into_bytes(), b"\x1f\x8b\x08".to_vec()]
}
