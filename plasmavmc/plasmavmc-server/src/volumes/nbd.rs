//! Reads and writes the content of a qcow2 file through a private `qemu-nbd`, which runs unprivileged like
//! all other tools.
//!
//! The client implements only the necessary subset of the NBD protocol: one request at a time, and structured
//! replies, which report holes.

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
use crate::images::tools::{Tool, first_error_line, grant_tool_access};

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

/// An open disk. Dropping it stops its `qemu-nbd` process.
#[derive(Debug)]
pub(crate) struct NbdDisk {
    server: Child,
    socket: BufStream<UnixStream>,
    pub(crate) size_bytes: u64,
}

impl NbdDisk {
    /// Starts `qemu-nbd` with `file` as its stdin and `base` as its stdout, which is how `arguments` must
    /// refer to them. The socket is created in a temporary subdirectory of `dir`.
    pub(super) async fn open(
        dir: &Path,
        file: &File,
        base: Option<&File>,
        arguments: &[&str],
    ) -> io::Result<Self> {
        let dir = tempfile::tempdir_in(dir)?;
        let handle = File::open(dir.path())?;
        grant_tool_access(&handle)?;
        handle.set_permissions(Permissions::from_mode(0o770))?;
        let path = format!("/proc/self/fd/{}/nbd", handle.as_raw_fd());
        let tool = Tool {
            program: "qemu-nbd",
            arguments,
            input: Some(file),
            output: base,
            output_bytes_max: u64::MAX,
            time_limit: START_TIMEOUT,
        };
        let mut command = tool.command()?;
        // SAFETY: between fork and exec one system call is made, which neither allocates nor takes a lock.
        unsafe { command.pre_exec(move || Ok(fcntl_setfd(&handle, FdFlags::empty())?)) };
        let mut server = command.args(["--socket", &path]).spawn()?;
        let connect = async {
            loop {
                match UnixStream::connect(&path).await {
                    Err(_not_listening) if server.try_wait()?.is_none() => sleep(POLL_INTERVAL).await,
                    socket => return handshake(BufStream::new(socket?)).await,
                }
            }
        };
        if let Ok((socket, size_bytes)) = timeout(START_TIMEOUT, connect).await? {
            return Ok(Self { server, socket, size_bytes });
        }
        let output = timeout(START_TIMEOUT, server.wait_with_output()).await??;
        Err(io::Error::other(
            first_error_line(&String::from_utf8_lossy(&output.stderr)).unwrap_or("qemu-nbd exited"),
        ))
    }

    /// Returns the start offset of each chunk.
    pub(crate) fn offsets(&self) -> impl Iterator<Item = u64> + use<> {
        (0..self.size_bytes).step_by(CHUNK_BYTES)
    }

    /// The length of the chunk at an offset. The last one may be short.
    pub(crate) fn chunk_bytes(&self, offset: u64) -> usize {
        usize::try_from(self.size_bytes.saturating_sub(offset))
            .map_or(CHUNK_BYTES, |rest| rest.min(CHUNK_BYTES))
    }

    /// Reads the chunk at `offset`. Returns `None` if it is all zeros.
    pub(crate) async fn read(&mut self, offset: u64) -> io::Result<Option<Vec<u8>>> {
        let data = self.request(READ, offset, self.chunk_bytes(offset), &[]).await?;
        Ok(has_data(&data).then_some(data))
    }

    pub(super) async fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.request(WRITE, offset, data.len(), data).await.map(drop)
    }

    /// Flushes the disk and waits until `qemu-nbd` has closed the file.
    pub(super) async fn close(mut self) -> io::Result<()> {
        self.request(FLUSH, 0, 0, &[]).await?;
        drop(self.socket);
        self.server.wait().await.map(drop)
    }

    /// Sends one request. Returns the reply's data, which is empty if the reply carries none.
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
                let error = socket.read_i32().await?;
                let _cookie = socket.read_u64().await?;
                return if error == 0 && command != READ {
                    Ok(data)
                } else {
                    Err(io::Error::from_raw_os_error(error))
                };
            }
            let flags = socket.read_u16().await?;
            let kind = socket.read_u16().await?;
            let _cookie = socket.read_u64().await?;
            let bytes = socket.read_u32().await? as usize;
            match kind {
                REPLY_NONE => {}
                REPLY_HOLE => socket.read_exact(&mut [0; 12]).await.map(drop)?,
                REPLY_DATA => {
                    let start = usize::try_from(socket.read_u64().await?.wrapping_sub(offset))
                        .map_err(io::Error::other)?;
                    if data.is_empty() {
                        data = vec![0; length];
                    }
                    let buffer = data
                        .get_mut(start..)
                        .and_then(|rest| rest.get_mut(..bytes.checked_sub(size_of::<u64>())?));
                    socket.read_exact(buffer.ok_or(io::ErrorKind::InvalidData)?).await?;
                }
                _error => return Err(io::Error::from_raw_os_error(socket.read_i32().await?)),
            }
            if flags & REPLY_IS_LAST != 0 {
                return Ok(data);
            }
        }
    }
}

/// Returns whether any byte is not zero.
pub(crate) fn has_data(data: &[u8]) -> bool {
    // The data is all zeros if its first byte is zero and it equals itself shifted by one byte.
    data.split_first().is_some_and(|(first, rest)| *first != 0 || !data.starts_with(rest))
}

/// Opens the default export, and returns its size.
async fn handshake(mut socket: BufStream<UnixStream>) -> io::Result<(BufStream<UnixStream>, u64)> {
    let mut greeting = [0; 18];
    let mut acknowledgement = [0; 20];
    socket.read_exact(&mut greeting).await?;
    socket.write_u32(FIXED_NEWSTYLE_WITHOUT_PADDING).await?;
    for option in [OPTION_STRUCTURED_REPLY, OPTION_EXPORT_NAME] {
        socket.write_all(b"IHAVEOPT").await?;
        socket.write_u32(option).await?;
        socket.write_u32(0).await?;
    }
    socket.flush().await?;
    socket.read_exact(&mut acknowledgement).await?;
    let size_bytes = socket.read_u64().await?;
    let _flags = socket.read_u16().await?;
    Ok((socket, size_bytes))
}
