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

/// Prints the endpoints and example commands. `stop_hint` explains how to stop the cloud.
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
    let commands = example_commands(layout, &photon.display().to_string());
    if !commands.is_empty() {
        lines.extend([String::new(), "Try:".to_owned()]);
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

/// Returns example commands, in the order in which to run them.
fn example_commands(layout: &Layout, photon: &str) -> Vec<String> {
    if layout.agent.is_some() {
        // A worker has no operator credentials.
        return Vec::new();
    }
    let mut lines = vec![format!("{photon} console"), format!("{photon} dns zone create example.org")];
    lines.push(format!("{photon} dns record create example.org www A 192.0.2.1"));
    if let Some(dns) = layout.dns {
        lines.push(format!("dig @127.0.0.1 -p {} www.example.org", dns.dns_port));
    }
    if !layout.storage.is_empty() {
        lines.push(format!("(umask 077; mkdir -p ~/.aws; {photon} storage key create >> ~/.aws/config)"));
        lines.push("aws --profile photon s3 mb s3://first-bucket".to_owned());
    }
    if !layout.balancers.is_empty() {
        lines.push("python3 -m http.server 8000 --bind 127.0.0.1 --directory \"$(mktemp -d)\" &".to_owned());
        lines.push(format!("{photon} lb create web --listen 8080 --member 127.0.0.1:8000"));
        lines.push("curl http://127.0.0.1:8080/".to_owned());
    }
    if !layout.nets.is_empty() {
        lines.push(format!("{photon} net create office --subnet 10.0.0.0/24"));
    }
    if layout.nets.iter().any(|net| net.has_machine) {
        lines.push("ip netns add web".to_owned());
        lines.push(format!("{photon} net plug --new office --namespace web"));
        lines.push("ip netns exec web ping -c 1 10.0.0.1".to_owned());
    }
    if layout.machine.is_some() {
        lines.push(format!("{photon} token create --join --voter"));
    }
    if layout.hosts.iter().any(|host| host.has_machine) {
        lines.push(format!("{photon} image import debian-13-genericcloud-amd64.qcow2 --name debian"));
        lines.push(format!("{photon} vm launch debian first --network office"));
        lines.push(format!("{photon} vm console first"));
    }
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
            "dig @127.0.0.1 -p 5300",
            "https://127.0.0.1:7203",
            "http://127.0.0.1:9876",
            "curl http://127.0.0.1:8080/",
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
        assert_eq!(text.lines().filter(|line| line.starts_with("  ")).count(), 10);
    }

    #[test]
    fn examples_match_node_capabilities() {
        let without_qemu = summary(true, false);
        let with_qemu = summary(true, true);
        assert!(without_qemu.contains("net plug") && without_qemu.contains("apt-get install qemu"));
        assert!(with_qemu.contains("vm console first") && !with_qemu.contains("do not run"));
    }

    #[test]
    fn examples_publish_no_files_and_keep_the_key_private() {
        let paths = Paths { data: "/cloud".into(), configs: "/cloud/config".into() };
        let commands = example_commands(&plan::layout(&paths, 1, true, true), "photon");
        let find_command = |word| commands.iter().find(|command| command.contains(word)).unwrap();
        assert!(find_command("http.server").contains("--bind 127.0.0.1 --directory \"$(mktemp -d)\""));
        assert!(find_command("key create").starts_with("(umask 077; mkdir -p ~/.aws; "));
    }
}
