//! The tests that Octavia's authors have for its API, for load balancers, listeners and pools.
//!
//! They are run as against an Octavia that balances load: certificates are stored in Barbican's API first, each load balancer gets an address of
//! a pool, and is waited for until it serves. All that is in a network of its own, where nobody else has the tests' ports.
//!
//! One test cannot be run so, because the suite creates a network of IPv6 for it. It is run as against Octavia without amphorae
//! (`test_with_noop`): nobody balances load, and networks are ids that nobody knows. A test is only ever skipped because FiberLB has no SCTP.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{
    cloud::{Cloud, Layout},
    faults::network::Network,
    isolated::Isolated,
    process::output,
    scenarios::{
        Run,
        openstack::{
            tempest::{ADMINISTRATOR, Tempest, account},
            venv,
        },
        say,
    },
};

/// Without the last one, the tests do not know that there can be a Barbican.
const PACKAGES: [&str; 3] =
    ["tempest==47.0.0", "octavia-tempest-plugin==3.5.0", "barbican-tempest-plugin==4.6.0"];
const TESTS: &str = r"octavia_tempest_plugin\.tests\.api\.v2\.test_(load_balancer|listener|pool|member|healthmonitor|l7policy|l7rule)\.";
const TEST_OF_IPV6: &str = "test_load_balancer_ipv6_create";
/// Three classes of tests run at a time. Each needs seven accounts, one of them an administrator's.
const ACCOUNTS: usize = 30;
const ADMINISTRATORS: usize = 6;
const ROLES: &str = "reader, member, load-balancer_member, load-balancer_admin, load-balancer_observer, \
                     load-balancer_global_observer, load-balancer_quota_admin";
const SETTINGS: &str = include_str!("tempest.conf");

/// A pool of addresses in the network of the tests, and the interface there.
const POOL: [&str; 8] =
    ["lb", "address-pool", "create", "tempest", "--range", "10.213.0.100-10.213.0.250", "--interface", "br0"];

/// None fails, and only those of SCTP are skipped.
pub(in crate::scenarios) async fn tests_of_octavia_pass(run: Run) -> Result<()> {
    let venv = venv(&PACKAGES)?;
    Isolated::start(move || async move { pass(&venv, &run.folder).await }).outcome().await
}

async fn pass(venv: &Path, folder: &Path) -> Result<()> {
    let _network = Network::new(1)?;
    let layout = Layout { dns: false, balancers: 1, ..Layout::default() };
    let mut cloud = Cloud::start(folder, layout).await?;
    cloud.photon(&POOL)?;
    let tempest = Tempest::new(venv, folder, cloud.octavia_endpoint(), &accounts(&cloud)?)?;

    let network = format!("test_network_override = {}", network(&cloud)?);
    let serving = ["test_with_noop = False", "test_with_ipv6 = False", &network].join("\n");
    let with_machine = tempest.run(&SETTINGS.replace("SETTINGS", &serving), TESTS)?;
    // The first process is the database.
    cloud.stop_node(1)?;
    cloud.without_machine(0)?;
    cloud.start_node(1)?;
    cloud.ready().await?;
    let alone = "test_with_noop = True\ntest_with_ipv6 = True";
    let without_machine = tempest.run(&SETTINGS.replace("SETTINGS", alone), TEST_OF_IPV6)?;

    let mut skipped = with_machine.skipped;
    skipped.retain(|line| !line.contains(TEST_OF_IPV6));
    let passed = with_machine.passed + without_machine.passed;
    let failed = [with_machine.failed, without_machine.failed].concat();
    say(&format!(
        "{passed} tests passed, {} were skipped as there is no SCTP, {} failed",
        skipped.len(),
        failed.len()
    ));
    ensure!(failed.is_empty() && without_machine.passed == 1, "these tests fail:\n{}", failed.join("\n"));
    let others: Vec<_> = skipped.into_iter().filter(|line| !line.ends_with("protocol SCTP")).collect();
    ensure!(others.is_empty(), "these tests are skipped:\n{}", others.join("\n"));
    Ok(())
}

/// The id that the pool of addresses has as a network.
fn network(cloud: &Cloud) -> Result<String> {
    let url = format!("{}/network/v2.0/networks?name=tempest", cloud.octavia_endpoint());
    let token = format!("X-Auth-Token: {}", fs::read_to_string(cloud.token_file())?.trim());
    let listed = output(Command::new("curl").args(["--silent", "--show-error", "--header", &token, &url]))?;
    let listed: Value = serde_json::from_str(&listed)?;
    let id = listed["networks"][0]["id"].as_str().context("the pool of addresses is no network")?;
    Ok(id.to_owned())
}

/// Accounts for all tests: each is the operator, at work in a project of its own.
fn accounts(cloud: &Cloud) -> Result<String> {
    let token = fs::read_to_string(cloud.token_file())?;
    let roles = format!("roles: [{ROLES}]");
    let mut accounts = String::new();
    for number in 0..ACCOUNTS {
        let project = format!("tempest-{number}");
        cloud.photon(&["project", "create", &project])?;
        let kind = if number < ADMINISTRATORS { ADMINISTRATOR } else { roles.as_str() };
        accounts += &account([&format!("u{number}"), &project, &token], kind);
    }
    Ok(accounts)
}
