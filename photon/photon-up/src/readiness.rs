//! Asks a process whether it is ready, as an orchestrator would: `GET /readyz` on its loopback port.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    time::Duration,
};

/// How long one question may take.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// Bytes of an answer that are read.
const ANSWER_BYTES_MAX: u64 = 16 << 10;

/// Whether the process answers that it is ready.
pub(crate) fn is_ready(port: u16) -> bool {
    ask(port).is_ok_and(|answer| answer.starts_with("HTTP/1.1 200"))
}

/// Whether a process listens on the port. An overloaded process counts, even if it does not respond.
pub(crate) fn is_listening(port: u16) -> bool {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    match TcpStream::connect_timeout(&address, ANSWER_WITHIN) {
        Ok(_) => true,
        // On loopback, a connection times out only if the listener's backlog is full.
        Err(error) => error.kind() == ErrorKind::TimedOut,
    }
}

/// What it says of why it is not.
pub(crate) fn reason(port: u16) -> String {
    match ask(port) {
        Ok(answer) => {
            let body = answer.split("\r\n\r\n").nth(1).unwrap_or(&answer).trim();
            unmet_conditions(body).unwrap_or_else(|| body.to_owned())
        }
        Err(error) => format!("it does not answer ({error})"),
    }
}

fn unmet_conditions(report: &str) -> Option<String> {
    let report: serde_json::Value = serde_json::from_str(report).ok()?;
    let unmet = report["conditions"].as_object()?.iter().filter(|(_, condition)| condition["ok"] != true);
    let words = unmet
        .map(|(name, condition)| format!("{name}: {}", condition["reason"].as_str().unwrap_or("not met")));
    Some(words.collect::<Vec<_>>().join("; "))
}

fn ask(port: u16) -> std::io::Result<String> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut stream = TcpStream::connect_timeout(&address, ANSWER_WITHIN)?;
    stream.set_read_timeout(Some(ANSWER_WITHIN))?;
    stream.set_write_timeout(Some(ANSWER_WITHIN))?;
    stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer)?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn unresponsive_process_counts_as_listening() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(is_listening(port));
        assert!(!is_ready(port));
    }

    #[test]
    fn refused_connection_means_not_listening() {
        assert!(!is_listening(0));
    }
}
