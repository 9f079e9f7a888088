//! Runs the Autobahn WebSocket test suite against a server, both directly and through a load balancer.

use std::{collections::BTreeMap, fs, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use tokio::net::TcpStream;

use super::{super::openstack::venv, NAME, Run, print_note};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::Process,
    wait::wait_for,
};

const PACKAGES: [&str; 2] = ["kosoku==0.1.0", "websockets==15.0.1"];
const SERVER: &str = include_str!("websockets/echo.py");
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// The test groups for large messages and compression, which take far longer than the others.
const SLOW_GROUPS: [&str; 3] = ["9.*", "12.*", "13.*"];

/// A subset of the test cases.
#[derive(Debug, Clone, Copy)]
struct Cases {
    /// The kosoku option that includes or excludes the slow groups.
    option: &'static str,
    count: usize,
}

/// Autobahn's verdict on a test case and on its closing handshake.
#[derive(Debug, Clone, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
struct Verdict {
    behavior: String,
    behavior_close: String,
}

type Verdicts = BTreeMap<String, Verdict>;

/// Some cases have two possible outcomes even without a load balancer, depending on how the input is
/// segmented. The suite is therefore repeated while verdicts differ.
const ROUNDS_MAX: usize = 4;

/// Runs the cases against the server on `port`.
fn run_cases(venv: &Path, dir: &Path, port: u16, Cases { option, count }: Cases) -> Result<Verdicts> {
    let reports = format!("reports-{port}");
    let server = format!("127.0.0.1:{port}");
    let mut command = Command::new(venv.join("bin/kosoku"));
    command
        .args(SLOW_GROUPS.iter().flat_map(|group| [option, group]))
        .args(["-p", "4", "-o", &reports, &server]);
    // Ignore the exit status: kosoku fails if any case does, and some fail even without a load balancer.
    let output = command.current_dir(dir).output().context("kosoku cannot be run")?;
    let index = fs::read_to_string(dir.join(reports).join("index.json"));
    let index = index.with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
    let servers: BTreeMap<String, Verdicts> = serde_json::from_str(&index)?;
    let verdicts = servers.into_values().next().context("the report lists no server")?;
    ensure!(verdicts.len() == count, "{} cases ran instead of {count}", verdicts.len());
    Ok(verdicts)
}

/// Runs all cases except the slow groups.
pub(in crate::scenarios) async fn autobahn_verdicts_match_through_load_balancer(run: Run) -> Result<()> {
    compare(run, Cases { option: "-x", count: 247 }).await
}

/// Runs the slow groups.
pub(in crate::scenarios) async fn autobahn_large_and_compressed_verdicts_match(run: Run) -> Result<()> {
    compare(run, Cases { option: "-i", count: 270 }).await
}

async fn compare(run: Run, cases: Cases) -> Result<()> {
    let venv = venv(&PACKAGES)?;
    let free_ports = ports::free(2)?;
    let server_port = free_ports[0];
    let listener_port = free_ports[1];
    let script = run.dir.join("echo.py");
    fs::write(&script, SERVER)?;
    let python = venv.join("bin/python").display().to_string();
    let args = [script.display().to_string(), server_port.to_string()];
    let server = Process::start(&python, &args, &run.dir.join("echo.log"))?;
    let is_listening = async || TcpStream::connect(("127.0.0.1", server_port)).await.ok().map(drop);
    wait_for("the server to listen", START_TIMEOUT, is_listening).await.with_context(|| server.log_tail())?;

    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let member = format!("127.0.0.1:{server_port}");
    cloud.photon(&["lb", "create", NAME, "--listen", &listener_port.to_string(), "--member", &member])?;
    let mut direct = Vec::new();
    let mut proxied = Vec::new();
    let mismatches = loop {
        direct.push(run_cases(&venv, &run.dir, server_port, cases)?);
        proxied.push(run_cases(&venv, &run.dir, listener_port, cases)?);
        let verdicts_for = |rounds: &[Verdicts], case: &String| -> Vec<Option<Verdict>> {
            rounds.iter().map(|round| round.get(case).cloned()).collect()
        };
        let cases =
            direct[0].keys().map(|case| (case, verdicts_for(&direct, case), verdicts_for(&proxied, case)));
        let mismatches: Vec<String> = cases
            .filter(|(_, direct, proxied)| !direct.iter().any(|verdict| proxied.contains(verdict)))
            .map(|(case, direct, proxied)| format!("{case}: {direct:?}, but {proxied:?}"))
            .collect();
        if mismatches.is_empty() || direct.len() == ROUNDS_MAX {
            break mismatches;
        }
    };
    let passed = proxied[0].values().filter(|verdict| verdict.behavior == "OK").count();
    let total = cases.count;
    let differing = mismatches.len();
    print_note(&format!(
        "of {total} cases, {differing} have a different verdict through the load balancer, and {passed} are OK"
    ));
    ensure!(mismatches.is_empty(), "verdicts differ:\n{}", mismatches.join("\n"));
    Ok(())
}
