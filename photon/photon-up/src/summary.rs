//! The startup summary: endpoints and next steps.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use photon_runtime::{health::Warning, output::line};

use crate::{deployment::Deployment, layout::Layout, readiness};

/// LightningSTOR's warnings that a join or a new directory can cause.
const DISK_WARNINGS: [&str; 2] = ["storage-copies", "disk-unused"];

/// Prints the endpoints and the next steps. `stop_hint` explains how to stop the cloud.
pub(crate) fn show(deployment: &Deployment, elapsed: Duration, stop_hint: &str) -> io::Result<()> {
    let photon = relative_to_cwd(&deployment.binaries.cli_command());
    let mut summary = render_summary(&deployment.layout, &photon, elapsed, stop_hint);
    for storage in &deployment.layout.storage {
        let reasons = DISK_WARNINGS.map(|kind| readiness::condition_reason(storage.admin_port, kind));
        for Warning { problem, fix, .. } in
            reasons.iter().flatten().filter_map(|reason| Warning::parse(reason))
        {
            summary = format!("{summary}\nWarning: {problem}; {fix}");
        }
    }
    line(&summary)?;
    let mut unready =
        deployment.layout.processes().into_iter().filter(|process| !readiness::is_ready(process.admin_port));
    unready.try_for_each(|process| {
        line(&format!("Warning: {} is not ready; see `photon status`.", process.name))
    })
}

fn render_summary(layout: &Layout, photon: &Path, elapsed: Duration, stop_hint: &str) -> String {
    let mut lines = vec![format!("PhotonCloud is up after {:.1} s", elapsed.as_secs_f64()), String::new()];
    lines.extend(align_columns(&endpoints(layout)));
    let commands = next_steps(layout, &photon.display().to_string());
    if !commands.is_empty() {
        lines.extend([String::new(), "Next steps, in any order:".to_owned()]);
        lines.extend(commands.into_iter().map(|command| format!("  {command}")));
    }
    let notes: Vec<_> = unavailable_features(layout).collect();
    if !notes.is_empty() {
        lines.push(String::new());
        lines.extend(notes.into_iter().map(str::to_owned));
    }
    lines
        .extend([String::new(), format!("Data: {}. {stop_hint}", relative_to_cwd(&layout.folder).display())]);
    lines.join("\n")
}

/// Returns a table row for each process, and for the console, DNS and each compatibility API.
fn endpoints(layout: &Layout) -> Vec<[String; 3]> {
    let mut rows = vec![["PROCESS", "ENDPOINT", "METRICS AND HEALTH"].map(str::to_owned)];
    for process in layout.processes() {
        let health = format!("http://127.0.0.1:{}/readyz", process.admin_port);
        rows.push([process.name, process.endpoint, health]);
    }
    let mut add = |name: &str, process: &str, default_endpoint: String| {
        rows.push([
            name.to_owned(),
            configured_endpoint(layout, process, name).unwrap_or(default_endpoint),
            String::new(),
        ]);
    };
    if let Some(port) = layout.console_port {
        add("console", "photon-join", format!("http://127.0.0.1:{port}"));
    }
    if let Some(dns) = layout.dns {
        add("dns", "flashdns", format!("127.0.0.1:{} (UDP and TCP)", dns.dns_port));
    }
    if let Some(storage) = layout.storage.first() {
        add("s3", "lightningstor", format!("http://127.0.0.1:{}", storage.s3_port));
    }
    if let Some(balancer) = layout.balancers.first() {
        add("octavia", "fiberlb", format!("http://127.0.0.1:{}", balancer.octavia_port));
    }
    if let Some(net) = layout.nets.first() {
        add("neutron", "prismnet", format!("http://127.0.0.1:{}", net.neutron_port));
    }
    if let Some(host) = layout.hosts.first().filter(|_| !layout.storage.is_empty()) {
        add("ec2", "plasmavmc", format!("http://127.0.0.1:{}", host.ec2_port));
    }
    rows
}

/// Reads an API's endpoint from its section in the process's configuration file.
fn configured_endpoint(layout: &Layout, process: &str, api: &str) -> Option<String> {
    let config: toml::Table = std::fs::read_to_string(layout.config(process)).ok()?.parse().ok()?;
    let section = config.get(api)?;
    let text = |key| section.get(key).and_then(toml::Value::as_str);
    Some(match (text("tls_listen"), text("listen")) {
        (None, Some(address)) if text("tls") == Some("off") || api == "console" => {
            format!("http://{address}")
        }
        (Some(address), _) | (None, Some(address)) => format!("https://{address}"),
        (None, None) => format!("{} (UDP and TCP)", section.get("listen")?.as_array()?.last()?.as_str()?),
    })
}

