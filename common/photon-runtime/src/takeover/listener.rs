//! The socket on which a running process accepts its successor. Only processes of the same user may connect.

use std::{
    fs::{self, File},
    io,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::net::{UnixListener as StdListener, UnixStream as StdStream},
    },
    path::Path,
};

use nix::{
    sys::{
        socket::{
            AddressFamily, Backlog, SockFlag, SockProtocol, SockType, UnixAddr, bind, connect, listen, socket,
        },
        stat::{Mode, fchmod},
    },
    unistd::geteuid,
};
use tokio::net::{UnixListener, UnixStream};

use super::channel::Channel;

const FILE_NAME: &str = "takeover.sock";
const BACKLOG: i32 = 4;

/// Accepts connections from successor processes.
#[derive(Debug)]
pub(super) struct TakeoverListener(UnixListener);

impl TakeoverListener {
    /// Binds the takeover socket in `dir`, replacing a socket file left by another process.
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        match fs::remove_file(dir.join(FILE_NAME)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let socket = seqpacket_socket()?;
        // The file inherits the socket's mode when it is bound, so other users never have a window in which
        // to connect.
        fchmod(&socket, Mode::S_IRUSR | Mode::S_IWUSR)?;
        with_socket_address(dir, |address| Ok(bind(socket.as_raw_fd(), address)?))?;
        listen(&socket, Backlog::new(BACKLOG)?)?;
        Ok(Self(UnixListener::from_std(StdListener::from(socket))?))
    }

    /// Accepts the next process that requests a takeover.
    pub(super) async fn accept(&self) -> io::Result<Channel> {
        let (stream, _address) = self.0.accept().await?;
        require_same_user(stream)
    }
}

/// Connects to the takeover socket in `dir`. Returns `None` if no process is listening.
pub(super) fn connect_to_predecessor(dir: &Path) -> io::Result<Option<Channel>> {
    let socket = seqpacket_socket()?;
    match with_socket_address(dir, |address| Ok(connect(socket.as_raw_fd(), address)?)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
            Ok(None)
        }
        Err(error) => Err(error),
        Ok(()) => require_same_user(UnixStream::from_std(StdStream::from(socket))?).map(Some),
    }
}

fn seqpacket_socket() -> io::Result<OwnedFd> {
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    Ok(socket(AddressFamily::Unix, SockType::SeqPacket, flags, None::<SockProtocol>)?)
}

/// Calls `action` with the address of the takeover socket in `dir`. The address goes through `/proc/self/fd`,
/// because the real path may exceed the length limit of Unix socket addresses.
fn with_socket_address(dir: &Path, action: impl FnOnce(&UnixAddr) -> io::Result<()>) -> io::Result<()> {
    let dir = File::open(dir)?;
    let path = format!("/proc/self/fd/{}/{FILE_NAME}", dir.as_raw_fd());
    action(&UnixAddr::new(path.as_str())?)
}

/// Rejects a peer that runs as a different user, because holding a socket gives access to all its traffic.
fn require_same_user(stream: UnixStream) -> io::Result<Channel> {
    match stream.peer_cred()?.uid() == geteuid().as_raw() {
        true => Ok(Channel::new(stream)),
        false => {
            Err(io::Error::new(io::ErrorKind::PermissionDenied, "the other process runs as a different user"))
        }
    }
}
