//! Runs the API tests of Octavia's Tempest plugin.
//!
//! They run as against a real Octavia deployment: certificates are stored through the Barbican API, and each
//! load balancer gets an address from a pool and must become active. An isolated network keeps the tests'
//! ports free.
//!
//! The IPv6 tests cannot run this way, because the suite creates a network for them. They run in no-op mode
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
const IPV6_TESTS: [&str; 2] = ["test_load_balancer_ipv6_create", "MemberAPITest1.test_ipv6_"];
/// The accepted reasons for a skip: two features that FiberLB lacks, and a test that its authors disabled.
const SKIP_REASONS: [&str; 3] = ["protocol SCTP", "type PING", "bugs/2045803 is resolved."];
/// Three test classes run concurrently. Each needs seven accounts, including one administrator.
const ACCOUNTS: usize = 30;
const ADMINISTRATORS: usize = 6;
const ROLES: &str = "reader, member, load-balancer_member, load-balancer_admin, load-balancer_observer, \
                     load-balancer_global_observer, load-balancer_quota_admin";
const SETTINGS: &str = include_str!("tempest.conf");

/// The command that creates an address pool on the test network's bridge.
const POOL: [&str; 8] =
    ["lb", "address-pool", "create", "tempest", "--range", "10.213.0.100-10.213.0.250", "--interface", "br0"];

/// No test may fail, or be skipped for a reason other than [`SKIP_REASONS`].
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
    let noop_run = tempest.run(&SETTINGS.replace("SETTINGS", noop_settings), &IPV6_TESTS.join("|"))?;

    let (deferred, mut skipped): (Vec<_>, Vec<_>) =
        live_run.skipped.into_iter().partition(|line| IPV6_TESTS.iter().any(|test| line.contains(test)));
    let noop_count = usize::try_from(noop_run.passed)? + noop_run.skipped.len();
    skipped.extend(noop_run.skipped);
    let passed = live_run.passed + noop_run.passed;
    let failed = [live_run.failed, noop_run.failed].concat();
    print_note(&format!("{passed} tests passed, {} were skipped, {} failed", skipped.len(), failed.len()));
    ensure!(failed.is_empty(), "these tests fail:\n{}", failed.join("\n"));
    ensure!(
        noop_run.passed > 0 && noop_count == deferred.len(),
        "{noop_count} of {} IPv6 tests ran in no-op mode",
        deferred.len()
    );
    skipped.retain(|line| !SKIP_REASONS.iter().any(|reason| line.ends_with(reason)));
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
