//! Adds a machine's nodes to the clusters of FlareDB and ChainFire, by the commands that operators have for it.
//!
//! ChainFire gives a node its number before it starts; FlareDB takes one that runs. How far it is, is written down, so that the next start goes
//! on where this one was interrupted.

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
    machine::{Machine, Part},
    paths::Paths,
    signals,
};

/// Ports of the nodes, the same on every machine.
const CLIENTS: u16 = 2379;
const PEERS: u16 = 7401;
const DATABASE: u16 = 7001;
/// How long a new node may take to answer.
const ANSWER_WITHIN_S: &str = "60";
const JOIN_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Gets a new voter its number in ChainFire.
///
/// # Errors
/// When ChainFire does not answer, or refuses it.
pub(crate) fn register(place: &Paths, binaries: &Binaries) -> Result<()> {
    let Some(mut machine) = Machine::read(place)? else { return Ok(()) };
    let Part::Voter { member: None, is_added } = machine.part else { return Ok(()) };
    let chainfire = |words: &[&str]| {
        let who = credentials(place);
        binaries.run("chainfire", &command(&machine.voters, CLIENTS, &who, words))
    };
    let own = url(machine.address, PEERS);
    // An earlier start may have been interrupted before it has written the number down.
    let member = patiently(|| match known(&chainfire(&["--output", "json", "member", "list"])?, &own) {
        Some(member) => Ok(member),
        None => number(&chainfire(&["member", "add", &own])?),
    })?;
    machine.part = Part::Voter { member: Some(member), is_added };
    machine.write(place)
}

/// Has FlareDB take the node of a new voter, which runs.
///
/// # Errors
/// When the node does not answer, or the others refuse it.
pub(crate) fn add_database(place: &Paths, binaries: &Binaries) -> Result<()> {
    let Some(mut machine) = Machine::read(place)? else { return Ok(()) };
    let Part::Voter { member, is_added: false } = machine.part else { return Ok(()) };
    remark("this node gets the data of FlareDB");
    let (number, own) = (machine.number.to_string(), url(machine.address, DATABASE));
    let words = ["--timeout-s", ANSWER_WITHIN_S, "member", "add", &number, &own];
    patiently(|| binaries.run("flaredb", &command(&machine.voters, DATABASE, &credentials(place), &words)))?;
    machine.part = Part::Voter { member, is_added: true };
    machine.write(place)
}

/// A cluster takes one new member at a time, and others may be joining.
fn patiently<T>(attempt: impl Fn() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(_) if started.elapsed() < JOIN_TIMEOUT && !signals::has_come() => sleep(RETRY_PAUSE),
            done => return done.context("this node is not a voter yet; `photon up` continues from here"),
        }
    }
}

/// Who calls: the operator of the cloud, from a process of this machine.
fn credentials(place: &Paths) -> Vec<(&'static str, PathBuf)> {
    let file = |name| place.pki().join(name);
    vec![
        ("--ca", file("ca.crt")),
        ("--cert", file("chainfire-agent-1.crt")),
        ("--key", file("chainfire-agent-1.key")),
        ("--token-file", file("admin.token")),
    ]
}

/// A command to the nodes of other machines.
fn command(others: &[IpAddr], port: u16, who: &[(&str, PathBuf)], words: &[&str]) -> Vec<String> {
    let urls: Vec<_> = others.iter().map(|other| url(*other, port)).collect();
    let mut command = vec!["--endpoints".to_owned(), urls.join(",")];
    for (option, file) in who {
        command.extend([(*option).to_owned(), file.display().to_string()]);
    }
    command.extend(words.iter().map(|&word| word.to_owned()));
    command
}

fn url(address: IpAddr, port: u16) -> String {
    format!("https://{}", std::net::SocketAddr::new(address, port))
}

/// The number of the member that has this URL, by what `chainfire member list` has printed.
fn known(printed: &str, url: &str) -> Option<u64> {
    let rows: Vec<Value> = serde_json::from_str(printed).ok()?;
    let is_own = |row: &&Value| {
        row["raft"]["peer_urls"].as_array().is_some_and(|urls| urls.iter().any(|known| known == url))
    };
    rows.iter().find(is_own)?["raft"]["id"].as_u64()
}

/// The number that `chainfire member add` has printed.
fn number(printed: &str) -> Result<u64> {
    let digits = printed.trim().trim_start_matches("0x");
    u64::from_str_radix(digits, 16)
        .with_context(|| format!("ChainFire has answered {printed:?}, and no number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_known_by_its_url_and_its_number_is_read_as_it_is_printed() {
        let printed = r#"[{"name": "m1", "raft": {"id": 1, "peer_urls": ["https://10.0.0.1:7401"]}}, {"name": "m9", "raft": null},
            {"name": "", "raft": {"id": 77, "peer_urls": ["https://10.0.0.2:7401"]}}]"#;
        assert_eq!(known(printed, "https://10.0.0.2:7401"), Some(77));
        assert_eq!(known(printed, "https://10.0.0.3:7401"), None);
        assert_eq!(number("0x4d\n").unwrap(), 77);
        assert!(number("").is_err());
    }

    #[test]
    fn others_are_asked_as_an_operator_asks() {
        let who = [("--ca", PathBuf::from("ca.crt"))];
        let command = command(&[[10, 0, 0, 1].into()], 7001, &who, &["member", "list"]);
        assert_eq!(command, ["--endpoints", "https://10.0.0.1:7001", "--ca", "ca.crt", "member", "list"]);
    }
}
