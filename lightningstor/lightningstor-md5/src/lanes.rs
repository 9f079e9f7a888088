//! Assigns streams to SIMD lanes.

#[cfg(target_arch = "x86_64")]
use crate::x86;
use crate::{BLOCK_BYTES, Md5, compress};

/// The number of streams hashed in parallel. Further streams wait for a free lane.
pub const LANES: usize = 16;

/// The next chunk of a stream.
#[derive(Debug)]
pub struct Piece<'a> {
    /// The stream.
    pub of: &'a mut Md5,
    /// The data, of any length. Pieces of several KiB and of similar length are hashed fastest.
    pub data: &'a [u8],
}

/// The blocks of one piece that are still to be hashed.
pub(crate) type Blocks<'a> = &'a [[u8; BLOCK_BYTES]];

/// A stream that has a lane.
struct ActiveStream<'p, 'a> {
    state: &'p mut [u32; 4],
    blocks: Blocks<'a>,
}

/// Hashes all pieces.
pub fn update(pieces: &mut [Piece<'_>]) {
    let mut pending = pieces.iter_mut().filter_map(|piece| {
        let blocks = piece.of.split_blocks(piece.data);
        (!blocks.is_empty()).then_some(ActiveStream { state: &mut piece.of.state, blocks })
    });
    let mut active: Vec<ActiveStream<'_, '_>> = Vec::with_capacity(LANES);
    loop {
        active.extend(pending.by_ref().take(LANES - active.len()));
        let Some(count) = active.iter().map(|stream| stream.blocks.len()).min() else { return };
        match active.as_mut_slice() {
            [stream] => stream.blocks.iter().for_each(|block| compress::scalar(stream.state, block)),
            streams => hash_in_parallel(streams, count),
        }
        for stream in &mut active {
            stream.blocks = &stream.blocks[count..];
        }
        active.retain(|stream| !stream.blocks.is_empty());
    }
}

/// Hashes the first `count` blocks of each stream.
fn hash_in_parallel(streams: &mut [ActiveStream<'_, '_>], count: usize) {
    #[cfg(target_arch = "x86_64")]
    if let Some(hash) = x86::fastest() {
        // Unused lanes repeat the first stream.
        let blocks = std::array::from_fn(|lane| &streams.get(lane).unwrap_or(&streams[0]).blocks[..count]);
        let mut state = [[0; LANES]; 4];
        for (lane, stream) in streams.iter().enumerate() {
            state.iter_mut().zip(&*stream.state).for_each(|(lanes, word)| lanes[lane] = *word);
        }
        hash(&mut state, &blocks, streams.len());
        for (lane, stream) in streams.iter_mut().enumerate() {
            stream.state.iter_mut().zip(&state).for_each(|(word, lanes)| *word = lanes[lane]);
        }
        return;
    }
    for stream in streams {
        stream.blocks[..count].iter().for_each(|block| compress::scalar(stream.state, block));
    }
}
