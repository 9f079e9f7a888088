//! Heads and ids of versions, written and read back.

use super::*;

fn head(inline: &'static [u8]) -> Head {
    let listed = Listed {
        modified_unix_ms: u64::MAX,
        bytes: u64::MAX,
        md5: Bytes::from_static(&[0xff; 16]),
        parts: 10_000,
        checksum: ChecksumKind::Sha256.into(),
        is_composite: true,
        turn: u64::MAX,
        nonce: u64::MAX,
        is_marker: true,
        is_reduced_redundancy: true,
    };
    let stored = Stored { data_id: Bytes::from_static(&[1; 16]), bytes: 9, block_bytes: 4, code: 1 };
    let details = Details { stored: vec![stored], ..Details::default() };
    Head { listed, details, inline: Bytes::from_static(inline) }
}

#[test]
fn head_is_read_back_and_its_beginning_is_enough_for_a_listing() {
    let head = head(b"data");
    let value = head.encode();
    assert_eq!(Head::decode(&value).as_ref(), Ok(&head));
    assert_eq!(Listed::decode_from(&value[..LISTED_BYTES_MAX.min(value.len())]), Ok(head.listed.clone()));
    assert!(head.listed.encoded_len() < LISTED_BYTES_MAX - 2);
    assert_eq!(
        Head::decode(&value).unwrap().stored().map(|(data, _)| data).collect::<Vec<_>>(),
        [DataId([1; 16])]
    );
    assert_eq!(Head::decode(&value.slice(..40)), Err(Unreadable));
    assert_eq!(head.listed.etag(), format!("{}-10000", "ff".repeat(16)));
}

#[test]
fn version_is_read_back_from_its_name() {
    for version in [VersionId::Null, VersionId::Numbered { turn: 1, nonce: u64::MAX }] {
        assert_eq!(version.to_string().parse(), Ok(version));
    }
    for wrong in [
        "",
        "1",
        "Null",
        &"0".repeat(31),
        &"0".repeat(33),
        &"x".repeat(32),
        "\u{e9}\u{e9}\u{e9}\u{e9}\u{e9}\u{e9}\u{e9}\u{e9}\u{e9}",
    ] {
        assert_eq!(wrong.parse::<VersionId>(), Err(Unreadable), "{wrong:?}");
    }
}

#[test]
fn cut_or_foreign_head_is_refused() {
    let value = head(b"").encode();
    for end in 0..value.len() {
        assert_eq!(Head::decode(&value.slice(..end)), Err(Unreadable), "{end}");
    }
    assert_eq!(Head::decode(&Bytes::from_static(b"{}")), Err(Unreadable));
}
