//! Newline-delimited JSON over a Unix socket, as used by QMP and the guest agent.

use std::{
    io::{self, IoSlice},
    os::fd::{AsRawFd as _, OwnedFd},
};

use bytes::BytesMut;
use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};
use qapi_spec::{Command, Execute, Never, Response};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, Interest},
    net::UnixStream,
};

const READ_BYTES: usize = 16 << 10;

/// A line-oriented connection that can pass file descriptors.
#[derive(Debug)]
pub(super) struct LineSocket {
    stream: UnixStream,
    /// Received bytes that have not been returned yet.
    buffer: BytesMut,
    /// Limits how much memory the untrusted peer can make this process use.
    line_bytes_max: usize,
}

/// Implements [`Command`] for each `Arguments: "name" => Response`.
macro_rules! commands {
    ($($arguments:ty: $name:literal => $response:ty,)+) => {
        $(impl qapi_spec::Command for $arguments {
            type Ok = $response;
            const NAME: &'static str = $name;
            const ALLOW_OOB: bool = false;
        })+
    };
}
pub(super) use commands;

/// Serializes a command, with its terminating newline.
pub(super) fn encode_command<C: Command>(command: C) -> serde_json::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(&Execute::<C, Never>::from(command))?;
    line.push(b'\n');
    Ok(line)
}

/// Parses the reply to a command.
pub(super) fn decode_reply<C: Command>(line: &[u8]) -> serde_json::Result<Result<C::Ok, qapi_spec::Error>> {
    Ok(serde_json::from_slice::<Response<C::Ok>>(line)?.result())
}

impl LineSocket {
    pub(super) fn new(stream: UnixStream, line_bytes_max: usize) -> Self {
        Self { stream, buffer: BytesMut::new(), line_bytes_max }
    }

    /// Sends a line, optionally with a file descriptor.
    pub(super) async fn send(&mut self, line: &[u8], file: Option<&OwnedFd>) -> io::Result<()> {
        let mut rest = line;
        if let Some(file) = file {
            let files = [file.as_raw_fd()];
            let buffers = [IoSlice::new(line)];
            let send = || {
                let rights = [ControlMessage::ScmRights(&files)];
                let sent =
                    sendmsg::<()>(self.stream.as_raw_fd(), &buffers, &rights, MsgFlags::MSG_NOSIGNAL, None);
                sent.map_err(io::Error::from)
            };
            let bytes = self.stream.async_io(Interest::WRITABLE, send).await?;
            rest = line.get(bytes..).unwrap_or_default();
        }
        self.stream.write_all(rest).await
    }

    /// Reads the next line. Cancel-safe. EOF is an error.
    pub(super) async fn read_line(&mut self) -> io::Result<Vec<u8>> {
        let mut searched = 0;
        loop {
            let newline = self.buffer.iter().skip(searched).position(|byte| *byte == b'\n');
            if let Some(end) = newline {
                // Split without moving the remainder, which may hold very many lines.
                return Ok(self.buffer.split_to(searched + end + 1).into());
            }
            searched = self.buffer.len();
            if searched > self.line_bytes_max {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "line too long"));
            }
            self.buffer.reserve(READ_BYTES);
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::File, io::Read as _, os::fd::FromRawFd as _};

    use nix::{
        cmsg_space,
        sys::socket::{ControlMessageOwned, recvmsg},
    };

    use super::*;
    use crate::hypervisor::qmp::{DeviceDel, QueryStatus, Stop};

    #[tokio::test]
    async fn splits_lines_and_limits_their_length() {
        let (local, mut peer) = UnixStream::pair().unwrap();
        let mut wire = LineSocket::new(local, 10);
        peer.write_all(b"{}\n{\"a\":1}\n{").await.unwrap();
        assert_eq!(wire.read_line().await.unwrap(), b"{}\n");
        assert_eq!(wire.read_line().await.unwrap(), b"{\"a\":1}\n");
        peer.write_all(b"}\n").await.unwrap();
        assert_eq!(wire.read_line().await.unwrap(), b"{}\n");
        peer.write_all(&[b' '; 100]).await.unwrap();
        assert_eq!(wire.read_line().await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn reading_line_does_not_move_buffered_data() {
        let (local, mut peer) = UnixStream::pair().unwrap();
        let mut wire = LineSocket::new(local, 10);
        peer.write_all(b"1\n2\n3\n4\n").await.unwrap();
        wire.read_line().await.unwrap();
        let remainder = wire.buffer.as_ptr();
        wire.read_line().await.unwrap();
        assert_eq!(wire.buffer.as_ptr(), remainder.wrapping_add(2), "the buffered lines were copied");
    }

    #[tokio::test]
    async fn descriptor_is_sent_with_line() {
        let (local, peer) = UnixStream::pair().unwrap();
        let mut wire = LineSocket::new(local, 10);
        let mut file = tempfile::NamedTempFile::new().unwrap();
        io::Write::write_all(&mut file, b"data").unwrap();
        let fd = OwnedFd::from(File::open(file.path()).unwrap());
        wire.send(b"take this\n", Some(&fd)).await.unwrap();
        peer.readable().await.unwrap();
        let mut text = [0; 64];
        let mut control_buffer = cmsg_space!([i32; 1]);
        let mut buffers = [io::IoSliceMut::new(&mut text)];
        let received = recvmsg::<()>(
            peer.as_raw_fd(),
            &mut buffers,
            Some(&mut control_buffer),
            MsgFlags::MSG_CMSG_CLOEXEC,
        )
        .unwrap();
        let Some(ControlMessageOwned::ScmRights(files)) = received.cmsgs().unwrap().next() else { panic!() };
        // SAFETY: the descriptor was just received and has no other owner.
        let mut received_file = unsafe { File::from_raw_fd(files[0]) };
        let mut data = String::new();
        received_file.read_to_string(&mut data).unwrap();
        assert_eq!((data.as_str(), received.bytes), ("data", 10));
    }

    #[test]
    fn decodes_success_and_error_replies() {
        let status = br#"{"return": {"status": "running", "singlestep": false, "running": true}}"#;
        assert!(decode_reply::<QueryStatus>(status).unwrap().unwrap().running);
        let failure = br#"{"error": {"class": "DeviceNotFound", "desc": "Device 'a' not found"}}"#;
        let error = decode_reply::<DeviceDel>(failure).unwrap().unwrap_err();
        assert_eq!(error.class, qapi_spec::ErrorClass::DeviceNotFound);
        assert_eq!(encode_command(Stop {}).unwrap(), b"{\"execute\":\"stop\",\"arguments\":{}}\n");
    }
}
