//! Restores snapshots from ChainFire to etcd and back, so that users can migrate in either direction.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use photon_up::layout::CLUSTER;
use serde_json::{Value, json};

use super::Etcdctl;
use crate::{
    cloud::binary,
    etcd::{Etcd, Ports, free_ports},
};

const ROOT: [&str; 2] = ["--user", "root:secret"];

/// Restores a ChainFire snapshot into etcd, then etcd's snapshot into a new ChainFire, and compares the
/// contents. Leaves authentication enabled on the source cluster.
pub(super) async fn check_snapshot_round_trip(dir: &Path, source_ctl: &Etcdctl) -> Result<()> {
    let lease = populate(source_ctl)?;
    let expected = contents(source_ctl, &lease)?;
    let file = source_ctl.file("of-chainfire.db");
    run_chainfire(&[
        "snapshot",
        "save",
        &path_arg(&file),
        "--endpoints",
        &first_endpoint(source_ctl),
        ROOT[0],
        ROOT[1],
    ])?;
    let status = source_ctl.json(&["snapshot", "status", &path_arg(&file)])?;
    ensure!(
        status["revision"] == expected["revision"],
        "etcdctl reads {status}, expected {}",
        expected["revision"]
    );
    let chainfire_status = run_chainfire(&["snapshot", "status", &path_arg(&file), "--output", "json"])?;
    let chainfire_status: Value = serde_json::from_str(&chainfire_status)?;
    ensure!(
        chainfire_status["total_keys"] == status["totalKey"],
        "chainfire reads {chainfire_status}, etcdctl {status}"
    );

    let etcd = start_etcd(&create_subdir(dir, "restored-etcd")?, &file).await?;
    let etcd_ctl = Etcdctl::new(dir, &etcd);
    expect_same_contents(&contents(&etcd_ctl, &lease)?, &expected)
        .context("etcd, from ChainFire's snapshot")?;
    let file = etcd_ctl.file("of-etcd.db");
    etcd_ctl.run(&["snapshot", "save", &path_arg(&file), ROOT[0], ROOT[1]])?;

    let chainfire = start_chainfire(&create_subdir(dir, "restored-chainfire")?, &file).await?;
    let restored_ctl = Etcdctl::new(dir, &chainfire);
    expect_same_contents(&contents(&restored_ctl, &lease)?, &expected)
        .context("ChainFire, from etcd's snapshot")?;
    let hashes = restored_ctl.json(&["endpoint", "hashkv", ROOT[0], ROOT[1]])?;
    let hashes: Vec<_> =
        hashes.as_array().into_iter().flatten().map(|node| &node["HashKV"]["hash"]).collect();
    ensure!(
        hashes.len() == 3 && hashes.iter().all(|hash| *hash == hashes[0]),
        "the nodes' hashes: {hashes:?}"
    );
    restored_ctl.run(&["put", "/copied/1", "goes on", ROOT[0], ROOT[1]]).map(drop)
}

/// Creates keys, a lease, a user and partly compacted history, and enables authentication. Returns the lease
/// id.
fn populate(ctl: &Etcdctl) -> Result<String> {
    let grant = ctl.json(&["lease", "grant", "3600"])?;
    let lease = format!("{:x}", grant["ID"].as_i64().context("no lease id in the output")?);
    for number in 0..10 {
        ctl.run(&["put", &format!("/copied/{number}"), "before"])?;
    }
    ctl.run(&["put", "/copied/0", "again"])?;
    ctl.run(&["del", "/copied/9"])?;
    let revision = ctl.json(&["get", "/"])?["header"]["revision"].to_string();
    ctl.run(&["compaction", &revision])?;
    ctl.run(&["put", "/copied/leased", "x", "--lease", &lease])?;
    ctl.run(&["put", "/copied/0", "at last"])?;
    ctl.run(&["del", "/copied/8"])?;
    ctl.run(&["user", "add", "bob:builder"])?;
    ctl.run(&["role", "add", "copier"])?;
    ctl.run(&["role", "grant-permission", "copier", "--prefix=true", "read", "/copied/"])?;
    ctl.run(&["user", "grant-role", "bob", "copier"])?;
    ctl.run(&["auth", "enable"])?;
    Ok(lease)
}

