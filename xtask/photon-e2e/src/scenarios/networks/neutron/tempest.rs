//! Runs OpenStack's Tempest tests for networks, subnets, ports, security groups, routers and floating IPs.
//!
//! Tempest skips the tests of extensions that its settings do not list. The extensions, the skips and the
//! number of passes are therefore fixed here, so that a lost feature fails the scenario.

use std::{collections::BTreeSet, fs};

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

/// The extensions that PrismNET must advertise, and that Tempest tests.
const EXTENSIONS: [&str; 38] = [
    "address-group",
    "agent",
    "allowed-address-pairs",
    "availability_zone",
    "binding",
    "dns-integration",
    "empty-string-filtering",
    "ext-gw-mode",
    "external-net",
    "extraroute",
    "extraroute-atomic",
    "filter-validation",
    "ip-substring-filtering",
    "net-mtu",
    "net-mtu-writable",
    "network_availability_zone",
    "pagination",
    "port-security",
    "port-security-groups-filtering",
    "project-id",
    "provider",
    "quota-check-limit",
    "quota_details",
    "quotas",
    "revision-if-match",
    "router",
    "router_availability_zone",
    "security-group",
    "security-groups-normalized-cidr",
    "security-groups-remote-address-group",
    "sorting",
    "standard-attr-description",
    "standard-attr-revisions",
    "standard-attr-tag",
    "standard-attr-timestamp",
    "subnet-external-network",
    "tag",
    "tag-ports-during-bulk-creation",
];
/// The number of selected tests that are neither known failures nor accepted skips.
const PASSED_MIN: u32 = 243;

/// Expected failures, with their reasons.
const KNOWN_FAILURES: [(&str, &str); 3] = [
    ("TagsExtTest", "subnet pools are not supported"),
    ("test_create_router_setting_project_id", "projects are created by photon, not by Keystone's API"),
    ("SearchCriteriaTest", "each test creates a project through Keystone's API"),
];
/// Parts of the names of the tests and test classes that may be skipped.
const ACCEPTED_SKIPS: [&str; 15] = [
    // PrismNET lacks their extensions.
    "DHCPAgentSchedulersTestJSON",
    "DvrRoutersNegativeTest",
    "ExtraDHCPOptionsIpV6TestJSON",
    "ExtraDHCPOptionsTestJSON",
    "MeteringIpV6TestJSON",
    "MeteringTestJSON",
    "RoutersTestDVR",
    "ServiceProvidersTest",
    "SubnetPoolsTestJSON",
    "SubnetServiceTypeTestJSON",
    "test_create_update_port_with_dns_domain",
    // These need Nova.
    "test_create_port_binding_ext_attr",
    "test_list_ports_binding_ext_attr",
    "test_update_port_binding_ext_attr",
    // This needs a DHCP agent.
    "test_port_shut_down",
];

/// Only [`KNOWN_FAILURES`] may fail, and only [`ACCEPTED_SKIPS`] may be skipped.
pub(in crate::scenarios) async fn neutron_tempest_tests_pass(run: Run) -> Result<()> {
    let venv = venv(&PACKAGES)?;
    let cloud = Cloud::start(&run.dir, Layout { dns: false, nets: 1, ..Layout::default() }).await?;
    let accounts = accounts(&cloud)?;
    let client = Client::new(&cloud, cloud.neutron_endpoint(), &CLIENTS, &run.dir)?;
    for command in EXTERNAL_NETWORK {
        client.run(command)?;
    }
    let public = client.run("network show public -f value -c id")?;
    check_extensions(&client)?;
    let settings = SETTINGS.replace("PUBLIC", public.trim()).replace("EXTENSIONS", &EXTENSIONS.join(","));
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
    let is_accepted = |line: &str| ACCEPTED_SKIPS.iter().any(|name| line.contains(name));
    let unexpected: Vec<_> = outcome.skipped.into_iter().filter(|line| !is_accepted(line)).collect();
    ensure!(unexpected.is_empty(), "these tests are skipped:\n{}", unexpected.join("\n"));
    ensure!(passed >= PASSED_MIN, "only {passed} tests passed; expected at least {PASSED_MIN}");
    Ok(())
}

/// Checks that the server advertises exactly [`EXTENSIONS`].
fn check_extensions(client: &Client) -> Result<()> {
    let listing = client.run("extension list --network -f value -c Alias")?;
    let advertised: BTreeSet<&str> = listing.split_whitespace().collect();
    let expected = BTreeSet::from(EXTENSIONS);
    let missing = &expected - &advertised;
    ensure!(missing.is_empty(), "these extensions are not advertised: {missing:?}");
    let untested = &advertised - &expected;
    ensure!(untested.is_empty(), "these extensions are advertised, but not in EXTENSIONS: {untested:?}");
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
