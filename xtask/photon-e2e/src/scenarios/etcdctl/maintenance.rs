//! Members, endpoints, snapshots, alarms.

use std::{collections::BTreeSet, fs};

use anyhow::{Context as _, Result, ensure};

use super::{Etcdctl, expect_output};

/// All nodes agree on the members, the leader and the hash of their records.
pub(super) fn check_members_and_endpoints(ctl: &Etcdctl, nodes: usize) -> Result<()> {
    let members = ctl.json(&["member", "list"])?;
    let members = members["members"].as_array().context("no members")?;
    ensure!(members.len() == nodes, "expected {nodes} members, found {members:?}");
    let status = ctl.json(&["endpoint", "status"])?;
    let leaders: BTreeSet<_> =
        map_nodes(&status, |node| node["Status"]["leader"].to_string())?.into_iter().collect();
    ensure!(
        leaders.len() == 1 && !leaders.contains("0"),
        "expected one leader, but the nodes report {leaders:?}"
    );
    let health = ctl.json(&["endpoint", "health"])?;
    let states = map_nodes(&health, |node| node["health"].to_string())?;
    ensure!(states == vec!["true"; nodes], "expected {nodes} healthy nodes: {health}");
    let revision = ctl.json(&["get", "/"])?["header"]["revision"].to_string();
    let hashes = ctl.json(&["endpoint", "hashkv", "--rev", &revision])?;
    let hashes: BTreeSet<_> =
        map_nodes(&hashes, |node| node["HashKV"]["hash"].to_string())?.into_iter().collect();
    ensure!(hashes.len() == 1, "at revision {revision}, the nodes' hashes are {hashes:?}");
    Ok(())
}

fn map_nodes(response: &serde_json::Value, extract: fn(&serde_json::Value) -> String) -> Result<Vec<String>> {
    Ok(response.as_array().context("no list of nodes")?.iter().map(extract).collect())
}

/// `etcdctl` accepts a snapshot only if it is complete and has a checksum.
pub(super) fn check_snapshot_save(ctl: &Etcdctl) -> Result<()> {
    let file = ctl.file("saved.snapshot");
    let path = file.display().to_string();
    let first_node = Etcdctl { endpoints: first_endpoint(ctl), ..ctl.clone() };
    let output = first_node.run(&["snapshot", "save", &path])?;
    ensure!(output.contains("Snapshot saved at"), "etcdctl printed {output:?}");
    ensure!(fs::metadata(&file)?.len() > 0, "the file is empty");
    Ok(())
}

fn first_endpoint(ctl: &Etcdctl) -> String {
    ctl.endpoints().split(',').next().unwrap_or_default().to_owned()
}

pub(super) fn check_alarms_defrag_and_move_leader(ctl: &Etcdctl) -> Result<()> {
    expect_output(&ctl.run(&["alarm", "list"])?, "")?;
    let output = ctl.run(&["defrag"])?;
    ensure!(output.contains("Finished defragmenting"), "etcdctl printed {output:?}");
    let status = ctl.json(&["endpoint", "status"])?;
    let id = |node: &serde_json::Value| node["Status"]["header"]["member_id"].as_u64().unwrap_or(0);
    let leader = status[0]["Status"]["leader"].as_u64().unwrap_or(0);
    let nodes = status.as_array().context("no nodes")?;
    let follower = nodes.iter().map(id).find(|node| *node != leader).context("there is no other node")?;
    let leader_status =
        nodes.iter().find(|node| id(node) == leader).context("the leader is not among the endpoints")?;
    let endpoint = leader_status["Endpoint"].as_str().context("a node without an endpoint")?.to_owned();
    let output =
        Etcdctl { endpoints: endpoint, ..ctl.clone() }.run(&["move-leader", &format!("{follower:x}")])?;
    ensure!(output.contains("Leadership transferred"), "etcdctl printed {output:?}");
    Ok(())
}
