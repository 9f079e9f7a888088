//! Takes a node out of the load balancers' DNS names before it goes, and returns it afterwards.

use std::time::Duration;

use anyhow::{Context as _, Result};
use fiberlb_proto::v1::CordonMachineRequest;
use tokio::time::{Instant, sleep_until};
use tonic::{Code, Status};

use super::TargetNode;
use crate::connect::FiberLb;

/// Returns the time until which resolvers may have the node's address. A failure does not hold up the operator.
pub(super) async fn withdraw(target: &TargetNode<'_>) -> Instant {
    let cached_s = cordon(target, false).await.unwrap_or_else(|status| {
        let name = &target.node.name;
        let warning =
            format!("warning: the DNS names of sites may still lead to {name}: {}", status.message());
        target.access.reporter.remark(&warning);
        0
    });
    Instant::now() + Duration::from_secs(cached_s.into())
}

/// Waits until the time that [`withdraw`] has returned.
pub(super) async fn wait_for_caches(target: &TargetNode<'_>, until: Instant) {
    let waiting = || format!("waiting until DNS caches have forgotten {}", target.node.name);
    target.access.reporter.with_progress(sleep_until(until), waiting).await;
}

pub(super) async fn restore(target: &TargetNode<'_>) -> Result<()> {
    cordon(target, true).await.map(drop).context("could not return the node to the DNS names of sites")
}

/// Does nothing if the cloud or the node has no FiberLB, or if FiberLB is older.
async fn cordon(target: &TargetNode<'_>, is_cancelled: bool) -> Result<u32, Status> {
    let Ok(lb) = FiberLb::from_context(&target.access.context, target.access.timeout_s) else { return Ok(0) };
    let request = lb.request(CordonMachineRequest { name: target.node.name.clone(), is_cancelled });
    match lb.nodes().cordon_machine(request).await {
        Ok(response) => Ok(response.into_inner().cached_s),
        Err(status) if [Code::NotFound, Code::Unimplemented].contains(&status.code()) => Ok(0),
        Err(status) => Err(status),
    }
}
