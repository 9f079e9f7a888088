//! Runs the API tests of Octavia's Tempest plugin.
//!
//! They run as against a real Octavia deployment: certificates are stored through the Barbican API, and each
//! load balancer gets an address from a pool and must become active. An isolated network keeps the tests'
//! ports free.
//!
//! One test cannot run this way, because the suite creates an IPv6 network for it. It runs in no-op mode
//! (`test_with_noop`), with no data plane and placeholder network IDs.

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
        print_note,
    },
};

/// The tests detect Barbican only if its plugin is installed.
const PACKAGES: [&str; 3] =
    ["tempest==47.0.0", "octavia-tempest-plugin==3.5.0", "barbican-tempest-plugin==4.6.0"];
const TESTS: &str = r"octavia_tempest_plugin\.tests\.api\.v2\.test_(load_balancer|listener|pool|member|healthmonitor|l7policy|l7rule)\.";
const IPV6_TEST: &str = "test_load_balancer_ipv6_create";
/// Parts of the report lines of the tests that may be skipped.
const ACCEPTED_SKIPS: [&str; 4] = [
    // FiberLB lacks these two.
    "protocol SCTP",
    "type PING",
    // The plugin disables this test.
    "bugs/2045803",
    // These need a data plane, but with IPv6 on an existing network the plugin reads a misspelled option.
    "MemberAPITest1.test_ipv6_",
];
/// Three test classes run concurrently. Each needs seven accounts, including one administrator.
const ACCOUNTS: usize = 30;
const ADMINISTRATORS: usize = 6;
const ROLES: &str = "reader, member, load-balancer_member, load-balancer_admin, load-balancer_observer, \
                     load-balancer_global_observer, load-balancer_quota_admin";
const SETTINGS: &str = include_str!("tempest.conf");

/// The command that creates an address pool on the test network's bridge.
const POOL: [&str; 8] =
    ["lb", "address-pool", "create", "tempest", "--range", "10.213.0.100-10.213.0.250", "--interface", "br0"];

/// No test may fail, and only [`ACCEPTED_SKIPS`] may be skipped.
pub(in crate::scenarios) async fn octavia_tempest_tests_pass(run: Run) -> Result<()> {
    let venv = venv(&PACKAGES)?;
    Isolated::start(move || async move { run_suite(&venv, &run.dir).await }).outcome().await
}

async fn run_suite(venv: &Path, dir: &Path) -> Result<()> {
    let _network = Network::new(1)?;
    let layout = Layout { dns: false, balancers: 1, ..Layout::default() };
    let mut cloud = Cloud::start(dir, layout).await?;
    cloud.photon(&POOL)?;
    let tempest = Tempest::new(venv, dir, cloud.octavia_endpoint(), &accounts(&cloud)?)?;

    let network = format!("test_network_override = {}", network_id(&cloud)?);
    let live_settings = ["test_with_noop = False", "test_with_ipv6 = False", &network].join("\n");
    let live_run = tempest.run(&SETTINGS.replace("SETTINGS", &live_settings), TESTS)?;
    // The first process is the database.
    cloud.stop_node(1)?;
    cloud.make_balancer_api_only(0)?;
    cloud.start_node(1)?;
    cloud.ready().await?;
    let noop_settings = "test_with_noop = True\ntest_with_ipv6 = True";
    let noop_run = tempest.run(&SETTINGS.replace("SETTINGS", noop_settings), IPV6_TEST)?;

    let mut skipped = live_run.skipped;
    skipped.retain(|line| !line.contains(IPV6_TEST));
    let passed = live_run.passed + noop_run.passed;
    let failed = [live_run.failed, noop_run.failed].concat();
    print_note(&format!("{passed} tests passed, {} were skipped, {} failed", skipped.len(), failed.len()));
    ensure!(failed.is_empty() && noop_run.passed == 1, "these tests fail:\n{}", failed.join("\n"));
    skipped.retain(|line| !ACCEPTED_SKIPS.iter().any(|part| line.contains(part)));
    ensure!(skipped.is_empty(), "these tests are skipped:\n{}", skipped.join("\n"));
    Ok(())
}

/// The network ID under which the address pool is exposed.
fn network_id(cloud: &Cloud) -> Result<String> {
    let url = format!("{}/network/v2.0/networks?name=tempest", cloud.octavia_endpoint());
    let token = format!("X-Auth-Token: {}", fs::read_to_string(cloud.token_file())?.trim());
    let response = output(Command::new("curl").args(["--silent", "--show-error", "--header", &token, &url]))?;
    let response: Value = serde_json::from_str(&response)?;
    let id = response["networks"][0]["id"].as_str().context("the address pool is not listed as a network")?;
    Ok(id.to_owned())
}

/// Creates Tempest's accounts. Each uses the operator's token in its own project.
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
