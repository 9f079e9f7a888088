//! Endpoint failover. The candidates are a context's endpoints, plus the same port on each node in the roster
//! file next to its CA certificate.

use std::{
    net::{IpAddr, SocketAddr, TcpStream},
    sync::mpsc,
    thread,
    time::Duration,
};

use anyhow::Result;
use http::Uri;
use photon_runtime::roster::{Roster, RosterNode};

use super::{AuthChannel, Credentials};
use crate::context::Context;

/// The delay before the next candidate is tried (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the locally cached node list. It is empty unless this host is a node or has run `photon login`.
pub(crate) fn roster(context: &Context) -> Vec<RosterNode> {
    Roster::read(&context.ca.with_file_name(photon_join::ROSTER)).unwrap_or_default().machines
}

pub(crate) fn url(address: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(address, port))
}

/// Splits a comma-separated list of URLs.
pub(crate) fn split(endpoints: &str) -> impl Iterator<Item = String> {
    endpoints.split(',').map(|endpoint| endpoint.trim().to_owned())
}

/// Appends a URL for each node to `endpoints`, using the port of the first endpoint.
pub(crate) fn with_node_endpoints(
    mut endpoints: Vec<String>,
    nodes: impl IntoIterator<Item = RosterNode>,
) -> Vec<String> {
    let port = endpoints.first().and_then(|first| first.parse::<Uri>().ok()?.port_u16());
    for node_url in nodes.into_iter().filter_map(|node| Some(url(node.address, port?))) {
        if !endpoints.contains(&node_url) {
            endpoints.push(node_url);
        }
    }
    endpoints
}

/// Returns a channel to any reachable process of a service.
pub(super) fn open_channel(context: &Context, endpoints: &str) -> Result<AuthChannel> {
    let credentials = Credentials::read(context)?;
    let candidates = with_node_endpoints(split(endpoints).collect(), roster(context));
    credentials.channel(&choose(&candidates))
}

/// Returns the first candidate that accepts a TCP connection. If none does, returns the first one, so that
/// the RPC reports the error.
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
        if let Ok(Some(reachable)) = outcomes.recv_timeout(ATTEMPT_DELAY) {
            return reachable;
        }
    }
    drop(sender);
    let late_success = std::iter::from_fn(|| outcomes.recv_timeout(CONNECT_TIMEOUT).ok()).flatten().next();
    late_success.or_else(|| candidates.first().cloned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn choose_skips_unreachable_candidates() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let candidates: Vec<_> =
            split(&format!("https://127.0.0.2:{port}, no url, https://127.0.0.1:{port}")).collect();
        assert_eq!(choose(&candidates), candidates[2]);
        assert_eq!(choose(&candidates[..2]), candidates[0]);
    }
}
