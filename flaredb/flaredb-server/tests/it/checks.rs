//! `--check-config` reports problems that would prevent a node from starting.

use std::{fs, process::Command};

use flaredb_server::Config;
use photon_testkit::disk::Disk;

use crate::cloud::{Cloud, free_address};

/// Runs `serve --check-config` with the given open file limit. Returns whether it succeeded and its output.
fn check_config(cloud: &Cloud, config: &Config, files_max: u32) -> (bool, String) {
    let file = cloud.write("node.json", &serde_json::to_string(config).unwrap());
    let serve = format!("ulimit -n {files_max} && exec \"$0\" serve --check-config --config \"$1\"");
    let mut shell = Command::new("sh");
    let output =
        shell.args(["-c", &serve, env!("CARGO_BIN_EXE_flaredb")]).arg(file).env_clear().output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn check_config_reports_startup_problems() {
    let cloud = Cloud::new();
    let address = free_address();
    let valid_config = cloud.config(1, address, &[address]);
    let (is_valid, output) = check_config(&cloud, &valid_config, 1_024);
    assert!(is_valid && output == "flaredb: the configuration is valid\n", "{output}");
    assert!(!valid_config.node.data_dir.exists());

    type Change = fn(&Cloud, &mut Config);
    let write_identity = |cloud: &Cloud, config: &Config, text: &str| {
        fs::create_dir_all(&config.node.data_dir).unwrap();
        cloud.write("node1/identity.json", text)
    };
    let cases: [(&str, Change); 5] = [
        ("cannot be created", |cloud, config| config.node.data_dir = cloud.path("tokens.toml/data")),
        ("auth.tokens_file", |cloud, config| config.auth.tokens_file = Some(cloud.path("nothing"))),
        // A documentation address, which is not assigned to any host.
        ("cannot listen on", |_, config| config.server.listen = "192.0.2.1:7001".parse().unwrap()),
        ("of node 1, but node.id is 2", |_, config| {
            config.node.id = 2;
            config.cluster.initial_members.clear();
        }),
        ("tls.cert is not for db1", |_, config| {
            config.node.endpoint = "https://db1:7001".to_owned();
            config.cluster.initial_members.clear();
        }),
    ];
    for (expected, change) in cases {
        let mut config = valid_config.clone();
        change(&cloud, &mut config);
        let (_, output) = check_config(&cloud, &config, 1_024);
        assert!(output.contains(expected), "{expected}: {output}");
    }
    let (is_valid, output) = check_config(&cloud, &valid_config, 64);
    assert!(!is_valid && output.contains("may have 64 files open, and a node needs 256"), "{output}");
    for (text, expected) in [
        (r#"{"node_id":2,"cluster":"photon"}"#, "belongs to node 2"),
        (
            r#"{"node_id":1,"cluster":"photon","service":"chainfire"}"#,
            "holds data of chainfire, not of flaredb",
        ),
    ] {
        write_identity(&cloud, &valid_config, text);
        let (is_valid, output) = check_config(&cloud, &valid_config, 1_024);
        assert!(!is_valid && output.contains(expected), "{output}");
    }
}

#[test]
#[ignore = "needs root"]
fn disk_that_is_mounted_read_only_fails_check() {
    let cloud = Cloud::new();
    let address = free_address();
    let mut config = cloud.config(1, address, &[address]);
    let disk = Disk::of_mib(1);
    let mut mount = Command::new("mount");
    assert!(mount.args(["-o", "remount,ro"]).arg(disk.path()).status().unwrap().success());
    config.node.data_dir = disk.path().join("data");
    let (is_valid, output) = check_config(&cloud, &config, 1_024);
    assert!(!is_valid && output.contains("cannot be created: Read-only file system"), "{output}");
}

#[test]
fn unknown_env_var_warning_precedes_config_error() {
    let mut node = Command::new(env!("CARGO_BIN_EXE_flaredb"));
    node.args(["serve", "--check-config"]).env_clear().env("FLAREDB_NODE_ID", "3");
    let output = String::from_utf8(node.output().unwrap().stderr).unwrap();
    let (first, rest) = output.split_once('\n').unwrap();
    let warning = "environment variable FLAREDB_NODE_ID is not read; did you mean FLAREDB__NODE__ID?";
    assert_eq!(first, format!("warning: {warning}"));
    assert!(rest.contains("flaredb has an invalid configuration"), "{rest}");
}
