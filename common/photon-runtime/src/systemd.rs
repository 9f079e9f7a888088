//! Tells systemd which process is a unit's main one, where systemd listens (sd_notify(3), `NotifyAccess=`).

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

/// Tells something new, such as `MAINPID=7`.
pub(crate) fn notify(state: &str) {
    let Some(place) = env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&place, state) {
        tracing::warn!(state, %error, "could not notify systemd of the new main process");
    }
}

fn send(place: &OsStr, state: &str) -> io::Result<()> {
    let address = match place.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(place),
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address?).map(drop)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn state_arrives_at_either_kind_of_address() {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("notify");
        let name = format!("photon-test-{}", std::process::id());
        let abstract_address = SocketAddr::from_abstract_name(&name).unwrap();
        for (place, address) in [
            (path.clone().into_os_string(), SocketAddr::from_pathname(&path).unwrap()),
            (format!("@{name}").into(), abstract_address),
        ] {
            let systemd = UnixDatagram::bind_addr(&address).unwrap();
            send(&place, "MAINPID=7").unwrap();
            let mut state = [0; 16];
            let bytes = systemd.recv(&mut state).unwrap();
            assert_eq!(&state[..bytes], b"MAINPID=7");
        }
    }
}
