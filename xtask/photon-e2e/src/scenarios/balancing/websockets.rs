//! Autobahn's cases for WebSocket servers, once at a server itself and once through a load balancer.

use std::{collections::BTreeMap, fs, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use tokio::net::TcpStream;

use super::{super::openstack::venv, NAME, Run, say};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::Process,
    wait::wait_for,
};

const PACKAGES: [&str; 2] = ["kosoku==0.1.0", "websockets==15.0.1"];
const SERVER: &str = include_str!("websockets/echo.py");
const STARTED_AT_MOST: Duration = Duration::from_secs(20);
/// The groups about large messages and compression, which take far longer than all others.
const LONG: [&str; 3] = ["9.*", "12.*", "13.*"];

/// Some of the cases.
#[derive(Debug, Clone, Copy)]
struct Cases {
    /// Kosoku's option that includes the long groups, or leaves them out.
    option: &'static str,
    count: usize,
}

/// How a server has behaved in a case, and in the end of its connection.
#[derive(Debug, Clone, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
struct Verdict {
    behavior: String,
    behavior_close: String,
}

type Verdicts = BTreeMap<String, Verdict>;

/// Some cases end in two ways at the server itself, as what it gets comes together or in parts. So those that differ are played again.
const ROUNDS: usize = 4;

/// Plays the cases with the server at a port.
fn judge(venv: &Path, folder: &Path, port: u16, Cases { option, count }: Cases) -> Result<Verdicts> {
    let (reports, server) = (format!("reports-{port}"), format!("127.0.0.1:{port}"));
    let mut cases = Command::new(venv.join("bin/kosoku"));
    cases.args(LONG.iter().flat_map(|group| [option, group])).args(["-p", "4", "-o", &reports, &server]);
    // It ends with an error if a case fails, which some do at the server itself.
    let ran = cases.current_dir(folder).output().context("kosoku cannot be run")?;
    let index = fs::read_to_string(folder.join(reports).join("index.json"));
    let index = index.with_context(|| String::from_utf8_lossy(&ran.stderr).into_owned())?;
    let servers: BTreeMap<String, Verdicts> = serde_json::from_str(&index)?;
    let verdicts = servers.into_values().next().context("no server was judged")?;
    ensure!(verdicts.len() == count, "{} cases were played instead of {count}", verdicts.len());
    Ok(verdicts)
}

/// None differs.
pub(in crate::scenarios) async fn cases_of_autobahn_end_the_same_through_a_load_balancer(
    run: Run,
) -> Result<()> {
    compare(run, Cases { option: "-x", count: 247 }).await
}

/// The rest of the cases.
pub(in crate::scenarios) async fn large_and_compressed_messages_of_autobahn_end_the_same(
    run: Run,
) -> Result<()> {
    compare(run, Cases { option: "-i", count: 270 }).await
}

async fn compare(run: Run, cases: Cases) -> Result<()> {
    let venv = venv(&PACKAGES)?;
    let free = ports::free(2)?;
    let (own, listen) = (free[0], free[1]);
    let script = run.folder.join("echo.py");
    fs::write(&script, SERVER)?;
    let python = venv.join("bin/python").display().to_string();
    let words = [script.display().to_string(), own.to_string()];
    let server = Process::start(&python, &words, &run.folder.join("echo.log"))?;
    let reached = async || TcpStream::connect(("127.0.0.1", own)).await.ok().map(drop);
    wait_for("the server to listen", STARTED_AT_MOST, reached).await.with_context(|| server.last_words())?;

    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.folder, layout).await?;
    let member = format!("127.0.0.1:{own}");
    cloud.photon(&["lb", "create", NAME, "--listen", &listen.to_string(), "--member", &member])?;
    let (mut direct, mut through) = (Vec::new(), Vec::new());
    let others = loop {
        direct.push(judge(&venv, &run.folder, own, cases)?);
        through.push(judge(&venv, &run.folder, listen, cases)?);
        let of = |rounds: &[Verdicts], case: &String| -> Vec<Option<Verdict>> {
            rounds.iter().map(|round| round.get(case).cloned()).collect()
        };
        let cases = direct[0].keys().map(|case| (case, of(&direct, case), of(&through, case)));
        let others: Vec<String> = cases
            .filter(|(_, direct, through)| !direct.iter().any(|verdict| through.contains(verdict)))
            .map(|(case, direct, through)| format!("{case}: {direct:?}, but {through:?}"))
            .collect();
        if others.is_empty() || direct.len() == ROUNDS {
            break others;
        }
    };
    let passed = through[0].values().filter(|verdict| verdict.behavior == "OK").count();
    let (all, differing) = (cases.count, others.len());
    say(&format!(
        "of {all} cases, {differing} have another verdict through the load balancer, and {passed} are OK"
    ));
    ensure!(others.is_empty(), "other verdicts:\n{}", others.join("\n"));
    Ok(())
}
