//! The readiness probe.
//!
//! Asks a running process whether it is ready, for whoever can start a command but not reach its loopback port: the
//! health check of a container, an `exec` probe.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use crate::service::BoxError;

const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: u64 = 64 << 10;

/// Fails unless the process with this admin port says that it is ready.
///
/// # Errors
/// When it does not answer, or is not ready; with what it said.
pub(crate) fn ready(admin: SocketAddr) -> Result<(), BoxError> {
    let answer = answer(admin).map_err(|error| format!("nobody answers at {admin}: {error}"))?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    match head.starts_with("HTTP/1.1 200") {
        true => Ok(()),
        false => Err(format!("it is not ready: {}", body.trim()).into()),
    }
}

fn answer(admin: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&admin, ANSWER_WITHIN)?;
    stream.set_read_timeout(Some(ANSWER_WITHIN))?;
    stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer)?;
    Ok(answer)
}
