//! Restores of a whole cloud from a repository, after the loss of its hosts and disks or in place.

use std::os::unix::fs::symlink;

use anyhow::Result;

use super::{Run, one_cloud::build_image, scripts::script};
use crate::s3::install_peer_stores;

pub(super) async fn objects_and_a_zone_return_on_an_empty_host(run: Run) -> Result<()> {
    script(run, "total_loss/empty_host.sh").await
}

pub(super) async fn shop_returns_from_minio_on_a_new_host(run: Run) -> Result<()> {
    build_image(&run)?;
    symlink(install_peer_stores()?, run.dir.join("stores"))?;
    script(run, "total_loss/shop.sh").await
}

pub(super) async fn three_lost_nodes_return_on_one_host(run: Run) -> Result<()> {
    script(run, "total_loss/nodes.sh").await
}

pub(super) async fn killed_restores_can_be_repeated(run: Run) -> Result<()> {
    script(run, "total_loss/kills.sh").await
}

pub(super) async fn revocations_survive_a_restore(run: Run) -> Result<()> {
    script(run, "total_loss/revocations.sh").await
}

pub(super) async fn restore_follows_the_declared_policies(run: Run) -> Result<()> {
    script(run, "total_loss/policies.sh").await
}
