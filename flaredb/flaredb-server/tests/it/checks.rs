//! `--check-config` finds what would keep a node from starting, before anybody starts it.

use std::{fs, process::Command};

use flaredb_server::Config;
use photon_testkit::disk::Disk;

use crate::cloud::{Cloud, free_address};

/// Whether the check finds the configuration good, and what it says. The process may have so many files open.
fn checked(cloud: &Cloud, config: &Config, files: u32) -> (bool, String) {
    let file = cloud.write("node.json", &serde_json::to_string(config).unwrap());
    let serve = format!("ulimit -n {files} && exec \"$0\" serve --check-config --config \"$1\"");
    let mut shell = Command::new("sh");
    let ended =
        shell.args(["-c", &serve, env!("CARGO_BIN_EXE_flaredb")]).arg(file).env_clear().output().unwrap();
    (ended.status.success(), String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap())
}

#[test]
fn what_would_keep_a_node_from_starting_is_found_without_starting_it() {
    let cloud = Cloud::new();
    let address = free_address();
    let good = cloud.config(1, address, &[address]);
    let (is_good, words) = checked(&cloud, &good, 1_024);
    assert!(is_good && words == "flaredb: the configuration is valid\n", "{words}");
    assert!(!good.node.data_dir.exists());

    type Change = fn(&Cloud, &mut Config);
    let label = |cloud: &Cloud, config: &Config, text: &str| {
        fs::create_dir_all(&config.node.data_dir).unwrap();
        cloud.write("node1/identity.json", text)
    };
    let cases: [(&str, Change); 5] = [
        ("cannot be made", |cloud, config| config.node.data_dir = cloud.path("tokens.toml/data")),
        ("auth.tokens_file", |cloud, config| config.auth.tokens_file = Some(cloud.path("nothing"))),
        // An address for documentation, which no machine has.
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
        let mut config = good.clone();
        change(&cloud, &mut config);
        let (_, words) = checked(&cloud, &config, 1_024);
        assert!(words.contains(expected), "{expected}: {words}");
    }
    let (is_good, words) = checked(&cloud, &good, 64);
    assert!(!is_good && words.contains("may have 64 files open, and a node needs 256"), "{words}");
    for (text, expected) in [
        (r#"{"node_id":2,"cluster":"photon"}"#, "belongs to node 2"),
        (
            r#"{"node_id":1,"cluster":"photon","service":"chainfire"}"#,
            "holds data of chainfire, not of flaredb",
        ),
    ] {
        label(&cloud, &good, text);
        let (is_good, words) = checked(&cloud, &good, 1_024);
        assert!(!is_good && words.contains(expected), "{words}");
    }
}

#[test]
#[ignore = "needs root"]
fn disk_that_is_mounted_read_only_is_found() {
    let cloud = Cloud::new();
    let address = free_address();
    let mut config = cloud.config(1, address, &[address]);
    let disk = Disk::of_mib(1);
    let mut mount = Command::new("mount");
    assert!(mount.args(["-o", "remount,ro"]).arg(disk.path()).status().unwrap().success());
    config.node.data_dir = disk.path().join("data");
    let (is_good, words) = checked(&cloud, &config, 1_024);
    assert!(!is_good && words.contains("cannot be made: Read-only file system"), "{words}");
}

#[test]
fn variable_that_is_not_read_is_told_beside_what_is_missing_without_it() {
    let mut node = Command::new(env!("CARGO_BIN_EXE_flaredb"));
    node.args(["serve", "--check-config"]).env_clear().env("FLAREDB_NODE_ID", "3");
    let words = String::from_utf8(node.output().unwrap().stderr).unwrap();
    let (first, rest) = words.split_once('\n').unwrap();
    let unread = "environment variable FLAREDB_NODE_ID is not read; did you mean FLAREDB__NODE__ID?";
    assert_eq!(first, format!("warning: {unread}"));
    assert!(rest.contains("flaredb is not configured right"), "{rest}");
}
