//! Notifies systemd of a unit's new main process, if notifications are enabled (sd_notify(3),
//! `NotifyAccess=`).

use std::{
    env,
    ffi::OsStr,
    io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::{
            ffi::OsStrExt as _,
            net::{SocketAddr, UnixDatagram},
        },
    },
};

/// Sends a state change such as `MAINPID=7`. Does nothing without `NOTIFY_SOCKET`.
pub(crate) fn notify(state: &str) {
    let Some(socket_name) = env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&socket_name, state) {
        tracing::warn!(state, %error, "could not notify systemd of the new main process");
    }
}

fn send(socket_name: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket_name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(socket_name),
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address?).map(drop)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn notifies_path_and_abstract_sockets() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("notify");
        let name = format!("photon-test-{}", std::process::id());
        let abstract_address = SocketAddr::from_abstract_name(&name).unwrap();
        for (socket_name, address) in [
            (path.clone().into_os_string(), SocketAddr::from_pathname(&path).unwrap()),
            (format!("@{name}").into(), abstract_address),
        ] {
            let systemd = UnixDatagram::bind_addr(&address).unwrap();
            send(&socket_name, "MAINPID=7").unwrap();
            let mut state = [0; 16];
            let len = systemd.recv(&mut state).unwrap();
            assert_eq!(&state[..len], b"MAINPID=7");
        }
    }
}
