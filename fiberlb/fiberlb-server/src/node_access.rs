//! Reports this node's bound ports to PrismNET, which opens them to guests and to their project's webhooks.
//! Also reports the subnets that members use, so that PrismNET keeps them. The response has the node's forwarded
//! ports.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use metadata_store::Version;
use photon_runtime::Context;
use prismnet_proto::v1::{BoundListener, ReportBalancersRequest, node_access_client::NodeAccessClient};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tonic::Code;

use crate::{
    cloud::Cloud,
    forwards::{TCP, UDP},
    plan::Plan,
    reports::{NodeStatus, Reports},
};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often an unchanged report is resent, to repair PrismNET's record after a restore, and to learn of a
/// guest that has brought its forwarded ports to this node.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) fn start(
    node: &str,
    plans: watch::Receiver<Arc<Plan>>,
    reports: &Reports,
    cloud: &Cloud,
    context: &Context,
) {
    let Some(mut client) = cloud.networks.clone().map(NodeAccessClient::new) else { return };
    let node = node.to_owned();
    let mut status = reports.subscribe();
    let reports = reports.clone();
    let publish = async move {
        let mut published = None;
        let mut published_at = Instant::now();
        loop {
            let delay = match published {
                Some(_) => RESYNC_INTERVAL.saturating_sub(published_at.elapsed()),
                None => RETRY_INTERVAL,
            };
            _ = timeout(delay, status.changed()).await;
            let plan = Arc::clone(&plans.borrow());
            if status.borrow().version() == Version::ABSENT {
                published = None;
                continue;
            }
            let (report, ports) = {
                let current = status.borrow();
                (report(&node, &plan, &current), current.bound_ports().collect())
            };
            if published.as_ref() == Some(&report) && published_at.elapsed() < RESYNC_INTERVAL {
                continue;
            }
            let request = ReportBalancersRequest { version: plan.version.0, ..report.clone() };
            match client.report_balancers(request).await {
                Err(error) if error.code() != Code::Unimplemented => {
                    tracing::debug!(error = error.message(), "could not report the listeners to PrismNET");
                    reports.set_forwards_unavailable();
                    published = None;
                    sleep(RETRY_INTERVAL).await;
                }
                result => {
                    let forwards = result.map(|response| response.into_inner().forwards).unwrap_or_default();
                    let latest = Arc::clone(&plans.borrow());
                    reports.set_forwards(&latest, forwards, ports);
                    published = Some(report);
                    published_at = Instant::now();
                }
            }
        }
    };
    let draining = context.shutdown.draining();
    context.tasks.spawn("node access", async move {
        draining.run_until_cancelled(publish).await;
    });
}

fn report(node: &str, plan: &Plan, status: &NodeStatus) -> ReportBalancersRequest {
    let listener = |address: &SocketAddr, protocol| BoundListener {
        address: if address.ip().is_unspecified() { String::new() } else { address.ip().to_string() },
        protocol,
        port: address.port().into(),
        project_id: String::new(),
    };
    let tcp = status.bound_tcp.iter().map(|address| {
        let project_id = sole_project(plan.projects_at(*address)).unwrap_or_default().to_owned();
        BoundListener { project_id, ..listener(address, TCP) }
    });
    let udp = status.bound_udp.iter().map(|address| listener(address, UDP));
    ReportBalancersRequest {
        node: node.to_owned(),
        version: 0,
        addresses: status.node_addresses.iter().map(ToString::to_string).collect(),
        listeners: tcp.chain(udp).collect(),
        subnet_ids: plan.index.subnets.keys().map(ToString::to_string).collect(),
    }
}

/// Returns the project of a port's listeners, unless projects share the port by host name.
fn sole_project<'a>(mut projects: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let first = projects.next()?;
    projects.all(|project| project == first).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_port_has_no_sole_project() {
        assert_eq!(sole_project(["shop", "shop"].into_iter()), Some("shop"));
        assert_eq!(sole_project(["shop", "bank"].into_iter()), None);
        assert_eq!(sole_project(std::iter::empty()), None);
    }
}
