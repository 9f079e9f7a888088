//! Records for tests.

use metadata_store::Version;
use uuid::Uuid;

use crate::{
    desired_state::DesiredState,
    metadata::records::{BalancerRecord, ListenerProtocol, ListenerRecord},
    plan::examples,
};

/// A load balancer at this address with a listener of HTTP, and one of metrics at port 8088, whose id is returned.
pub(super) fn wanted(address: Option<&str>) -> (DesiredState, Uuid) {
    let [balancer, metrics, web] = [0; 3].map(|_| Uuid::now_v7());
    let mut wanted = DesiredState { version: Version(7), ..DesiredState::default() };
    let address = address.map(|address| address.parse().unwrap());
    wanted.balancers.insert(balancer, BalancerRecord { address, ..examples::balancer() });
    let protocol = ListenerProtocol::Prometheus;
    let listener = ListenerRecord { protocol, ..examples::listener(balancer, 8088, None) };
    wanted.listeners.insert(metrics, listener);
    wanted.listeners.insert(web, examples::listener(balancer, 80, None));
    (wanted, metrics)
}
