//! Decompresses an archive, detects its format and turns it into upload messages. This is blocking code for a
//! thread of its own. It reads the archive once, and uses neither temporary files nor unbounded memory.

use std::{
    io::{self, BufReader, Cursor, ErrorKind, Read},
    mem,
    process::{Command, Stdio},
    thread,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use plasmavmc_proto::v1::ImportDisksRequest;
use tokio::sync::mpsc;

use super::{guest::Guest, ova, vma};

const MESSAGE_BYTES_MAX: usize = 1 << 20;
const HEAD_BYTES: u64 = 512;
const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";
/// A window of 32 MiB, which covers compression levels up to 20.
const ZSTD_WINDOW_LOG_MAX: u32 = 25;
/// The other compression formats of `vzdump`, with the programs that read them.
const DECOMPRESSORS: [(&[u8], &str); 2] = [(b"\x1f\x8b\x08", "gzip"), (b"\x89LZO", "lzop")];

type Input = Box<dyn Read + Send>;

/// One result of reading an archive. The guest comes first, and the last message or an error comes last.
#[derive(Debug)]
pub(super) enum Event {
    Guest(Box<Guest>),
    Message(Box<ImportDisksRequest>),
    Failed(anyhow::Error),
}

/// Receives an archive's contents, and merges adjacent writes into one message.
#[derive(Debug)]
pub(super) struct Sink {
    events: mpsc::Sender<Event>,
    pending: ImportDisksRequest,
}

impl Sink {
    pub(super) fn describe(&self, guest: Guest) -> Result<()> {
        self.send(Event::Guest(Box::new(guest)))
    }

    /// `data` must fit in one message.
    pub(super) fn write(&mut self, disk: u32, offset: u64, data: &[u8]) -> Result<()> {
        let length = self.pending.data.len();
        let is_adjacent = self.pending.disk == disk && self.pending.offset + length as u64 == offset;
        if !is_adjacent || length + data.len() > MESSAGE_BYTES_MAX {
            self.flush()?;
            self.pending.disk = disk;
            self.pending.offset = offset;
        }
        self.pending.data.extend_from_slice(data);
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        let message = mem::take(&mut self.pending);
        self.send(Event::Message(Box::new(message)))
    }

    fn send(&self, event: Event) -> Result<()> {
        self.events.blocking_send(event).map_err(|_closed| anyhow!("the upload was interrupted"))
    }
}

/// Reads the chunks that arrive on a channel.
struct ChunkReader {
    chunks: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            self.current = Cursor::new(self.chunks.blocking_recv().unwrap_or_default());
        }
        self.current.read(buffer)
    }
}

/// Reads an archive from non-empty chunks. Sends `is_last` only if all of it has passed every check.
pub(super) fn read(chunks: mpsc::Receiver<Vec<u8>>, events: mpsc::Sender<Event>) {
    let input = Box::new(ChunkReader { chunks, current: Cursor::default() });
    let mut sink = Sink { events, pending: ImportDisksRequest::default() };
    let is_eof = |error: &io::Error| error.kind() == ErrorKind::UnexpectedEof;
    let outcome = match decompress(input, &mut sink).and_then(|()| sink.flush()) {
        Ok(()) => Event::Message(Box::new(ImportDisksRequest { is_last: true, ..Default::default() })),
        Err(error) if error.downcast_ref().is_some_and(is_eof) => {
            Event::Failed(anyhow!("the file is truncated"))
        }
        Err(error) => Event::Failed(error),
    };
    drop(sink.send(outcome));
}

fn decompress(input: Input, sink: &mut Sink) -> Result<()> {
    let (head, input) = peek(input)?;
    if head.starts_with(ZSTD_MAGIC) {
        let mut decoder = zstd::Decoder::new(input)?;
        decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
        return unpack(Box::new(decoder), sink);
    }
    match DECOMPRESSORS.iter().find(|(magic, _)| head.starts_with(magic)) {
        Some((_, program)) => decompress_with(program, input, sink),
        None => unpack(input, sink),
    }
}

fn decompress_with(program: &str, mut input: Input, sink: &mut Sink) -> Result<()> {
    let mut command = Command::new(program);
    command.arg("-dc").stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("the file needs {program}; install it"))?;
    let (mut stdin, stdout) = child.stdin.take().zip(child.stdout.take()).context("a pipe is missing")?;
    // A write fails only if the program has exited, which its status shows.
    thread::spawn(move || io::copy(&mut input, &mut stdin));
    let result = unpack(Box::new(stdout), sink);
    if result.is_err() {
        child.kill()?;
    }
    let status = child.wait()?;
    result?;
    ensure!(status.success(), "the file is truncated or damaged: {program} failed");
    Ok(())
}

fn unpack(input: Input, sink: &mut Sink) -> Result<()> {
    let (head, input) = peek(input)?;
    let mut input = BufReader::with_capacity(64 << 10, input);
    if head.starts_with(vma::MAGIC) {
        vma::read(&mut input, sink)?;
    } else if head.get(257..).is_some_and(|rest| rest.starts_with(b"ustar")) {
        ova::read(&mut input, sink)?;
    } else if head.starts_with(b"<?xml") {
        bail!("a descriptor needs its disks; pack them: tar -c NAME.ovf *.vmdk | photon vm import -");
    } else {
        bail!(
            "this is neither an OVA nor a Proxmox backup (VMA); for a disk image, use `photon vm volume import`"
        );
    }
    // A compressed stream ends with its checksum.
    io::copy(&mut input, &mut io::sink())?;
    Ok(())
}

/// Returns the first bytes, and a reader that still yields them.
fn peek(mut input: Input) -> io::Result<(Vec<u8>, Input)> {
    let mut head = Vec::new();
    input.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(input))))
}
