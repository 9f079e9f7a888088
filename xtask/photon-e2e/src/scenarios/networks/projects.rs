//! The ownership of networks by projects.

use std::{fs::File, io::Write as _, process::Command};

use anyhow::{Context as _, Result, ensure};
use prismnet_proto::v1::{
    CreateNetworkRequest, DeleteNetworkRequest, NetworkSpec, SubnetSpec, networks_client::NetworksClient,
};

use super::Run;
use crate::{
    cloud::{Cloud, Layout, binary},
    process::output,
};

const NAME: &str = "office";

/// A project's network is visible to every PrismNET process, and blocks the project's deletion.
pub(in crate::scenarios) async fn networks_belong_to_their_project(run: Run) -> Result<()> {
    let cloud = Cloud::start(&run.dir, Layout { dns: false, nets: 2, ..Layout::default() }).await?;
    cloud.photon(&["project", "create", "shop"])?;
    let spec = NetworkSpec { name: Some(NAME.to_owned()), ..NetworkSpec::default() };
    let subnet = SubnetSpec { cidr: "10.0.0.0/24".to_owned(), ..SubnetSpec::default() };
    let create = CreateNetworkRequest { project: "shop".to_owned(), spec: Some(spec), subnets: vec![subnet] };
    let (channel, token) = cloud.net_api(0)?;
    let network = NetworksClient::with_interceptor(channel, token).create_network(create).await?.into_inner();
    ensure!(network.subnet_ids.len() == 1, "{network:?}");
    let login = format!("{}/v3", cloud.neutron_endpoint());
    let login = output(Command::new("curl").args(["--silent", "--show-error", "--fail", &login]))?;
    ensure!(login.contains("version"), "Neutron's clients cannot log in: {login}");

    let delete = ["project", "delete", "shop", "--yes"];
    let error = cloud.photon(&delete).err().context("a project with a network was deleted")?;
    ensure!(format!("{error:#}").contains("1 network"), "{error:#}");
    let (channel, token) = cloud.net_api(1)?;
    let request =
        DeleteNetworkRequest { project: "shop".to_owned(), network: NAME.to_owned(), ..Default::default() };
    NetworksClient::with_interceptor(channel, token).delete_network(request).await?;
    cloud.photon(&delete)?;

    // The configuration check rejects a physical interface that does not exist.
    let config = cloud.net_config(1);
    let check = || {
        let mut command = Command::new(binary("prismnet")?);
        output(command.args(["serve", "--check-config", "--config"]).arg(&config))
    };
    check()?;
    File::options()
        .append(true)
        .open(&config)?
        .write_all(b"\n[node.physical]\noffice = \"no-such-one\"\n")?;
    let error = check().err().context("a missing interface was accepted")?;
    ensure!(format!("{error:#}").contains("node.physical.office"), "{error:#}");
    Ok(())
}
