//! Assigns streams to SIMD lanes.

#[cfg(target_arch = "x86_64")]
use crate::x86;
use crate::{BLOCK_BYTES, Md5, compress};

/// Streams that are hashed side by side. Others wait until one of these has no more blocks.
pub const LANES: usize = 16;

/// What comes next of a stream.
#[derive(Debug)]
pub struct Piece<'a> {
    /// The stream.
    pub of: &'a mut Md5,
    /// Of any length. Pieces of some KiB, and of similar length, are hashed fastest.
    pub data: &'a [u8],
}

/// The blocks of one piece that are still to be hashed.
pub(crate) type Blocks<'a> = &'a [[u8; BLOCK_BYTES]];

/// A stream that has a lane.
struct Busy<'p, 'a> {
    state: &'p mut [u32; 4],
    blocks: Blocks<'a>,
}

/// Hashes all pieces.
pub fn update(pieces: &mut [Piece<'_>]) {
    let mut waiting = pieces.iter_mut().filter_map(|piece| {
        let blocks = piece.of.take(piece.data);
        (!blocks.is_empty()).then_some(Busy { state: &mut piece.of.state, blocks })
    });
    let mut busy: Vec<Busy<'_, '_>> = Vec::with_capacity(LANES);
    loop {
        busy.extend(waiting.by_ref().take(LANES - busy.len()));
        let Some(count) = busy.iter().map(|busy| busy.blocks.len()).min() else { return };
        match busy.as_mut_slice() {
            [one] => one.blocks.iter().for_each(|block| compress::one(one.state, block)),
            several => side_by_side(several, count),
        }
        for busy in &mut busy {
            busy.blocks = &busy.blocks[count..];
        }
        busy.retain(|busy| !busy.blocks.is_empty());
    }
}

/// Hashes the first `count` blocks of each stream.
fn side_by_side(busy: &mut [Busy<'_, '_>], count: usize) {
    #[cfg(target_arch = "x86_64")]
    if let Some(hash) = x86::fastest() {
        // Lanes that nobody needs repeat the first one.
        let blocks = std::array::from_fn(|lane| &busy.get(lane).unwrap_or(&busy[0]).blocks[..count]);
        let mut state = [[0; LANES]; 4];
        for (lane, busy) in busy.iter().enumerate() {
            state.iter_mut().zip(&*busy.state).for_each(|(lanes, word)| lanes[lane] = *word);
        }
        hash(&mut state, &blocks, busy.len());
        for (lane, busy) in busy.iter_mut().enumerate() {
            busy.state.iter_mut().zip(&state).for_each(|(word, lanes)| *word = lanes[lane]);
        }
        return;
    }
    for busy in busy {
        busy.blocks[..count].iter().for_each(|block| compress::one(busy.state, block));
    }
}
