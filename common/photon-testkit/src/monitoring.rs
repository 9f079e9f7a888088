//! Dashboards and alerts name only metrics that there are, and the dashboard of a service shows all of its own.

use std::{
    collections::BTreeSet,
    fs,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
};

/// From a package's folder, in which tests run.
const FOLDER: &str = "../../nix/monitoring";
/// Parts of a histogram that a dashboard can do without.
const PARTS: [&str; 3] = ["_sum", "_count", "_created"];

/// What a process answers at `/metrics`.
pub fn scrape(admin: SocketAddr) -> String {
    let mut stream = TcpStream::connect(admin).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

/// Compares what a process of the service shows with `<service>-dashboard.json` and `alerts.yaml`. Metrics that are told only once
/// something has happened have to be there already.
pub fn check(service: &str, admin: SocketAddr) {
    let text = scrape(admin);
    let there = series(&text);
    let dashboard = fs::read_to_string(format!("{FOLDER}/{service}-dashboard.json")).unwrap();
    let alerts = fs::read_to_string(format!("{FOLDER}/alerts.yaml")).unwrap();
    let shown: BTreeSet<&str> = names(&dashboard, service).collect();
    let unknown: Vec<&str> =
        names(&alerts, service).chain(shown.iter().copied()).filter(|name| !there.contains(name)).collect();
    assert!(unknown.is_empty(), "{service} has no {unknown:?}");
    let is_part = |name: &str| PARTS.iter().any(|part| name.ends_with(part));
    let hidden: Vec<&&str> =
        there.difference(&shown).filter(|name| is_of(name, service) && !is_part(name)).collect();
    assert!(hidden.is_empty(), "the dashboard of {service} does not show {hidden:?}");
}

/// The names of the series of an exposition.
fn series(text: &str) -> BTreeSet<&str> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split(['{', ' ']).next()).collect()
}

/// The metrics of a process of this service that a text names.
fn names<'a>(text: &'a str, service: &str) -> impl Iterator<Item = &'a str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(move |word| {
        let is_etcds = service == "chainfire" && word.starts_with("etcd_");
        is_of(word, service) || is_etcds || word.starts_with("process_")
    })
}

fn is_of(name: &str, service: &str) -> bool {
    name.strip_prefix(service).is_some_and(|rest| rest.starts_with('_'))
}
