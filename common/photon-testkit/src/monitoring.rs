//! Checks that dashboards and alerts use only existing metrics, and that a service's dashboard covers all its
//! metrics.

use std::{
    collections::BTreeSet,
    fs,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
};

/// Relative to the package directory, in which tests run.
const MONITORING_DIR: &str = "../../nix/monitoring";
/// The suffixes of histogram series that a dashboard may omit.
const OPTIONAL_SUFFIXES: [&str; 3] = ["_sum", "_count", "_created"];

/// Returns the raw HTTP response for `/metrics`.
pub fn scrape(admin: SocketAddr) -> String {
    let mut stream = TcpStream::connect(admin).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

/// Compares a process's metrics with `<service>-dashboard.json` and `alerts.yaml`. The caller must first
/// trigger any metrics that appear only after an event.
pub fn check(service: &str, admin: SocketAddr) {
    let text = scrape(admin);
    let exported = series(&text);
    let dashboard = fs::read_to_string(format!("{MONITORING_DIR}/{service}-dashboard.json")).unwrap();
    let alerts = fs::read_to_string(format!("{MONITORING_DIR}/alerts.yaml")).unwrap();
    let on_dashboard: BTreeSet<&str> = referenced_metrics(&dashboard, service).collect();
    let unknown: Vec<&str> = referenced_metrics(&alerts, service)
        .chain(on_dashboard.iter().copied())
        .filter(|name| !exported.contains(name))
        .collect();
    assert!(unknown.is_empty(), "{service} has no {unknown:?}");
    let is_optional = |name: &str| OPTIONAL_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
    let missing: Vec<&&str> = exported
        .difference(&on_dashboard)
        .filter(|name| has_service_prefix(name, service) && !is_optional(name))
        .collect();
    assert!(missing.is_empty(), "the dashboard of {service} does not show {missing:?}");
}

/// Returns the series names in a Prometheus text exposition.
fn series(text: &str) -> BTreeSet<&str> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split(['{', ' ']).next()).collect()
}

/// Returns the names in `text` of metrics that this service's process should export.
fn referenced_metrics<'a>(text: &'a str, service: &str) -> impl Iterator<Item = &'a str> {
    let tokens = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    tokens.filter(move |token| {
        let is_etcd_metric = service == "chainfire" && token.starts_with("etcd_");
        has_service_prefix(token, service) || is_etcd_metric || token.starts_with("process_")
    })
}

fn has_service_prefix(name: &str, service: &str) -> bool {
    name.strip_prefix(service).is_some_and(|rest| rest.starts_with('_'))
}
