//! Data on its way, and pieces of objects.

use futures::TryStreamExt as _;
use lightningstor_extents::BLOCK_BYTES_MAX;
use proptest::prelude::*;

use super::*;
use crate::{
    digests::Digests,
    encryption::Sealed,
    metadata::head::{Details, Listed},
    objects::PART_NUMBER_MAX,
    test_cluster::TestCluster,
};

/// The database takes 1,024 writes of a commit, and 1 MiB of a value.
#[test]
fn object_of_all_the_parts_there_can_be_is_buried_by_one_write() {
    let stored = |number: u16| {
        let data_id = [[0xff; 14].as_slice(), &number.to_be_bytes()].concat().into();
        Stored { data_id, bytes: 5 << 30, block_bytes: 4 << 20, code: 2 }
    };
    let details = Details { stored: (1..=PART_NUMBER_MAX).map(stored).collect(), ..Details::default() };
    let head = Head { listed: Listed::default(), details, inline: Bytes::new() };
    let mut change = Change::default();
    bury(&head, &mut change);
    let [Write::Put { value, .. }] = &change.writes[..] else { panic!("{} writes", change.writes.len()) };
    let buried: DeadRecord = metadata_store::decode("dead", value).unwrap();
    assert_eq!(buried.data.len(), 10_000);
    assert!(value.len() < 1 << 20 && head.encode().len() < 1 << 20, "{}", value.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn data_comes_back_as_it_was_sent_whatever_was_announced() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    site.settled().await;
    let data = site.objects().data;
    for (bytes, announced, is_sealed) in [
        (INLINE_BYTES_MAX + 1, Some(INLINE_BYTES_MAX as u64 + 1), false),
        (300_000, Some(300_000), true),
        (300_000, Some(299_999), false),
        (1 << 20, Some(1 << 20), false),
        (2_200_000, Some(9), true),
        (BLOCK_BYTES_MAX, None, false),
        (encryption::BLOCK_BYTES + 1, None, true),
    ] {
        let sent: Bytes = (0_u8..251).cycle().take(bytes).collect();
        let pieces = sent.chunks(70_000).map(|piece| Ok::<_, std::io::Error>(Bytes::copy_from_slice(piece)));
        let key = is_sealed.then(|| ObjectKey::new(&[7; 32]));
        let sealer = key.clone().map(|key| Sealer::new(key, &Sealed::default()));
        let digests = || Digests::new(None, None);
        let arrived = data.receive(stream::iter(pieces), announced, digests(), sealer).await.unwrap();
        let mut wanted = digests();
        wanted.update(&sent);
        wanted.hash(&sent);
        assert_eq!(
            (arrived.bytes, arrived.computed),
            (bytes as u64, wanted.finish()),
            "{bytes}, {announced:?}"
        );
        let details = Details { stored: vec![arrived.stored.unwrap().stored], ..Details::default() };
        let head = Head { listed: Listed::default(), details, inline: Bytes::new() };
        let read: Vec<Bytes> = data.read(&head, 0..bytes as u64, key).try_collect().await.unwrap();
        let read: Vec<u8> = read.concat();
        assert!(read == sent, "{bytes}, {announced:?}");
    }
}

#[test]
fn no_piece_ends_in_the_middle_of_what_is_hashed_or_encrypted_together() {
    for (block_bytes, piece_bytes) in
        [(BLOCK_BYTES_MAX, 1 << 20), (encryption::BLOCK_BYTES, 16 * encryption::PIECE_BYTES)]
    {
        let bytes = block_bytes as u64;
        let block_bytes = u32::try_from(block_bytes).unwrap();
        let stored = Stored { data_id: vec![1; 16].into(), bytes, block_bytes, code: 0 };
        let details = Details { stored: vec![stored], ..Details::default() };
        let head = Head { listed: Listed::default(), details, inline: Bytes::new() };
        let parts: Vec<_> = pieces(&head, 0..bytes).map(|(_, part)| part).collect();
        let wanted: Vec<_> = (0..4).map(|number| number * piece_bytes..(number + 1) * piece_bytes).collect();
        assert_eq!(parts, wanted);
    }
}

proptest! {
    #[test]
    fn pieces_are_the_range_and_nothing_else(sizes in prop::collection::vec(1_u64..50, 1..5), from in 0_u8..200, length in 0_u8..200) {
        let stored = |(number, bytes): (u8, &u64)| Stored { data_id: vec![number; 16].into(), bytes: *bytes, block_bytes: 7, code: 0 };
        let details = Details { stored: (0..).zip(&sizes).map(stored).collect(), ..Details::default() };
        let head = Head { listed: Listed::default(), details, inline: Bytes::new() };
        // Where each byte of the object is: its piece of data, its block, its place there.
        let all = (0_u8..).zip(&sizes).flat_map(|(number, bytes)| {
            (0..*bytes).map(move |at| (number, u32::try_from(at / 7).unwrap(), usize::try_from(at % 7).unwrap()))
        });
        let wanted: Vec<_> = all.skip(from.into()).take(length.into()).collect();
        let found: Vec<_> = pieces(&head, from.into()..u64::from(from) + u64::from(length))
            .flat_map(|(block, part)| {
                assert!(part.end <= block.bytes && block.bytes <= 7, "{block:?}");
                part.map(move |at| (block.data.0[0], block.number, at))
            })
            .collect();
        prop_assert_eq!(found, wanted);
    }
}
