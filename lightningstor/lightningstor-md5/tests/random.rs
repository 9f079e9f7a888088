//! Compares digests with the `md-5` crate for random stream counts, lengths and chunk sizes.
#![expect(clippy::unwrap_used, reason = "a failing test panics")]

use lightningstor_md5::{LANES, Md5, Piece, update};
use md5::{Digest as _, Md5 as ReferenceMd5};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

/// `piece_bytes` is the range of chunk sizes.
fn check(seed: u64, streams: usize, bytes_max: usize, piece_bytes: std::ops::Range<usize>) {
    let rng = &mut StdRng::seed_from_u64(seed);
    let data: Vec<Vec<u8>> =
        (0..streams).map(|_| (0..rng.random_range(0..=bytes_max)).map(|_| rng.random()).collect()).collect();
    let mut hashes = vec![Md5::default(); streams];
    let mut rest: Vec<&[u8]> = data.iter().map(Vec::as_slice).collect();
    while rest.iter().any(|rest| !rest.is_empty()) {
        let mut pieces = Vec::new();
        for (hasher, rest) in hashes.iter_mut().zip(&mut rest) {
            let length = rest.len().min(rng.random_range(piece_bytes.clone()));
            let data = rest.split_off(..length).unwrap();
            pieces.push(Piece { of: hasher, data });
        }
        update(&mut pieces);
    }
    for (hash, data) in hashes.into_iter().zip(&data) {
        assert_eq!(hash.finish()[..], ReferenceMd5::digest(data)[..], "seed {seed}, {} bytes", data.len());
    }
}

#[test]
fn digest_matches_reference_for_any_chunking() {
    for (seed, streams) in (0..200).zip((1..=2 * LANES + 1).cycle()) {
        check(seed, streams, 700, 0..200);
    }
    check(1000, 3 * LANES, 100_000, 1..40_000);
    check(1001, 1, 100_000, 1..40_000);
}

#[test]
fn padding_is_correct_around_block_boundaries() {
    for length in 0..=200 {
        let data = vec![7; length];
        let mut hash = Md5::default();
        update(&mut [Piece { of: &mut hash, data: &data }]);
        assert_eq!(hash.finish()[..], ReferenceMd5::digest(&data)[..], "{length} bytes");
    }
}
