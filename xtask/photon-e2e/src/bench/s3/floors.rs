//! The CPU time of the work that no store can avoid for an object of 1 MiB: hashing, and the kernel's copies.

use std::{
    hint::black_box,
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
    os::unix::fs::FileExt as _,
    thread,
    time::Duration,
};

use anyhow::{Result, anyhow};
use lightningstor_md5::{Md5, Piece, update};
use lightningstor_sigv4::Digest;
use nix::time::{ClockId, clock_gettime};

use super::clients::PRELOAD_COUNT;
use crate::bench::results::{Figure, note_figure};

pub(super) const BYTES: usize = 1 << 20;
const REPETITIONS: u32 = 256;
/// The default number of clients, and so the most uploads that can share an MD5 computation.
const STREAMS: u32 = 8;

/// Measures the floors and notes them as figures.
pub(super) fn measure() -> Result<()> {
    let data = vec![7_u8; BYTES];
    let sha256_us = cpu_us(|_| {
        black_box(Digest::of(&data));
        Ok(())
    })?;
    let (send_us, receive_us) = transfer_us(&data)?;
    for (name, value) in [
        ("put 1 MiB: SHA-256 of the signed payload", sha256_us),
        ("put 1 MiB: MD5 for the ETag, alone", md5_us(&data, 1)?),
        ("put 1 MiB: MD5 for the ETag, 8 uploads at once", md5_us(&data, STREAMS)?),
        ("put 1 MiB: receiving from a socket", receive_us),
        ("get 1 MiB: reading the page cache and writing to a socket", send_us),
    ] {
        note_figure(Figure::new(name, value, "µs of CPU"));
    }
    Ok(())
}

/// Returns the calling thread's mean CPU time for `work`, which receives the repetition's number.
fn cpu_us(work: impl FnMut(u32) -> Result<()>) -> Result<f64> {
    let thread_time = || clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from);
    let before = thread_time()?;
    (0..REPETITIONS).try_for_each(work)?;
    Ok(thread_time()?.saturating_sub(before).as_secs_f64() * 1e6 / f64::from(REPETITIONS))
}

/// The CPU time per stream.
fn md5_us(data: &[u8], streams: u32) -> Result<f64> {
    let mut states = vec![Md5::default(); usize::try_from(streams)?];
    let total_us = cpu_us(|_| {
        let mut pieces: Vec<_> = states.iter_mut().map(|of| Piece { of, data }).collect();
        update(black_box(&mut pieces));
        Ok(())
    })?;
    Ok(total_us / f64::from(streams))
}

/// Sends cached objects over loopback. Returns the CPU time of the sender and of the receiver.
fn transfer_us(data: &[u8]) -> Result<(f64, f64)> {
    let mut file = tempfile::tempfile()?;
    (0..PRELOAD_COUNT).try_for_each(|_| file.write_all(data))?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut sender = TcpStream::connect(listener.local_addr()?)?;
    let (mut receiver, _) = listener.accept()?;
    let receiving = thread::spawn(move || {
        let mut buffer = vec![0; BYTES];
        cpu_us(|_| Ok(receiver.read_exact(&mut buffer)?))
    });
    let mut buffer = vec![0; BYTES];
    let send_us = cpu_us(|number| {
        let offset = usize::try_from(number)? % PRELOAD_COUNT * BYTES;
        file.read_exact_at(&mut buffer, u64::try_from(offset)?)?;
        Ok(sender.write_all(&buffer)?)
    })?;
    let receive_us = receiving.join().map_err(|_panic| anyhow!("the receiver panicked"))??;
    Ok((send_us, receive_us))
}
