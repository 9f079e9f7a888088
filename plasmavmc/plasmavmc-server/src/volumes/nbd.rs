//! Reads and writes the content of a qcow2 file through a private `qemu-nbd`, which runs without rights as all tools do.
//!
//! The client has the little of the NBD protocol that this needs: one request at a time, and structured replies, which report holes.

use std::{
    fs::{File, Permissions},
    io,
    os::{fd::AsRawFd as _, unix::fs::PermissionsExt as _},
    path::Path,
    time::Duration,
};

use rustix::io::{FdFlags, fcntl_setfd};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufStream},
    net::UnixStream,
    process::Child,
    time::{sleep, timeout},
};

use super::CHUNK_BYTES;
use crate::images::tools::{Tool, lend, told};

const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const FIXED_NEWSTYLE_WITHOUT_PADDING: u32 = 3;
const OPTION_EXPORT_NAME: u32 = 1;
const OPTION_STRUCTURED_REPLY: u32 = 8;
const REQUEST_MAGIC: u32 = 0x2560_9513;
const SIMPLE_REPLY_MAGIC: u32 = 0x6744_6698;
const READ: u32 = 0;
const WRITE: u32 = 1;
const FLUSH: u32 = 3;
const REPLY_NONE: u16 = 0;
const REPLY_DATA: u16 = 1;
const REPLY_HOLE: u16 = 2;
const REPLY_IS_LAST: u16 = 1;

/// An open disk. Its server ends with it.
#[derive(Debug)]
pub(crate) struct NbdDisk {
    server: Child,
    socket: BufStream<UnixStream>,
    pub(crate) size_bytes: u64,
}

impl NbdDisk {
    /// Serves `file`, which the arguments know as stdin, and its base as stdout. The socket is in `folder` for a moment.
    pub(super) async fn open(
        folder: &Path,
        file: &File,
        base: Option<&File>,
        arguments: &[&str],
    ) -> io::Result<Self> {
        let folder = tempfile::tempdir_in(folder)?;
        let handle = File::open(folder.path())?;
        lend(&handle)?;
        handle.set_permissions(Permissions::from_mode(0o770))?;
        let path = format!("/proc/self/fd/{}/nbd", handle.as_raw_fd());
        let tool = Tool {
            program: "qemu-nbd",
            arguments,
            input: Some(file),
            output: base,
            output_bytes_max: u64::MAX,
            patience: START_TIMEOUT,
        };
        let mut command = tool.command()?;
        // SAFETY: between fork and exec one system call is made, which neither allocates nor takes a lock.
        unsafe { command.pre_exec(move || Ok(fcntl_setfd(&handle, FdFlags::empty())?)) };
        let mut server = command.args(["--socket", &path]).spawn()?;
        let connected = async {
            loop {
                match UnixStream::connect(&path).await {
                    Err(_early) if server.try_wait()?.is_none() => sleep(POLL_INTERVAL).await,
                    socket => return handshake(BufStream::new(socket?)).await,
                }
            }
        };
        if let Ok((socket, size_bytes)) = timeout(START_TIMEOUT, connected).await? {
            return Ok(Self { server, socket, size_bytes });
        }
        let ended = timeout(START_TIMEOUT, server.wait_with_output()).await??;
        Err(io::Error::other(told(&String::from_utf8_lossy(&ended.stderr)).unwrap_or("qemu-nbd has ended")))
    }

    /// Where its chunks begin.
    pub(crate) fn offsets(&self) -> impl Iterator<Item = u64> + use<> {
        (0..self.size_bytes).step_by(CHUNK_BYTES)
    }

    /// The length of the chunk at an offset. The last one may be short.
    pub(crate) fn chunk_bytes(&self, offset: u64) -> usize {
        usize::try_from(self.size_bytes.saturating_sub(offset))
            .map_or(CHUNK_BYTES, |rest| rest.min(CHUNK_BYTES))
    }

    /// The chunk at an offset; `None`: it has only zeros.
    pub(crate) async fn read(&mut self, offset: u64) -> io::Result<Option<Vec<u8>>> {
        let data = self.request(READ, offset, self.chunk_bytes(offset), &[]).await?;
        Ok(data
            .split_first()
            .is_some_and(|(first, rest)| *first != 0 || !data.starts_with(rest))
            .then_some(data))
    }

    pub(super) async fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.request(WRITE, offset, data.len(), data).await.map(drop)
    }

    /// Flushes it, and waits until the file is closed.
    pub(super) async fn close(mut self) -> io::Result<()> {
        self.request(FLUSH, 0, 0, &[]).await?;
        drop(self.socket);
        self.server.wait().await.map(drop)
    }

    /// Returns the data of the reply, or nothing if that has none.
    async fn request(
        &mut self,
        command: u32,
        offset: u64,
        length: usize,
        payload: &[u8],
    ) -> io::Result<Vec<u8>> {
        let socket = &mut self.socket;
        socket.write_u32(REQUEST_MAGIC).await?;
        socket.write_u32(command).await?;
        socket.write_u64(0).await?;
        socket.write_u64(offset).await?;
        socket.write_u32(u32::try_from(length).map_err(io::Error::other)?).await?;
        socket.write_all(payload).await?;
        socket.flush().await?;
        let mut data = Vec::new();
        loop {
            if socket.read_u32().await? == SIMPLE_REPLY_MAGIC {
                let (error, _cookie) = (socket.read_i32().await?, socket.read_u64().await?);
                return if error == 0 && command != READ {
                    Ok(data)
                } else {
                    Err(io::Error::from_raw_os_error(error))
                };
            }
            let (flags, kind) = (socket.read_u16().await?, socket.read_u16().await?);
            let (_cookie, bytes) = (socket.read_u64().await?, socket.read_u32().await? as usize);
            match kind {
                REPLY_NONE => {}
                REPLY_HOLE => socket.read_exact(&mut [0; 12]).await.map(drop)?,
                REPLY_DATA => {
                    let at = usize::try_from(socket.read_u64().await?.wrapping_sub(offset))
                        .map_err(io::Error::other)?;
                    if data.is_empty() {
                        data = vec![0; length];
                    }
                    let place = data
                        .get_mut(at..)
                        .and_then(|rest| rest.get_mut(..bytes.checked_sub(size_of::<u64>())?));
                    socket.read_exact(place.ok_or(io::ErrorKind::InvalidData)?).await?;
                }
                _error => return Err(io::Error::from_raw_os_error(socket.read_i32().await?)),
            }
            if flags & REPLY_IS_LAST != 0 {
                return Ok(data);
            }
        }
    }
}

/// Opens the default export, and returns its size.
async fn handshake(mut socket: BufStream<UnixStream>) -> io::Result<(BufStream<UnixStream>, u64)> {
    let (mut greeting, mut acknowledgement) = ([0; 18], [0; 20]);
    socket.read_exact(&mut greeting).await?;
    socket.write_u32(FIXED_NEWSTYLE_WITHOUT_PADDING).await?;
    for option in [OPTION_STRUCTURED_REPLY, OPTION_EXPORT_NAME] {
        socket.write_all(b"IHAVEOPT").await?;
        socket.write_u32(option).await?;
        socket.write_u32(0).await?;
    }
    socket.flush().await?;
    socket.read_exact(&mut acknowledgement).await?;
    let (size_bytes, _flags) = (socket.read_u64().await?, socket.read_u16().await?);
    Ok((socket, size_bytes))
}
