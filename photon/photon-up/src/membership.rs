//! Adds a new voter to the FlareDB and ChainFire clusters, using their admin commands.
//!
//! ChainFire assigns a member ID before the member starts, whereas FlareDB adds a node that is already
//! running. Each step is persisted, so the next start resumes an interrupted join.

use std::{
    net::IpAddr,
    path::PathBuf,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use photon_runtime::output::remark;
use serde_json::Value;

use crate::{
    binaries::Binaries,
    node::{LocalNode, NodeRole},
    paths::Paths,
    signals,
};

/// These ports are the same on every voter.
const CHAINFIRE_CLIENT_PORT: u16 = 2379;
const CHAINFIRE_PEER_PORT: u16 = 7401;
const FLAREDB_PORT: u16 = 7001;
/// How long `flaredb member add` waits for the new node.
const MEMBER_ADD_TIMEOUT_S: &str = "60";
const JOIN_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Adds a new voter to ChainFire and stores its member ID.
pub(crate) fn register(paths: &Paths, binaries: &Binaries) -> Result<()> {
    let Some(mut node) = LocalNode::read(paths)? else { return Ok(()) };
    let NodeRole::Voter { member: None, is_added } = node.part else { return Ok(()) };
    let chainfire = |args: &[&str]| {
        let auth_flags = credential_flags(paths);
        binaries.run("chainfire", &admin_args(&node.voters, CHAINFIRE_CLIENT_PORT, &auth_flags, args))
    };
    let peer_url = url(node.address, CHAINFIRE_PEER_PORT);
    // Look for an existing member first: an earlier start may have been interrupted before storing the ID.
    let member = with_retries(|| {
        let members = chainfire(&["--output", "json", "member", "list"])?;
        match find_member_id(&members, &peer_url) {
            Some(member) => Ok(member),
            None => parse_member_id(&chainfire(&["member", "add", &peer_url])?),
        }
    })?;
    node.part = NodeRole::Voter { member: Some(member), is_added };
    node.write(paths)
}

/// Adds a new voter's running FlareDB node to the cluster.
pub(crate) fn add_database(paths: &Paths, binaries: &Binaries) -> Result<()> {
    let Some(mut node) = LocalNode::read(paths)? else { return Ok(()) };
    let NodeRole::Voter { member, is_added: false } = node.part else { return Ok(()) };
    remark("replicating FlareDB to this node");
    let number = node.number.to_string();
    let peer_url = url(node.address, FLAREDB_PORT);
    let args = ["--timeout-s", MEMBER_ADD_TIMEOUT_S, "member", "add", &number, &peer_url];
    let command_line = admin_args(&node.voters, FLAREDB_PORT, &credential_flags(paths), &args);
    with_retries(|| binaries.run("flaredb", &command_line))?;
    node.part = NodeRole::Voter { member, is_added: true };
    node.write(paths)
}

/// Retries until the timeout or a signal, because a cluster adds one member at a time and other nodes may be
/// joining.
fn with_retries<T>(attempt: impl Fn() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(_) if started.elapsed() < JOIN_TIMEOUT && !signals::is_shutdown_requested() => {
                sleep(RETRY_INTERVAL)
            }
            result => return result.context("this node is not a voter yet; `photon up` continues from here"),
        }
    }
}

/// Returns the authentication flags: the operator's token and this node's agent certificate.
fn credential_flags(paths: &Paths) -> Vec<(&'static str, PathBuf)> {
    let file = |name| paths.pki().join(name);
    vec![
        ("--ca", file("ca.crt")),
        ("--cert", file("chainfire-agent-1.crt")),
        ("--key", file("chainfire-agent-1.key")),
        ("--token-file", file("admin.token")),
    ]
}

/// Builds the arguments for an admin command against the other voters.
fn admin_args(voters: &[IpAddr], port: u16, auth_flags: &[(&str, PathBuf)], args: &[&str]) -> Vec<String> {
    let urls: Vec<_> = voters.iter().map(|voter| url(*voter, port)).collect();
    let mut command = vec!["--endpoints".to_owned(), urls.join(",")];
    for (option, file) in auth_flags {
        command.extend([(*option).to_owned(), file.display().to_string()]);
    }
    command.extend(args.iter().map(|&arg| arg.to_owned()));
    command
}

fn url(address: IpAddr, port: u16) -> String {
    format!("https://{}", std::net::SocketAddr::new(address, port))
}

/// Finds the ID of the member with this peer URL in the output of `chainfire member list`.
fn find_member_id(output: &str, url: &str) -> Option<u64> {
    let rows: Vec<Value> = serde_json::from_str(output).ok()?;
    let has_url = |row: &&Value| {
        row["raft"]["peer_urls"].as_array().is_some_and(|urls| urls.iter().any(|peer_url| peer_url == url))
    };
    rows.iter().find(has_url)?["raft"]["id"].as_u64()
}

/// Parses the member ID printed by `chainfire member add`.
fn parse_member_id(output: &str) -> Result<u64> {
    let digits = output.trim().trim_start_matches("0x");
    u64::from_str_radix(digits, 16)
        .with_context(|| format!("ChainFire returned {output:?} instead of a member ID"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_id_is_parsed_from_list_and_add_output() {
        let output = r#"[{"name": "m1", "raft": {"id": 1, "peer_urls": ["https://10.0.0.1:7401"]}}, {"name": "m9", "raft": null},
            {"name": "", "raft": {"id": 77, "peer_urls": ["https://10.0.0.2:7401"]}}]"#;
        assert_eq!(find_member_id(output, "https://10.0.0.2:7401"), Some(77));
        assert_eq!(find_member_id(output, "https://10.0.0.3:7401"), None);
        assert_eq!(parse_member_id("0x4d\n").unwrap(), 77);
        assert!(parse_member_id("").is_err());
    }

    #[test]
    fn admin_args_include_endpoints_and_credentials() {
        let auth_flags = [("--ca", PathBuf::from("ca.crt"))];
        let command = admin_args(&[[10, 0, 0, 1].into()], 7001, &auth_flags, &["member", "list"]);
        assert_eq!(command, ["--endpoints", "https://10.0.0.1:7001", "--ca", "ca.crt", "member", "list"]);
    }
}
