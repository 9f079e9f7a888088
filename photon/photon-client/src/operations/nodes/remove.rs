//! Removes a node: revokes its certificates, promotes a replacement voter and deregisters the node from each
//! service.
//!
//! Resources that remain on the node never block its removal, because a stolen node must be removed
//! immediately. The operation reports any cleanup that is left.

use std::time::Duration;

use anyhow::Result;
use photon_cluster::node_loss::Departure;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::{Code, Response, Status};

use super::{TargetNode, impacts, voters};
use crate::{
    connect::{FiberLb, PlasmaVmc, PrismNet},
    operations::Access,
    reporter::Reporter,
};

/// After this delay, every roster that can be refreshed has been, so the removed node can no longer register
/// with a service again.
const REVOCATION_DELAY: Duration = Duration::from_secs(3);
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);

/// Removes a node.
pub(super) async fn run(target: &TargetNode<'_>) -> Result<()> {
    let node = &target.node;
    let reporter = &target.access.reporter;
    let prober = impacts::prober(target)?;
    let mut successor = None;
    if node.voter {
        successor = voters::successor(target).await?;
        voters::remove_voter(target).await?;
    }
    let number = node.number.to_string();
    target.editor.remove_machine(&number, successor.map(|successor| successor.number)).await?;
    let revoked_at = Instant::now() + REVOCATION_DELAY;
    reporter.result(&format!("removed {}; its certificates are revoked", node.name))?;
    let check = timeout(CHECK_TIMEOUT, impacts::find(target, &prober, Departure::Removal));
    match Box::pin(check).await {
        Ok(Ok(found)) => impacts::warn(target, &found),
        _ => reporter.remark("the resources that depended on it could not be checked; see: photon doctor"),
    }
    let promotion = match successor {
        Some(successor) => voters::wait_until_promoted(successor, target).await,
        None => Ok(()),
    };
    sleep_until(revoked_at).await;
    deregister(target).await;
    if node.voter {
        let remaining_voters =
            target.others.iter().filter(|other| other.voter).count() + usize::from(successor.is_some());
        if remaining_voters < 3 {
            reporter.remark(
                "fewer than three nodes hold the data now; add one: photon node add HOST; without SSH: \
                 photon token create --join --voter",
            );
        }
        reporter.remark(
            "it had the operator's token; if you do not trust it, see \"A stolen voter\" in secrets.md",
        );
    }
    promotion
}

/// Deregisters the node from each service in the context, so that none of them waits for it.
async fn deregister(target: &TargetNode<'_>) {
    let TargetNode { node, access, .. } = target;
    let Access { context, timeout_s, reporter } = access;
    let name = || node.name.clone();
    if let Ok(lb) = FiberLb::from_context(context, *timeout_s) {
        let request = lb.request(fiberlb_proto::v1::RemoveMachineRequest { name: name() });
        warn_on_failure(reporter, "lb", &node.name, lb.nodes().remove_machine(request).await);
    }
    if let Ok(net) = PrismNet::from_context(context, *timeout_s) {
        let request = || net.request(prismnet_proto::v1::RemoveMachineRequest { name: name() });
        let mut response = net.nodes().remove_machine(request()).await;
        if response.is_ok() {
            // A node that still counts as alive keeps its tunnel address until its report is gone.
            response = net.nodes().remove_machine(request()).await;
        }
        warn_on_failure(reporter, "net", &node.name, response);
    }
    if let Ok(vm) = PlasmaVmc::from_context(context, *timeout_s) {
        let request = vm.request(plasmavmc_proto::v1::RemoveMachineRequest { machine: name() });
        let response = vm.nodes().remove_machine(request).await;
        if response.as_ref().is_err_and(|status| status.code() == Code::FailedPrecondition) {
            reporter.remark(&format!(
                "if {} joins again with its name and data directory, its instances and volumes return. To give them up:",
                node.name
            ));
        }
        warn_on_failure(reporter, "vm", &node.name, response);
    }
    if target.has_storage()
        && let Err(error) = async { target.storage().await?.mark_gone().await }.await
    {
        reporter.remark(&format!(
            "LightningSTOR may not be rebuilding its data yet; see photon storage status: {error:#}"
        ));
    }
}

fn warn_on_failure<T>(reporter: &Reporter, service: &str, node: &str, response: Result<Response<T>, Status>) {
    if let Some(status) = response.err().filter(|status| status.code() != Code::NotFound) {
        reporter.remark(&format!(
            "{}; afterwards, run: photon node remove {node} --service {service}",
            status.message()
        ));
    }
}
