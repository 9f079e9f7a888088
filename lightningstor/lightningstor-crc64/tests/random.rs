//! Compares checksums with `crc-fast` for random lengths, alignments and chunk sizes.

use lightningstor_crc64::{Crc64, checksum};
use proptest::{collection::vec, prelude::*};

const BYTES_MAX: usize = 300 << 10;

proptest! {
    #[test]
    fn checksum_matches_crc_fast(
        data in prop_oneof![vec(any::<u8>(), 0..1000), vec(any::<u8>(), 0..=BYTES_MAX)],
        offset in 0_usize..64,
        chunk_sizes in vec(0_usize..50_000, 0..8),
    ) {
        let data = data.get(offset..).unwrap_or_default();
        let expected = crc_fast::crc64_nvme(data);
        prop_assert_eq!(checksum(data), expected);
        let mut crc = Crc64::default();
        let mut rest = data;
        for bytes in chunk_sizes {
            let (chunk, tail) = rest.split_at(bytes.min(rest.len()));
            crc.update(chunk);
            rest = tail;
        }
        crc.update(rest);
        prop_assert_eq!(crc.finish(), expected);
    }
}

/// The check value of the CRC catalogue.
#[test]
fn checksum_matches_catalogue_check_value() {
    assert_eq!(checksum(b"123456789"), 0xae8b_1486_0a79_9888);
}