/// Returns commands that work in any order.
fn next_steps(layout: &Layout, photon: &str) -> Vec<String> {
    if layout.agent.is_some() {
        // A worker has no operator credentials.
        return Vec::new();
    }
    let mut lines = vec![format!("{photon} console")];
    if layout.hosts.iter().any(|host| host.has_machine) {
        lines.push(format!("{photon} vm launch debian:13 web && {photon} vm ssh web"));
    } else {
        lines.push(format!("{photon} dns zone create example.org"));
    }
    if !layout.storage.is_empty() {
        lines.push(format!("(umask 077; mkdir -p ~/.aws; {photon} storage key create >> ~/.aws/config)"));
    }
    lines.push(format!("{photon} export > cloud.toml && {photon} apply cloud.toml --adopt"));
    lines
}

/// Returns a note for each feature that is unavailable on this node.
fn unavailable_features(layout: &Layout) -> impl Iterator<Item = &'static str> {
    let attaches_ports = layout.nets.iter().all(|net| net.has_machine);
    let runs_instances = layout.hosts.iter().all(|host| host.has_machine);
    let network_note = "Networks can be created, but ports cannot be attached on this node: that needs root.";
    let instance_note = if attaches_ports {
        "Virtual machines do not run on this node: QEMU is not installed (apt-get install qemu-system-x86 qemu-utils)."
    } else {
        "Virtual machines do not run on this node: that needs root."
    };
    let notes = [(!attaches_ports, network_note), (!runs_instances, instance_note)];
    notes.into_iter().filter_map(|(is_missing, note)| is_missing.then_some(note))
}

fn align_columns(rows: &[[String; 3]]) -> impl Iterator<Item = String> {
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let first = width(0);
    let second = width(1);
    rows.iter().map(move |[a, b, c]| format!("{a:first$}  {b:second$}  {c}").trim_end().to_owned())
}

/// Returns `path` relative to the current directory if it is inside it, otherwise unchanged.
fn relative_to_cwd(path: &Path) -> PathBuf {
    let relative =
        std::env::current_dir().ok().and_then(|cwd| path.strip_prefix(cwd).ok().map(Path::to_owned));
    relative.unwrap_or_else(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{paths::Paths, plan};

    fn summary(attaches_ports: bool, runs_instances: bool) -> String {
        let paths = Paths { data: "/cloud".into(), configs: "/cloud/config".into() };
        let layout = plan::layout(&paths, 1, attaches_ports, runs_instances);
        render_summary(&layout, Path::new("photon"), Duration::from_millis(1234), "Ctrl-C stops everything.")
    }

    #[test]
    fn summary_lists_endpoints_and_example_commands() {
        let text = summary(false, false);
        for part in [
            "1.2 s",
            "https://127.0.0.1:2379",
            "https://127.0.0.1:7001",
            "https://127.0.0.1:7201",
            "http://127.0.0.1:9000",
            "http://127.0.0.1:7280",
            "127.0.0.1:5300",
            "https://127.0.0.1:7203",
            "http://127.0.0.1:9876",
            "https://127.0.0.1:7204",
            "http://127.0.0.1:9696",
            "https://127.0.0.1:7205",
            "http://127.0.0.1:8773",
            "ports cannot be attached on this node: that needs root",
            "do not run on this node: that needs root",
            "Data: /cloud. Ctrl-C stops everything.",
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
        assert_eq!(text.lines().filter(|line| line.starts_with("  ")).count(), 4);
    }

    #[test]
    fn examples_match_node_capabilities() {
        let without_qemu = summary(true, false);
        let with_qemu = summary(true, true);
        assert!(!without_qemu.contains("vm launch") && without_qemu.contains("apt-get install qemu"));
        assert!(with_qemu.contains("vm ssh web") && !with_qemu.contains("do not run"));
    }

    #[test]
    fn next_steps_keep_the_key_private() {
        assert!(summary(true, true).contains("(umask 077; mkdir -p ~/.aws; photon storage key create"));
    }
}
