//! Manages networks with the unmodified OpenStack CLI.

mod tempest;

use anyhow::{Context as _, Result, ensure};

pub(in crate::scenarios) use self::tempest::neutron_tempest_tests_pass;
use crate::{
    cloud::{Backend, Cloud, Layout},
    scenarios::{Run, openstack::Client},
};

const CLIENTS: [&str; 1] = ["python-openstackclient==10.5.0"];
const EXTERNAL_NETWORK: [&str; 2] = [
    "network create --external public",
    "subnet create --network public --subnet-range 198.51.100.0/24 --no-dhcp public-subnet",
];
/// Creates a private network with a router, a security group, and a port with a floating IP.
const PRIVATE_NETWORK: [&str; 9] = [
    "network create --description office --tag office private",
    "subnet create --network private --subnet-range 192.168.10.0/24 --dns-nameserver 192.0.2.53 \
     private-subnet",
    "router create router1",
    "router set --external-gateway public router1",
    "router add subnet router1 private-subnet",
    "security group create web",
    "security group rule create --protocol tcp --dst-port 80:443 web",
    "port create --network private --fixed-ip subnet=private-subnet,ip-address=192.168.10.50 \
     --security-group web web1",
    "floating ip create --port web1 public",
];
/// Deletions that must fail, because the resource is in use.
const IN_USE: [&str; 3] = ["network delete private", "security group delete web", "router delete router1"];
const TEARDOWN: [&str; 6] = [
    "port delete web1",
    "router remove subnet router1 private-subnet",
    "router delete router1",
    "security group delete web",
    "network delete private",
    "network delete public",
];

/// Creates, inspects and deletes a network with a router, a port and a floating IP.
pub(in crate::scenarios) async fn openstack_cli_manages_networks(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, nets: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let client = Client::new(&cloud, cloud.neutron_endpoint(), &CLIENTS, &run.dir)?;
    for command in EXTERNAL_NETWORK.into_iter().chain(PRIVATE_NETWORK) {
        client.run(command)?;
    }

    let subnet = client.run_json("subnet show private-subnet")?;
    ensure!(subnet["gateway_ip"] == "192.168.10.1" && subnet["enable_dhcp"] == true, "{subnet}");
    let network = client.run_json("network list --tags office")?;
    ensure!(network[0]["Name"] == "private" && network[0]["Subnets"][0] == subnet["id"], "{network}");
    let rules = client.run_json("security group rule list --ingress web")?;
    ensure!(rules[0]["IP Protocol"] == "tcp" && rules[0]["Port Range"] == "80:443", "{rules}");
    let ports = client.run_json("port list --router router1")?;
    ensure!(ports.as_array().is_some_and(|ports| ports.len() == 2), "{ports}");
    let floating_ips = client.run_json("floating ip list")?;
    ensure!(floating_ips[0]["Fixed IP Address"] == "192.168.10.50", "{floating_ips}");
    let address =
        floating_ips[0]["Floating IP Address"].as_str().context("the floating IP has no address")?;
    ensure!(address.starts_with("198.51.100."), "{floating_ips}");

    for command in IN_USE {
        let error =
            client.run(command).err().with_context(|| format!("{command}: succeeded unexpectedly"))?;
        ensure!(format!("{error:#}").contains("in use"), "{command}: {error:#}");
    }
    client.run(&format!("floating ip delete {address}"))?;
    for command in TEARDOWN {
        client.run(command)?;
    }
    let networks = client.run_json("network list")?;
    ensure!(networks.as_array().is_some_and(Vec::is_empty), "networks are left: {networks}");
    Ok(())
}