/// Collects the state that clients can observe: current and historical records, the lease, and Bob's
/// permissions.
fn contents(ctl: &Etcdctl, lease: &str) -> Result<Value> {
    let as_root = |args: &[&str]| ctl.json(&[args, &ROOT].concat());
    let now = as_root(&["get", "", "--prefix"])?;
    ensure!(now["count"].as_i64() > Some(9), "too few records: {now}");
    let revision = now["header"]["revision"].as_i64().context("the response has no revision")?;
    let before = as_root(&["get", "", "--prefix", "--rev", &(revision - 2).to_string()])?;
    let is_compacted = as_root(&["get", "/", "--rev", &(revision - 4).to_string()]).is_err();
    let lease = as_root(&["lease", "timetolive", lease, "--keys"])?;
    let bob_view = ctl.json(&["get", "/copied/", "--prefix", "--user", "bob:builder"])?;
    let is_write_denied = ctl.run(&["put", "/copied/1", "x", "--user", "bob:builder"]).is_err();
    Ok(json!({
        "revision": revision, "now": now["kvs"], "before": before["kvs"], "compacted": is_compacted,
        "lease": [lease["granted-ttl"], lease["keys"]], "bobs": bob_view["kvs"], "refused": is_write_denied,
    }))
}

fn expect_same_contents(actual: &Value, expected: &Value) -> Result<()> {
    for (part, expected) in expected.as_object().into_iter().flatten() {
        ensure!(actual[part] == *expected, "{part}: found {}, expected {expected}", actual[part]);
    }
    Ok(())
}

fn first_endpoint(ctl: &Etcdctl) -> String {
    ctl.endpoints().split(',').next().unwrap_or_default().to_owned()
}

fn path_arg(path: &Path) -> String {
    path.display().to_string()
}

fn create_subdir(dir: &Path, name: &str) -> Result<PathBuf> {
    let dir = dir.join(name);
    fs::create_dir(&dir)?;
    Ok(dir)
}

/// Starts a single etcd node from a snapshot.
async fn start_etcd(dir: &Path, file: &Path) -> Result<Etcd> {
    let ports = free_ports(1)?;
    let peer = format!("http://127.0.0.1:{}", ports[0].peer);
    let cluster = format!("n1={peer}");
    let data = path_arg(&dir.join("etcd-n1"));
    #[rustfmt::skip]
    let arguments = [
        "snapshot", "restore", &path_arg(file), "--name", "n1", "--data-dir", &data,
        "--initial-cluster", &cluster, "--initial-advertise-peer-urls", &peer,
    ];
    run(Command::new("etcdctl").args(arguments).env("ETCDCTL_API", "3"))?;
    let etcd = Etcd::launch(dir, &ports, None)?;
    etcd.leader().await?;
    Ok(etcd)
}

/// Starts three ChainFire nodes from a snapshot.
async fn start_chainfire(dir: &Path, file: &Path) -> Result<Etcd> {
    let ports = free_ports(3)?;
    let member = |(id, ports): (u64, &Ports)| format!("--member={id}=https://127.0.0.1:{}", ports.peer);
    let members: Vec<_> = (1..).zip(&ports).map(member).collect();
    for id in 1..=ports.len() {
        let data = path_arg(&dir.join(format!("chainfire-{id}")));
        let id = id.to_string();
        let file = path_arg(file);
        let mut arguments = vec!["snapshot", "restore", &file, "--data-dir", &data, "--cluster", CLUSTER];
        arguments.extend(["--node-id", &id]);
        arguments.extend(members.iter().map(String::as_str));
        run_chainfire(&arguments)?;
    }
    Etcd::start_chainfire(dir, &ports).await
}

fn run_chainfire(args: &[&str]) -> Result<String> {
    run(Command::new(binary("chainfire")?).args(args))
}

/// Runs a command and returns its stdout.
fn run(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?} failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8(output.stdout)?)
}
