//! Records for tests.

use metadata_store::Version;
use uuid::Uuid;

use crate::{
    desired_state::DesiredState,
    metadata::records::{BalancerRecord, ListenerProtocol, ListenerRecord},
    plan::examples,
};

/// A load balancer with an HTTP listener and a metrics listener on port 8088. Also returns the metrics
/// listener's ID.
pub(super) fn example_state(address: Option<&str>) -> (DesiredState, Uuid) {
    let balancer = Uuid::now_v7();
    let metrics = Uuid::now_v7();
    let web = Uuid::now_v7();
    let mut desired = DesiredState { version: Version(7), ..DesiredState::default() };
    let address = address.map(|address| address.parse().unwrap());
    desired.balancers.insert(balancer, BalancerRecord { address, ..examples::balancer() });
    let protocol = ListenerProtocol::Prometheus;
    let listener = ListenerRecord { protocol, ..examples::listener(balancer, 8088, None) };
    desired.listeners.insert(metrics, listener);
    desired.listeners.insert(web, examples::listener(balancer, 80, None));
    (desired, metrics)
}
