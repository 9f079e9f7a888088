//! Tests uploads, downloads and the splitting of ranges into pieces.

use futures::TryStreamExt as _;
use lightningstor_extents::BLOCK_BYTES_MAX;
use proptest::prelude::*;

use super::*;
use crate::{
    metadata::head::{Details, HeadSummary},
    objects::PART_NUMBER_MAX,
    storage::{digests::Digests, encryption::EncryptionInfo},
    test_cluster::TestCluster,
};

/// The database allows 1,024 writes per commit and 1 MiB per value.
#[test]
fn object_with_maximum_parts_is_released_by_one_write() {
    let stored = |number: u16| {
        let data_id = [[0xff; 14].as_slice(), &number.to_be_bytes()].concat().into();
        StoredData { data_id, bytes: 5 << 30, block_bytes: 4 << 20, code: 2, key_id: Bytes::new() }
    };
    let details = Details { stored: (1..=PART_NUMBER_MAX).map(stored).collect(), ..Details::default() };
    let head = Head { summary: HeadSummary::default(), details, inline: Bytes::new() };
    let mut change = Change::default();
    release_data(&head, &mut change);
    let [Write::Put { value, .. }] = &change.writes[..] else { panic!("{} writes", change.writes.len()) };
    let garbage: GarbageRecord = metadata_store::decode("dead", value).unwrap();
    assert_eq!(garbage.data.len(), 10_000);
    assert!(value.len() < 1 << 20 && head.encode().len() < 1 << 20, "{}", value.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn data_round_trips_regardless_of_declared_length() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;
    let data = cluster.objects().data;
    for (bytes, declared_bytes, is_sealed) in [
        (INLINE_BYTES_MAX + 1, Some(INLINE_BYTES_MAX as u64 + 1), false),
        (300_000, Some(300_000), true),
        (300_000, Some(299_999), false),
        (1 << 20, Some(1 << 20), false),
        (2_200_000, Some(9), true),
        (BLOCK_BYTES_MAX, None, false),
        (encryption::BLOCK_BYTES + 1, None, true),
    ] {
        let body: Bytes = (0_u8..251).cycle().take(bytes).collect();
        let pieces = body.chunks(70_000).map(|piece| Ok::<_, std::io::Error>(Bytes::copy_from_slice(piece)));
        let key = is_sealed.then(|| ObjectKey::new(&[7; 32]));
        let sealer = key.clone().map(|key| Sealer::new(key, &EncryptionInfo::default()));
        let digests = || Digests::new(None, None);
        let upload = data.receive(stream::iter(pieces), declared_bytes, digests(), sealer).await.unwrap();
        let mut expected = digests();
        expected.update(&body);
        expected.update_md5(&body);
        assert_eq!(
            (upload.bytes, upload.digests),
            (bytes as u64, expected.finish()),
            "{bytes}, {declared_bytes:?}"
        );
        let details = Details { stored: vec![upload.stored.unwrap().stored], ..Details::default() };
        let head = Head { summary: HeadSummary::default(), details, inline: Bytes::new() };
        let actual: Vec<Bytes> = data.read(&head, 0..bytes as u64, key).try_collect().await.unwrap();
        let actual: Vec<u8> = actual.concat();
        assert!(actual == body, "{bytes}, {declared_bytes:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn small_data_goes_to_disks_once_metadata_is_large() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    cluster.settled().await;
    let tiny = inline_limit::REDUCED_INLINE_BYTES_MAX;
    for (large_bytes, bytes, is_inline) in [(1 << 30, 4_096, true), (1, 4_096, false), (1, tiny, true)] {
        let inline_limit = InlineLimit::with_threshold(cluster.store.clone(), large_bytes);
        // The first small upload of a process queries the size.
        inline_limit.bytes_max(None).await;
        let data = DataStore { inline_limit, ..cluster.objects().data };
        let body = Bytes::from(vec![7; bytes]);
        let pieces = stream::iter([Ok::<_, std::io::Error>(body.clone())]);

        let upload = data.receive(pieces, Some(bytes as u64), Digests::new(None, None), None).await.unwrap();

        assert_eq!(upload.stored.is_none(), is_inline, "{large_bytes}, {bytes}");
        let stored = upload.stored.map(|uncommitted| uncommitted.stored).into_iter().collect();
        let details = Details { stored, ..Details::default() };
        let head = Head { summary: HeadSummary::default(), details, inline: upload.inline };
        let mut pieces: Vec<Bytes> = data.read(&head, 0..bytes as u64, None).try_collect().await.unwrap();
        pieces.push(head.inline.clone());
        assert_eq!(pieces.concat(), body);
    }
}

#[test]
fn pieces_end_on_chunk_boundaries() {
    for (block_bytes, piece_bytes) in
        [(BLOCK_BYTES_MAX, 1 << 20), (encryption::BLOCK_BYTES, 16 * encryption::PIECE_BYTES)]
    {
        let bytes = block_bytes as u64;
        let block_bytes = u32::try_from(block_bytes).unwrap();
        let stored =
            StoredData { data_id: vec![1; 16].into(), bytes, block_bytes, code: 0, key_id: Bytes::new() };
        let details = Details { stored: vec![stored], ..Details::default() };
        let head = Head { summary: HeadSummary::default(), details, inline: Bytes::new() };
        let parts: Vec<_> = pieces(&head, 0..bytes).map(|(_, part)| part).collect();
        let expected: Vec<_> =
            (0..4).map(|number| number * piece_bytes..(number + 1) * piece_bytes).collect();
        assert_eq!(parts, expected);
    }
}

proptest! {
    #[test]
    fn pieces_cover_exactly_the_range(sizes in prop::collection::vec(1_u64..50, 1..5), from in 0_u8..200, length in 0_u8..200) {
        let stored = |(number, bytes): (u8, &u64)| StoredData { data_id: vec![number; 16].into(), bytes: *bytes, block_bytes: 7, code: 0, key_id: Bytes::new() };
        let details = Details { stored: (0..).zip(&sizes).map(stored).collect(), ..Details::default() };
        let head = Head { summary: HeadSummary::default(), details, inline: Bytes::new() };
        // The location of each byte: its data ID, block number and offset.
        let all = (0_u8..).zip(&sizes).flat_map(|(number, bytes)| {
            (0..*bytes).map(move |at| (number, u32::try_from(at / 7).unwrap(), usize::try_from(at % 7).unwrap()))
        });
        let expected: Vec<_> = all.skip(from.into()).take(length.into()).collect();
        let actual: Vec<_> = pieces(&head, from.into()..u64::from(from) + u64::from(length))
            .flat_map(|(block, part)| {
                assert!(part.end <= block.bytes && block.bytes <= 7, "{block:?}");
                part.map(move |at| (block.data.0[0], block.number, at))
            })
            .collect();
        prop_assert_eq!(actual, expected);
    }
}
