//! Readiness probes: `GET /readyz` on a process's loopback admin port.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    time::Duration,
};

use photon_cluster::problems::RefusedStore;
use photon_runtime::health::Warning;

const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

const RESPONSE_BYTES_MAX: u64 = 16 << 10;

/// Returns true if `/readyz` responds with 200.
pub(crate) fn is_ready(port: u16) -> bool {
    get_readyz(port).is_ok_and(|response| response.starts_with("HTTP/1.1 200"))
}

/// Whether a process listens on the port. An overloaded process counts, even if it does not respond.
pub(crate) fn is_listening(port: u16) -> bool {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    match TcpStream::connect_timeout(&address, PROBE_TIMEOUT) {
        Ok(_) => true,
        // On loopback, a connection times out only if the listener's backlog is full.
        Err(error) => error.kind() == ErrorKind::TimedOut,
    }
}

/// Returns the reason why the process is not ready.
pub(crate) fn reason(port: u16) -> String {
    match get_readyz(port) {
        Ok(response) => {
            let body = response.split("\r\n\r\n").nth(1).unwrap_or(&response).trim();
            unmet_conditions(body).unwrap_or_else(|| body.to_owned())
        }
        Err(error) => format!("it does not answer ({error})"),
    }
}

/// Returns the process's explanation, if it refuses its database.
pub(crate) fn database_refusal(port: u16) -> Option<RefusedStore> {
    let reason = condition_reason(port, "database")?;
    let warning = Warning::parse(&reason)?;
    Some(RefusedStore::new(warning.problem, warning.fix))
}

/// Returns the note or the warning of one of the process's conditions.
pub(crate) fn condition_reason(port: u16, condition: &str) -> Option<String> {
    let response = get_readyz(port).ok()?;
    let report: serde_json::Value = serde_json::from_str(response.split("\r\n\r\n").nth(1)?).ok()?;
    Some(report["conditions"][condition]["reason"].as_str()?.to_owned())
}

fn unmet_conditions(report: &str) -> Option<String> {
    let report: serde_json::Value = serde_json::from_str(report).ok()?;
    let unmet = report["conditions"].as_object()?.iter().filter(|(_, condition)| condition["ok"] != true);
    let reasons = unmet
        .map(|(name, condition)| format!("{name}: {}", condition["reason"].as_str().unwrap_or("not met")));
    Some(reasons.collect::<Vec<_>>().join("; "))
}

fn get_readyz(port: u16) -> std::io::Result<String> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut stream = TcpStream::connect_timeout(&address, PROBE_TIMEOUT)?;
    stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
    stream.set_write_timeout(Some(PROBE_TIMEOUT))?;
    stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut response)?;
    Ok(response)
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
