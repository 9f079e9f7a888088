//! Asks this node's processes whether they use the present contents of their credential files.

use std::{
    fs,
    io::{self, ErrorKind},
    net::SocketAddr,
    path::Path,
    time::Duration,
};

use futures::future::join_all;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST: &[u8] = b"GET /credentials HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
const SUCCESS: [u8; 12] = *b"HTTP/1.1 200";

/// Returns the sorted names of the processes in `config_dir` that have not loaded their current files or do not
/// answer in time. A stopped process is not lagging, because it reads the files when it starts. One whose
/// configuration cannot be read is, and an unreadable directory is returned in place of its processes.
pub async fn lagging_processes(config_dir: &Path) -> Vec<String> {
    // `join.config_dir` is unset on a node that is configured by hand.
    if config_dir.as_os_str().is_empty() {
        return Vec::new();
    }
    let Ok(entries) = fs::read_dir(config_dir) else { return vec![config_dir.display().to_string()] };
    let probes = entries.flatten().map(|entry| async move {
        let name = entry.file_name().to_str()?.strip_suffix(".toml")?.to_owned();
        is_lagging(&entry.path()).await.then_some(name)
    });
    let mut names: Vec<_> = join_all(probes).await.into_iter().flatten().collect();
    names.sort();
    names
}

async fn is_lagging(config_file: &Path) -> bool {
    let text = fs::read_to_string(config_file).ok();
    let Some(config) = text.and_then(|text| text.parse::<toml::Table>().ok()) else { return true };
    // The file does not configure a process.
    let Some(server) = config.get("server") else { return false };
    let address = server.get("admin_listen").and_then(|address| address.as_str()?.parse().ok());
    let Some(address) = address else { return true };
    match timeout(RESPONSE_TIMEOUT, has_loaded(address)).await {
        Ok(Ok(has_loaded)) => !has_loaded,
        Ok(Err(error)) => error.kind() != ErrorKind::ConnectionRefused,
        Err(_elapsed) => true,
    }
}

async fn has_loaded(admin: SocketAddr) -> io::Result<bool> {
    let mut stream = TcpStream::connect(admin).await?;
    stream.write_all(REQUEST).await?;
    let mut status = [0; SUCCESS.len()];
    stream.read_exact(&mut status).await?;
    Ok(status == SUCCESS)
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    async fn answer(listener: TcpListener, status: u16) {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_exact(&mut [0; REQUEST.len()]).await.unwrap();
        stream.write_all(format!("HTTP/1.1 {status} \r\n\r\n").as_bytes()).await.unwrap();
    }

    #[tokio::test]
    async fn only_current_and_stopped_processes_are_not_lagging() {
        let dir = tempfile::tempdir().unwrap();
        let bind = |name: &str| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            let config = format!("[server]\nadmin_listen = \"{}\"\n", socket.local_addr().unwrap());
            fs::write(dir.path().join(format!("{name}.toml")), config).unwrap();
            socket
        };
        let _stopped = bind("stopped");
        let _hung = bind("hung").listen(1).unwrap();
        let servers = [("current", 200), ("behind", 503), ("older", 404)];
        let servers = servers.map(|(name, status)| answer(bind(name).listen(1).unwrap(), status));
        fs::write(dir.path().join("damaged.toml"), "[").unwrap();
        fs::write(dir.path().join("context.toml"), "").unwrap();

        let (lagging, _) = tokio::join!(lagging_processes(dir.path()), join_all(servers));

        assert_eq!(lagging, ["behind", "damaged", "hung", "older"]);
    }
}
