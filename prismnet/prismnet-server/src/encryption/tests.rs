//! Tests of the decisions about encryption. Scenarios test the tunnels themselves.

use std::{collections::BTreeSet, fs, net::IpAddr, sync::Arc, time::Duration};

use metadata_store::{EmbeddedStore, Record, Version};
use photon_runtime::feature_level::FeatureGate;
use prismnet_proto::v1::{EncryptionMode, SetEncryptionRequest};
use tempfile::TempDir;
use tonic::Code;

use super::{
    agent::desired_config,
    api::EncryptionApi,
    files::{CONFIG_FILE, Files, TunnelConfig},
    records::{Cluster, DEFAULT_PORT, Mode, Peers, Report, SETTING, Setting},
    tunnel::Dump,
};
use crate::metadata::{NAMESPACE, ServiceStore};

fn key(node: u8) -> String {
    format!("{node:042}A=")
}

fn address(node: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, node])
}

fn peers(nodes: &[u8]) -> Peers {
    nodes.iter().map(|node| (key(*node), address(*node))).collect()
}

fn enabled(nodes: &[u8]) -> TunnelConfig {
    TunnelConfig { mode: Mode::On, port: DEFAULT_PORT, generation: 1, peers: peers(nodes) }
}

/// The nodes n1 to n3, all connected.
fn cluster(mode: Mode) -> Cluster {
    let setting_version = Version(7);
    let reports = (1..=3).map(|node| {
        let report = Report {
            setting_version,
            address: address(node),
            public_key: key(node),
            implementation: "kernel".to_owned(),
            connected: (1..=3).filter(|peer| *peer != node).map(key).collect(),
            error: None,
        };
        (format!("n{node}"), (Version(20 - u64::from(node)), report))
    });
    Cluster { setting: Setting::new(mode, DEFAULT_PORT, 2), setting_version, reports: reports.collect() }
}

fn report<'a>(cluster: &'a mut Cluster, name: &str) -> &'a mut Report {
    &mut cluster.reports.get_mut(name).unwrap().1
}

#[test]
fn enabling_needs_all_nodes_and_handshakes() {
    let mut cluster = cluster(Mode::Testing);
    let mut hosts: BTreeSet<_> = cluster.reports.keys().cloned().collect();
    assert_eq!(cluster.test_result(&hosts, false).unwrap().mode, Mode::On);

    report(&mut cluster, "n1").connected.remove(&key(2));
    report(&mut cluster, "n3").setting_version = Version(6);
    hosts.insert("n4".to_owned());
    assert_eq!(cluster.test_result(&hosts, false), None);
    let result = cluster.test_result(&hosts, true).unwrap();
    assert_eq!(result.mode, Mode::Off);
    let failure = result.failure.unwrap();
    for part in ["n1: no handshake with n2 on UDP port 7789", "n3: has not applied", "n4: has not applied"] {
        assert!(failure.contains(part), "{failure}");
    }

    report(&mut cluster, "n2").error = Some("no wg".to_owned());
    assert_eq!(cluster.test_result(&hosts, false).unwrap().failure.unwrap(), "n2: no wg");
}

#[test]
fn peers_exclude_replaced_nodes_and_malformed_keys() {
    let mut cluster = cluster(Mode::On);
    assert_eq!(cluster.peers("n1", address(1)), peers(&[2, 3]));
    report(&mut cluster, "n3").address = address(2);
    assert_eq!(cluster.peers("n1", address(1)), peers(&[2]));
    report(&mut cluster, "n1").public_key = format!("{:>42}A=", "remove peer ");
    assert_eq!(cluster.peers("n2", address(2)), peers(&[]));
}

#[test]
fn only_a_newer_setting_disables_encryption() {
    let current = enabled(&[2]);
    let empty = Cluster::decode([].iter()).unwrap();
    assert_eq!(desired_config(&empty, &current, "n1", address(1)), current);
    let damaged = Record { key: SETTING.to_owned(), value: "{".into(), version: Version(1) };
    Cluster::decode([damaged].iter()).unwrap_err();
    assert_eq!(desired_config(&cluster(Mode::Off), &current, "n1", address(1)).mode, Mode::Off);
    let newer = TunnelConfig { generation: 3, ..current };
    assert_eq!(desired_config(&cluster(Mode::Off), &newer, "n1", address(1)), newer);
}

#[test]
fn damaged_config_file_fails_closed() {
    let dir = TempDir::new().unwrap();
    let files = Files(dir.path().to_owned());
    files.save(&enabled(&[2])).unwrap();
    assert_eq!(files.load(), enabled(&[2]));
    fs::write(dir.path().join(CONFIG_FILE), "").unwrap();
    assert_eq!(files.load(), enabled(&[]));
    files.remove_config().unwrap();
    assert_eq!(files.load().mode, Mode::Off);
}

#[test]
fn unchanged_peers_keep_their_sessions() {
    let line = |node, handshake| {
        format!("{}\t(none)\t(none)\t{}/32\t{handshake}\t0\t0\t25\n", key(node), address(node))
    };
    let text = format!("private\tpublic\t7789\toff\n{}{}", line(2, 900), line(3, 800));
    let dump = Dump::parse(&text, 1_000);
    assert_eq!(dump.connected, BTreeSet::from([key(2)]));
    let expected = [
        format!("peer {} remove", key(3)),
        format!("peer {} endpoint 192.0.2.4:7789 allowed-ips 192.0.2.4/32 persistent-keepalive 25", key(4)),
    ];
    assert_eq!(dump.peer_changes(&enabled(&[2, 4])), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_requests_change_nothing() {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, Duration::from_secs(20)).await.unwrap();
    let api = EncryptionApi { store: ServiceStore::over(Arc::new(store)), gate: FeatureGate::closed() };
    let set = |enabled, port| api.set(SetEncryptionRequest { enabled, port });
    assert_eq!(set(Some(true), 0).await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(api.status().await.unwrap().mode(), EncryptionMode::Off);

    api.gate.force_open();
    set(Some(true), 7790).await.unwrap();
    set(Some(true), 0).await.unwrap();
    assert_eq!(set(None, 0).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(set(Some(false), 65_536).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(set(Some(true), 7791).await.unwrap_err().code(), Code::FailedPrecondition);
    let status = api.status().await.unwrap();
    assert_eq!(status.mode(), EncryptionMode::On);
    assert_eq!(status.port, 7790);
}
