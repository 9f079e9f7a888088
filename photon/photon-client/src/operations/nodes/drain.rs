//! Empties a node by draining it in each service.

use anyhow::{Context as _, Result};
use photon_cluster::node_loss::{Departure, is_lost};

use super::{TargetNode, impacts, maintenance, names};

/// Drains a node, or cancels the drain. Disks are marked first, so that nothing changes if their data fits
/// nowhere else.
pub(super) async fn run(target: &TargetNode<'_>, cancel: bool) -> Result<()> {
    let name = &target.node.name;
    let reporter = &target.access.reporter;
    let storage = target.storage().await?;
    if cancel {
        storage.cancel_drain().await.with_context(|| format!("could not cancel the drain of {name}"))?;
        maintenance::end(target).await?;
        return Ok(reporter.result(&format!("{name} is back in service"))?);
    }
    storage.begin_drain().await.with_context(|| {
        format!("{name} is not drained; to switch it off for a while: photon node maintenance {name}")
    })?;
    let cached_until = names::withdraw(target).await;
    maintenance::move_instances(target, Some(Departure::Removal)).await?;
    let not_empty =
        || format!("{name} is not empty; to return it to service: photon node drain {name} --cancel");
    storage.finish_drain().await.with_context(not_empty)?;
    impacts::verify(target, Departure::Removal, is_lost).await.with_context(not_empty)?;
    names::wait_for_caches(target, cached_until).await;
    Ok(reporter.result(&format!("{name} is empty; to remove it: photon node remove {name}"))?)
}
