//! Types the commands of `docs/guides/plasmavmc.md`, on a machine that has its network and its mounts to itself.

use std::{fs, path::PathBuf};

use anyhow::Result;

use super::{super::guide::type_all, Run, guest::Files, single_node::SingleNode};
use crate::{cloud::Layout, isolated::Isolated, scenarios::networks::testbed::keep_namespaces};

const PAGE: &str = "docs/guides/plasmavmc.md";
const GUIDE: &str = include_str!("../../../../../docs/guides/plasmavmc.md");
/// What somebody has fetched who begins with the page. Here, it is smaller.
const IMAGE: &str = "debian-13-genericcloud-amd64.qcow2";

/// Nobody has the other half of it.
const KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIHnaK7Kzp5SSYipwDKM77BUalf9hAqmweBXiAuNws6Li ada@example\n";

/// From the first image to its end.
pub(in crate::scenarios) async fn guide_to_instances_works_as_it_is_typed(run: Run) -> Result<()> {
    let disk = Files::make(run.folder.join("guest"))?.disk()?;
    fs::rename(disk, run.folder.join(IMAGE))?;
    let keys = run.folder.join(".ssh");
    fs::create_dir(&keys)?;
    fs::write(keys.join("id_ed25519.pub"), KEY)?;
    Isolated::start(move || type_apart(run.folder)).outcome().await
}

async fn type_apart(folder: PathBuf) -> Result<()> {
    keep_namespaces()?;
    let alone = SingleNode::start(&folder, Layout::default()).await?;
    let contexts = format!("PHOTON_CONFIG={}", alone.cloud.contexts().display());
    type_all(PAGE, GUIDE, &folder, &[&contexts]).await
}
