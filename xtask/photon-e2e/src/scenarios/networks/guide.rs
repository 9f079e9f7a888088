//! Types the commands of `docs/guides/prismnet.md`, on a machine that has its network and its mounts to itself.

use std::path::PathBuf;

use anyhow::Result;

use super::{
    super::guide::type_all,
    Run,
    testbed::{keep_namespaces, keep_programs, until_known},
};
use crate::{
    cloud::{Backend, Cloud, Layout},
    isolated::Isolated,
};

const PAGE: &str = "docs/guides/prismnet.md";
const GUIDE: &str = include_str!("../../../../../docs/guides/prismnet.md");

/// From the first network to its end.
pub(in crate::scenarios) async fn guide_to_networks_works_as_it_is_typed(run: Run) -> Result<()> {
    Isolated::start(move || type_apart(run.folder)).outcome().await
}

async fn type_apart(folder: PathBuf) -> Result<()> {
    keep_programs()?;
    keep_namespaces()?;
    let layout =
        Layout { backend: Backend::Embedded, dns: false, nets: 1, net_machines: true, ..Layout::default() };
    let cloud = Cloud::start(&folder, layout).await?;
    until_known(&cloud, 1).await?;
    let contexts = format!("PHOTON_CONFIG={}", cloud.contexts().display());
    type_all(PAGE, GUIDE, &folder, &[&contexts]).await
}
