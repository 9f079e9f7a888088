//! The on-demand test of the overlay, in which all nodes send VXLAN packets to each other.

use std::time::Duration;

use futures::future::join_all;
use photon_cluster::{
    cloud::Problem,
    problems::{ProcessRow, error, skipped, warning},
};
use prismnet_proto::v1::{ProbeOverlayRequest, ProbeOverlayResponse, hosts_client::HostsClient};

use crate::connect::{Credentials, request};

/// How long PrismNET's probe takes.
const PROBE_TIME: Duration = Duration::from_secs(2);

pub(super) async fn probe(
    credentials: &Credentials,
    processes: &[ProcessRow],
    timeout: Duration,
) -> Vec<Problem> {
    let targets: Vec<_> =
        processes.iter().filter(|row| row.service() == "prismnet" && row.is_ready()).collect();
    if targets.len() < 2 {
        return Vec::new();
    }
    let probe = async |row: &&ProcessRow| {
        let channel = credentials.channel(&row.endpoint).map_err(|error| error.to_string())?;
        let request = request(ProbeOverlayRequest {}, timeout + PROBE_TIME);
        HostsClient::new(channel).probe_overlay(request).await.map_err(|status| status.message().to_owned())
    };
    let mut problems = Vec::new();
    let mut responses = Vec::new();
    for (row, response) in targets.iter().zip(join_all(targets.iter().map(probe)).await) {
        match response {
            Ok(response) => responses.push(response.into_inner()),
            Err(reason) => problems.push(skipped("the overlay", &row.name(), &reason)),
        }
    }
    responses.retain(|response| !response.node.is_empty());
    problems.extend(responses.iter().filter_map(|receiver| check(receiver, &responses)));
    problems
}

fn check(receiver: &ProbeOverlayResponse, senders: &[ProbeOverlayResponse]) -> Option<Problem> {
    if !receiver.is_listening {
        let fix = "run this again once a guest runs there";
        return Some(warning("skipped", &receiver.node, "the overlay: it has no tunnel yet", fix));
    }
    let silent: Vec<_> = senders
        .iter()
        .filter(|sender| sender.node != receiver.node && !receiver.heard.contains(&sender.node))
        .map(|sender| sender.node.as_str())
        .collect();
    let message = format!("it gets no VXLAN from {}", silent.join(", "));
    let fix = "let UDP port 4789 (node.vxlan_port) through; compare the addresses in: photon node list --service net; \
               with encryption: photon net encryption show";
    (!silent.is_empty()).then(|| error("overlay", &receiver.node, message, fix))
}
