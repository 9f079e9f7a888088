//! Runs OpenStack's Tempest tests for networks, subnets, ports, security groups, routers and floating IPs.
//!
//! Tempest skips the tests of extensions that PrismNET does not advertise.

use std::fs;

use anyhow::{Result, ensure};

use super::{CLIENTS, EXTERNAL_NETWORK};
use crate::{
    cloud::{Cloud, Layout},
    scenarios::{
        Run,
        openstack::{
            Client,
            tempest::{ADMINISTRATOR, Tempest, account},
            venv,
        },
        print_note,
    },
};

const PACKAGES: [&str; 2] = ["tempest==47.0.0", "neutron-tempest-plugin==3.3.0"];
const TESTS: &str = r"neutron_tempest_plugin\.api\.test_(networks|subnets|ports)\.|tempest\.api\.network\.";
const SETTINGS: &str = include_str!("tempest.conf");
/// Three classes of tests run at a time. Each needs two projects and an administrator at most.
const PROJECTS: usize = 8;
const ADMINISTRATORS: usize = 4;

/// Expected failures, with their reasons.
const KNOWN_FAILURES: [(&str, &str); 3] = [
    ("TagsExtTest", "subnet pools are not supported"),
    ("test_create_router_setting_project_id", "projects are created by photon, not by Keystone's API"),
    ("SearchCriteriaTest", "each test creates a project through Keystone's API"),
];
/// Skip messages that indicate an unsupported feature.
const ALLOWED_SKIPS: [&str; 3] = ["extension", "service is not available", "DHCP agent"];

/// Only the known failures may fail, and tests may be skipped only for unsupported features.
pub(in crate::scenarios) async fn neutron_tempest_tests_pass(run: Run) -> Result<()> {
    let venv = venv(&PACKAGES)?;
    let cloud = Cloud::start(&run.dir, Layout { dns: false, nets: 1, ..Layout::default() }).await?;
    let accounts = accounts(&cloud)?;
    let client = Client::new(&cloud, cloud.neutron_endpoint(), &CLIENTS, &run.dir)?;
    for command in EXTERNAL_NETWORK {
        client.run(command)?;
    }
    let public = client.run("network show public -f value -c id")?;
    let extensions = client.run("extension list --network -f value -c Alias")?;
    let extensions = extensions.split_whitespace().collect::<Vec<_>>().join(",");
    let settings = SETTINGS.replace("PUBLIC", public.trim()).replace("EXTENSIONS", &extensions);
    let tempest = Tempest::new(&venv, &run.dir, cloud.neutron_endpoint(), &accounts)?;
    let outcome = tempest.run(&settings, TESTS)?;

    let passed = outcome.passed;
    let skipped = outcome.skipped.len();
    print_note(&format!("{passed} tests passed, {skipped} were skipped, {} failed", outcome.failed.len()));
    let is_known = |line: &str| KNOWN_FAILURES.iter().any(|(name, _)| line.contains(name));
    let unexpected: Vec<_> = outcome.failed.iter().filter(|line| !is_known(line)).cloned().collect();
    ensure!(unexpected.is_empty(), "these tests fail:\n{}", unexpected.join("\n"));
    for (name, reason) in KNOWN_FAILURES {
        let fails = outcome.failed.iter().any(|line| line.contains(name));
        ensure!(fails, "{name} does not fail any more, although {reason}");
    }
    let is_allowed_skip = |line: &str| ALLOWED_SKIPS.iter().any(|reason| line.contains(reason));
    let unexpected: Vec<_> = outcome.skipped.into_iter().filter(|line| !is_allowed_skip(line)).collect();
    ensure!(unexpected.is_empty(), "these tests are skipped:\n{}", unexpected.join("\n"));
    Ok(())
}

/// Creates a member and a reader for each project. Members are listed first, because a test that needs a user
/// of another project takes the first free account.
fn accounts(cloud: &Cloud) -> Result<String> {
    let mut members = String::new();
    let mut readers = String::new();
    for number in 0..PROJECTS {
        let project = format!("tempest-{number}");
        cloud.photon(&["project", "create", &project])?;
        let create_user = |kind: &str, role: &str| {
            let name = format!("{kind}-{number}");
            let token = cloud.photon(&["token", "create", &name, "--project", &project, "--role", role])?;
            anyhow::Ok(account([&name, &project, &token], &format!("roles: [{kind}]")))
        };
        members += &create_user("member", "editor")?;
        readers += &create_user("reader", "viewer")?;
    }
    // Administrators use the project that owns the external network.
    let token = fs::read_to_string(cloud.token_file())?;
    let administrators = (0..ADMINISTRATORS)
        .map(|number| account([&format!("admin-{number}"), "default", &token], ADMINISTRATOR));
    Ok([members, readers, administrators.collect()].concat())
}
