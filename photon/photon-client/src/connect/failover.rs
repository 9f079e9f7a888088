//! Endpoint failover. The candidates are a context's endpoints, plus the same port on each node in the roster
//! file next to its CA certificate.

use std::{
    net::{IpAddr, SocketAddr},
    thread,
};

use anyhow::Result;
use http::Uri;
use photon_runtime::roster::{Roster, RosterNode};

use super::{
    AuthChannel, Credentials,
    readiness::{is_process_ready, reaches_quorum, select},
};
use crate::context::Context;

/// An empty file next to a login's CA certificate; see [`is_forwarded`].
pub const FORWARDED_FILE: &str = "forwarded";

/// Returns the locally cached node list. It is empty unless this host is a node or has run `photon login`.
pub fn roster(context: &Context) -> Vec<RosterNode> {
    Roster::read(&context.ca.with_file_name(photon_cluster::ROSTER)).unwrap_or_default().machines
}

/// Returns the HTTPS URL of a port.
pub fn url(address: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(address, port))
}

/// Splits a comma-separated list of URLs.
pub fn split(endpoints: &str) -> impl Iterator<Item = String> {
    endpoints.split(',').map(|endpoint| endpoint.trim().to_owned())
}

/// Appends a URL for each node to `endpoints`, using the port of the first endpoint.
pub fn with_node_endpoints(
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

/// Returns the host of a URL. An IPv6 address keeps its brackets.
pub fn host_of(endpoint: &str) -> Option<String> {
    endpoint.parse::<Uri>().ok()?.host().map(str::to_owned)
}

/// Returns the `photon-join` URL on the host of `endpoint`.
pub(super) fn join_endpoint_at(endpoint: &str) -> Option<String> {
    Some(format!("https://{}:{}", host_of(endpoint)?, photon_cluster::API_PORT))
}

/// Returns the `photon-join` URLs on the hosts of the context's first service.
pub fn join_endpoints(context: &Context) -> Vec<String> {
    let services = [
        &context.plasmavmc_endpoint,
        &context.prismnet_endpoint,
        &context.fiberlb_endpoint,
        &context.lightningstor_endpoint,
        &context.flashdns_endpoint,
    ];
    let endpoints = services.into_iter().flatten().take(1).flat_map(|endpoints| split(endpoints));
    endpoints.filter_map(|endpoint| join_endpoint_at(&endpoint)).collect()
}

/// Whether the context is a login through NAT or a port forward, so that the nodes' own addresses may be
/// unreachable.
pub fn is_forwarded(context: &Context) -> bool {
    context.ca.with_file_name(FORWARDED_FILE).exists()
}

/// Returns a channel to a ready process of a service.
pub fn open_channel(context: &Context, endpoints: &str) -> Result<AuthChannel> {
    Credentials::read(context)?.channel(&choose_process(context, endpoints))
}

pub(super) fn choose_process(context: &Context, endpoints: &str) -> String {
    choose(context, &with_node_endpoints(split(endpoints).collect(), roster(context)))
}

/// Returns a ready candidate, or else a reachable one. If there is none, returns the first, so that the RPC
/// reports the error.
pub fn choose(context: &Context, candidates: &[String]) -> String {
    let mut index = None;
    if candidates.len() > 1 {
        // The caller may be blocking its own runtime.
        index = thread::scope(|scope| scope.spawn(|| probe(context, candidates)).join().ok().flatten());
    }
    candidates.get(index.unwrap_or_default()).cloned().unwrap_or_default()
}

fn probe(context: &Context, candidates: &[String]) -> Option<usize> {
    let credentials = Credentials::read(context).ok()?;
    // A manually configured cloud has no roster and no `photon-join`.
    let has_nodes = !roster(context).is_empty();
    let is_ready = async |endpoint: &str| {
        is_process_ready(&credentials, endpoint).await
            && (!has_nodes || reaches_quorum(&credentials, endpoint).await)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let index = runtime.block_on(select(candidates, is_ready));
    // Do not wait for pending name lookups.
    runtime.shutdown_background();
    index
}
