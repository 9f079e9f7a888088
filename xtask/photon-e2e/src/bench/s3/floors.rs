//! The CPU time of the hashes that S3 requires for an upload of 1 MiB.

use std::{hint::black_box, time::Duration};

use anyhow::Result;
use lightningstor_md5::{Md5, Piece, update};
use lightningstor_sigv4::Digest;
use nix::time::{ClockId, clock_gettime};

use crate::bench::results::{Figure, note_figure};

pub(super) const BYTES: usize = 1 << 20;
const REPETITIONS: u32 = 256;
/// The default number of clients, and so the most uploads that can share an MD5 computation.
const STREAMS: u32 = 8;

/// Measures the floors and notes them as figures.
pub(super) fn measure() -> Result<()> {
    let data = vec![7_u8; BYTES];
    let sha256_us = cpu_us(|| {
        black_box(Digest::of(&data));
    })?;
    for (name, value) in [
        ("put 1 MiB: SHA-256 of the signed payload", sha256_us),
        ("put 1 MiB: MD5 for the ETag, alone", md5_us(&data, 1)?),
        ("put 1 MiB: MD5 for the ETag, 8 uploads at once", md5_us(&data, STREAMS)?),
    ] {
        note_figure(Figure::new(name, value, "µs of CPU"));
    }
    Ok(())
}

/// Returns the calling thread's mean CPU time for `work`.
fn cpu_us(mut work: impl FnMut()) -> Result<f64> {
    let thread_time = || clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from);
    let before = thread_time()?;
    (0..REPETITIONS).for_each(|_| work());
    Ok(thread_time()?.saturating_sub(before).as_secs_f64() * 1e6 / f64::from(REPETITIONS))
}

/// The CPU time per stream.
fn md5_us(data: &[u8], streams: u32) -> Result<f64> {
    let mut states = vec![Md5::default(); usize::try_from(streams)?];
    let total_us = cpu_us(|| {
        let mut pieces: Vec<_> = states.iter_mut().map(|of| Piece { of, data }).collect();
        update(black_box(&mut pieces));
    })?;
    Ok(total_us / f64::from(streams))
}
