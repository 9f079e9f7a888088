//! A connection to a guest's process or to its agent: both speak JSON, a value a line.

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

/// Read at once.
const PIECE_BYTES: usize = 16 << 10;

/// A connection.
#[derive(Debug)]
pub(super) struct Wire {
    stream: UnixStream,
    /// What was read of the next line, and maybe of others.
    rest: BytesMut,
    /// Nobody there is trusted with more of this process's memory.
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

/// A command as it is sent.
pub(super) fn line<C: Command>(command: C) -> serde_json::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(&Execute::<C, Never>::from(command))?;
    line.push(b'\n');
    Ok(line)
}

/// What a line answers to a command.
pub(super) fn answer<C: Command>(line: &[u8]) -> serde_json::Result<Result<C::Ok, qapi_spec::Error>> {
    Ok(serde_json::from_slice::<Response<C::Ok>>(line)?.result())
}

impl Wire {
    pub(super) fn new(stream: UnixStream, line_bytes_max: usize) -> Self {
        Self { stream, rest: BytesMut::new(), line_bytes_max }
    }

    /// Sends a line, and an open file with it.
    pub(super) async fn send(&mut self, line: &[u8], file: Option<&OwnedFd>) -> io::Result<()> {
        let mut rest = line;
        if let Some(file) = file {
            let (files, pieces) = ([file.as_raw_fd()], [IoSlice::new(line)]);
            let send = || {
                let rights = [ControlMessage::ScmRights(&files)];
                let sent =
                    sendmsg::<()>(self.stream.as_raw_fd(), &pieces, &rights, MsgFlags::MSG_NOSIGNAL, None);
                sent.map_err(io::Error::from)
            };
            let bytes = self.stream.async_io(Interest::WRITABLE, send).await?;
            rest = line.get(bytes..).unwrap_or_default();
        }
        self.stream.write_all(rest).await
    }

    /// The next line. Nothing is lost if nobody waits for it to the end.
    ///
    /// # Errors
    /// Also when there is none any more.
    pub(super) async fn next(&mut self) -> io::Result<Vec<u8>> {
        let mut searched = 0;
        loop {
            let new = self.rest.iter().skip(searched).position(|byte| *byte == b'\n');
            if let Some(end) = new {
                // What comes behind it stays where it is: there may be very many lines.
                return Ok(self.rest.split_to(searched + end + 1).into());
            }
            searched = self.rest.len();
            if searched > self.line_bytes_max {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a line has no end"));
            }
            self.rest.reserve(PIECE_BYTES);
            if self.stream.read_buf(&mut self.rest).await? == 0 {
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
    async fn lines_arrive_one_by_one_and_have_an_end() {
        let (near, mut far) = UnixStream::pair().unwrap();
        let mut wire = Wire::new(near, 10);
        far.write_all(b"{}\n{\"a\":1}\n{").await.unwrap();
        assert_eq!(wire.next().await.unwrap(), b"{}\n");
        assert_eq!(wire.next().await.unwrap(), b"{\"a\":1}\n");
        far.write_all(b"}\n").await.unwrap();
        assert_eq!(wire.next().await.unwrap(), b"{}\n");
        far.write_all(&[b' '; 100]).await.unwrap();
        assert_eq!(wire.next().await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn line_costs_no_more_when_many_others_wait() {
        let (near, mut far) = UnixStream::pair().unwrap();
        let mut wire = Wire::new(near, 10);
        far.write_all(b"1\n2\n3\n4\n").await.unwrap();
        wire.next().await.unwrap();
        let others = wire.rest.as_ptr();
        wire.next().await.unwrap();
        assert_eq!(wire.rest.as_ptr(), others.wrapping_add(2), "they were copied");
    }

    #[tokio::test]
    async fn file_goes_with_its_line() {
        let (near, far) = UnixStream::pair().unwrap();
        let mut wire = Wire::new(near, 10);
        let mut file = tempfile::NamedTempFile::new().unwrap();
        io::Write::write_all(&mut file, b"data").unwrap();
        let open = OwnedFd::from(File::open(file.path()).unwrap());
        wire.send(b"take this\n", Some(&open)).await.unwrap();
        far.readable().await.unwrap();
        let (mut text, mut room) = ([0; 64], cmsg_space!([i32; 1]));
        let mut pieces = [io::IoSliceMut::new(&mut text)];
        let received =
            recvmsg::<()>(far.as_raw_fd(), &mut pieces, Some(&mut room), MsgFlags::MSG_CMSG_CLOEXEC).unwrap();
        let Some(ControlMessageOwned::ScmRights(files)) = received.cmsgs().unwrap().next() else { panic!() };
        // SAFETY: the kernel has just made this descriptor, and nobody else knows its number.
        let mut given = unsafe { File::from_raw_fd(files[0]) };
        let mut data = String::new();
        given.read_to_string(&mut data).unwrap();
        assert_eq!((data.as_str(), received.bytes), ("data", 10));
    }

    #[test]
    fn answers_are_results_or_reasons() {
        let status = br#"{"return": {"status": "running", "singlestep": false, "running": true}}"#;
        assert!(answer::<QueryStatus>(status).unwrap().unwrap().running);
        let refused = br#"{"error": {"class": "DeviceNotFound", "desc": "Device 'a' not found"}}"#;
        let error = answer::<DeviceDel>(refused).unwrap().unwrap_err();
        assert_eq!(error.class, qapi_spec::ErrorClass::DeviceNotFound);
        assert_eq!(line(Stop {}).unwrap(), b"{\"execute\":\"stop\",\"arguments\":{}}\n");
    }
}
