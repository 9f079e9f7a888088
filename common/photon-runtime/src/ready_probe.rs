//! A readiness probe that runs as a command.
//!
//! It is meant for container health checks and `exec` probes, which can run a command but cannot reach the
//! process's loopback port.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use crate::errors::BoxError;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// Fails unless the process at this admin address reports that it is ready. The error includes its report.
pub(crate) fn check_ready(admin: SocketAddr) -> Result<(), BoxError> {
    let response = get_readyz(admin).map_err(|error| format!("no response from {admin}: {error}"))?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    match head.starts_with("HTTP/1.1 200") {
        true => Ok(()),
        false => Err(format!("the process is not ready: {}", body.trim()).into()),
    }
}

fn get_readyz(admin: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&admin, RESPONSE_TIMEOUT)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut response)?;
    Ok(response)
}
