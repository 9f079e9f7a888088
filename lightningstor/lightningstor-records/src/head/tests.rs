//! Round-trip tests for heads and version IDs.

use super::*;

fn head(inline: &'static [u8]) -> Head {
    let summary = HeadSummary {
        modified_unix_ms: u64::MAX,
        bytes: u64::MAX,
        md5: Bytes::from_static(&[0xff; 16]),
        parts: 10_000,
        checksum: ChecksumKind::Sha256.into(),
        is_composite: true,
        sequence: u64::MAX,
        nonce: u64::MAX,
        is_marker: true,
        is_reduced_redundancy: true,
    };
    let stored = StoredData {
        data_id: Bytes::from_static(&[1; 16]),
        bytes: 9,
        block_bytes: 4,
        code: 1,
        key_id: Bytes::new(),
    };
    let details = Details { stored: vec![stored], ..Details::default() };
    Head { summary, details, inline: Bytes::from_static(inline) }
}

#[test]
fn head_round_trips_and_prefix_holds_summary() {
    let head = head(b"data");
    let value = head.encode();
    assert_eq!(Head::decode(&value).as_ref(), Ok(&head));
    assert_eq!(
        HeadSummary::decode_from(&value[..SUMMARY_BYTES_MAX.min(value.len())]),
        Ok(head.summary.clone())
    );
    assert!(head.summary.encoded_len() < SUMMARY_BYTES_MAX - 2);
    assert_eq!(
        Head::decode(&value).unwrap().stored().map(|(data, _)| data).collect::<Vec<_>>(),
        [DataId([1; 16])]
    );
    assert_eq!(Head::decode(&value.slice(..40)), Err(HeadDecodeError));
    assert_eq!(head.summary.etag(), format!("{}-10000", "ff".repeat(16)));
}

#[test]
fn version_id_round_trips() {
    for version in [VersionId::Null, VersionId::Numbered { sequence: 1, nonce: u64::MAX }] {
        assert_eq!(version.to_string().parse(), Ok(version));
    }
    for invalid in [
        "",
        "1",
        "Null",
        &"0".repeat(31),
        &"0".repeat(33),
        &"x".repeat(32),
        "\u{e9}\u{e9}\u{e9}\u{e9}\u{e9}\u{e9}\u{e9}\u{e9}\u{e9}",
    ] {
        assert_eq!(invalid.parse::<VersionId>(), Err(HeadDecodeError), "{invalid:?}");
    }
}

#[test]
fn truncated_or_unknown_head_is_rejected() {
    let value = head(b"").encode();
    for end in 0..value.len() {
        assert_eq!(Head::decode(&value.slice(..end)), Err(HeadDecodeError), "{end}");
    }
    assert_eq!(Head::decode(&Bytes::from_static(b"{}")), Err(HeadDecodeError));
}

#[test]
fn encrypted_blocks_include_their_tags() {
    let mut head = head(b"");
    let sizes = |head: &Head| head.blocks().map(|block| (block.number, block.bytes)).collect::<Vec<_>>();
    assert_eq!(sizes(&head), [(0, 4), (1, 4), (2, 1)]);
    head.details.encryption = Some(EncryptionInfo::default());
    assert_eq!(sizes(&head), [(0, 20), (1, 20), (2, 17)]);
}
