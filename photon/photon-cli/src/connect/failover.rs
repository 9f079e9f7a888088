//! Chooses a node that answers. Candidates are a context's endpoints, and the same port on each node of the roster beside its CA.

use std::{
    net::{IpAddr, SocketAddr, TcpStream},
    sync::mpsc,
    thread,
    time::Duration,
};

use anyhow::Result;
use http::Uri;
use photon_runtime::roster::{Listed, Roster};

use super::{Caller, Credentials};
use crate::context::Context;

/// How long a candidate is ahead of the next one (RFC 8305 §5).
const HEAD_START: Duration = Duration::from_millis(250);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The nodes that this computer knows of; none, unless it is a node or has logged in.
pub(crate) fn roster(context: &Context) -> Vec<Listed> {
    Roster::read(&context.ca.with_file_name(photon_join::ROSTER)).unwrap_or_default().machines
}

pub(crate) fn url(address: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(address, port))
}

/// The URLs in a list with commas.
pub(crate) fn split(endpoints: &str) -> impl Iterator<Item = String> {
    endpoints.split(',').map(|endpoint| endpoint.trim().to_owned())
}

/// `endpoints`, and then the first one's port at these nodes.
pub(crate) fn extended(mut endpoints: Vec<String>, nodes: impl IntoIterator<Item = Listed>) -> Vec<String> {
    let port = endpoints.first().and_then(|first| first.parse::<Uri>().ok()?.port_u16());
    for other in nodes.into_iter().filter_map(|node| Some(url(node.address, port?))) {
        if !endpoints.contains(&other) {
            endpoints.push(other);
        }
    }
    endpoints
}

/// A connection to any process of a service.
pub(super) fn caller(context: &Context, endpoints: &str) -> Result<Caller> {
    Credentials::read(context)?.caller(&choose(&extended(split(endpoints).collect(), roster(context))))
}

/// The first candidate that accepts a connection, or else the first one, whose call then says what is wrong.
pub(crate) fn choose(candidates: &[String]) -> String {
    let (sender, outcomes) = mpsc::sync_channel(candidates.len());
    for candidate in candidates.iter().filter(|_| candidates.len() > 1).cloned() {
        let sender = sender.clone();
        thread::spawn(move || {
            let stream = candidate
                .parse::<Uri>()
                .ok()
                .and_then(|url| TcpStream::connect(url.authority()?.as_str()).ok());
            sender.send(stream.map(|_| candidate))
        });
        if let Ok(Some(found)) = outcomes.recv_timeout(HEAD_START) {
            return found;
        }
    }
    drop(sender);
    let late = std::iter::from_fn(|| outcomes.recv_timeout(CONNECT_TIMEOUT).ok()).flatten().next();
    late.or_else(|| candidates.first().cloned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn candidate_that_does_not_listen_is_passed_over() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let candidates: Vec<_> =
            split(&format!("https://127.0.0.2:{port}, no url, https://127.0.0.1:{port}")).collect();
        assert_eq!(choose(&candidates), candidates[2]);
        assert_eq!(choose(&candidates[..2]), candidates[0]);
    }
}
