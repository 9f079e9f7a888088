//! The socket on which a running process accepts its successor. Only processes of the same user get in.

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
/// Processes that may wait for their turn to take over.
const WAITING_MAX: i32 = 4;

/// Where the next process comes in.
#[derive(Debug)]
pub(super) struct TakeoverListener(UnixListener);

impl TakeoverListener {
    /// Opens the door of this folder. One that another process has left behind is replaced.
    pub(super) fn open(folder: &Path) -> io::Result<Self> {
        match fs::remove_file(folder.join(FILE_NAME)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let socket = packets()?;
        // The file gets the rights that the socket has when it is bound, so there is no moment when others could connect.
        fchmod(&socket, Mode::S_IRUSR | Mode::S_IWUSR)?;
        at(folder, |address| Ok(bind(socket.as_raw_fd(), address)?))?;
        listen(&socket, Backlog::new(WAITING_MAX)?)?;
        Ok(Self(UnixListener::from_std(StdListener::from(socket))?))
    }

    /// The next process that wants to take over.
    pub(super) async fn accept(&self) -> io::Result<Channel> {
        let (stream, _nameless) = self.0.accept().await?;
        own(stream)
    }
}

/// Connects to the process whose door is in this folder; `None`: there is none.
pub(super) fn enter(folder: &Path) -> io::Result<Option<Channel>> {
    let socket = packets()?;
    match at(folder, |address| Ok(connect(socket.as_raw_fd(), address)?)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
            Ok(None)
        }
        Err(error) => Err(error),
        Ok(()) => own(UnixStream::from_std(StdStream::from(socket))?).map(Some),
    }
}

fn packets() -> io::Result<OwnedFd> {
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    Ok(socket(AddressFamily::Unix, SockType::SeqPacket, flags, None::<SockProtocol>)?)
}

/// Calls `act` with the address of the folder's door. Addresses are short and paths are not, so it leads there through the open folder.
fn at(folder: &Path, act: impl FnOnce(&UnixAddr) -> io::Result<()>) -> io::Result<()> {
    let folder = File::open(folder)?;
    act(&UnixAddr::new(format!("/proc/self/fd/{}/{FILE_NAME}", folder.as_raw_fd()).as_str())?)
}

/// Refuses whoever is another user: sockets are as good as what is sent through them.
fn own(stream: UnixStream) -> io::Result<Channel> {
    match stream.peer_cred()?.uid() == geteuid().as_raw() {
        true => Ok(Channel::new(stream)),
        false => Err(io::Error::new(io::ErrorKind::PermissionDenied, "the other process is another user's")),
    }
}
