//! Types the commands of `docs/guides/fiberlb.md`, whose machines are in a network of their own here.

use std::{path::PathBuf, process::Command};

use anyhow::Result;

use super::{
    super::{Run, guide::type_all},
    Member,
};
use crate::{
    cloud::{Backend, Cloud, Layout},
    isolated::Isolated,
    process::output,
};

const PAGE: &str = "docs/guides/fiberlb.md";
const GUIDE: &str = include_str!("../../../../../docs/guides/fiberlb.md");
/// Where the page has its servers, by their names here.
const SERVERS: [(&str, &str); 3] =
    [("one", "10.0.0.5:8080"), ("two", "10.0.0.6:8080"), ("three", "10.0.0.7:8080")];

/// From the first load balancer to its end.
pub(in crate::scenarios) async fn guide_to_load_balancers_works_as_it_is_typed(run: Run) -> Result<()> {
    Isolated::start(move || type_apart(run.folder)).outcome().await
}

async fn type_apart(folder: PathBuf) -> Result<()> {
    for address in ["10.0.0.1", "10.0.0.5", "10.0.0.6", "10.0.0.7"] {
        output(Command::new("ip").args(["address", "add", address, "dev", "lo"]))?;
    }
    let mut servers = Vec::new();
    for (name, address) in SERVERS {
        servers.push(Member::start(&folder, name, address.to_owned()).await?);
    }
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&folder, layout).await?;
    let contexts = format!("PHOTON_CONFIG={}", cloud.contexts().display());
    type_all(PAGE, GUIDE, &folder, &[&contexts]).await
}
