//! `photon net encryption`: WireGuard between nodes.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Subcommand;
use photon_runtime::{
    operator::with_progress,
    output::{Output, Row, line},
};
use prismnet_proto::v1::{
    EncryptionMode, EncryptionStatus, GetEncryptionRequest, NodeEncryption, SetEncryptionRequest,
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{NotApplied, Session, check_response};

pub(super) const EXAMPLES: &str = "Examples:
  photon net encryption enable
  photon net encryption show
  photon net encryption disable";

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// Subcommands for encryption between nodes.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Test the tunnels between all nodes, then encrypt. Changes nothing if a node fails the test.
    #[command(alias = "on")]
    Enable {
        /// WireGuard's UDP port on all nodes. Default: the previous one, initially 7789.
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
        port: Option<u16>,
    },
    /// Return to plain VXLAN, for which the LAN must be trusted.
    #[command(alias = "off")]
    Disable,
    /// Show the setting, and each node's public key and problems.
    Show,
}

#[derive(Debug, Serialize)]
struct NodeRow {
    name: String,
    implementation: String,
    public_key: String,
    problem: String,
}

impl From<NodeEncryption> for NodeRow {
    fn from(NodeEncryption { name, public_key, implementation, problem }: NodeEncryption) -> Self {
        Self { name, implementation, public_key, problem }
    }
}

impl Row for NodeRow {
    const COLUMNS: &'static [&'static str] = &["NODE", "IMPLEMENTATION", "PUBLIC KEY", "PROBLEM"];

    fn cells(&self) -> Vec<String> {
        let cells = [&self.name, &self.implementation, &self.public_key, &self.problem];
        cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell.clone() }).into()
    }
}

pub(super) async fn run(command: Command, session: &Session) -> Result<()> {
    let status = match command {
        Command::Enable { port } => set(true, port, session).await?,
        Command::Disable => set(false, None, session).await?,
        Command::Show => get(session).await?,
    };
    print(status, session.output)
}

async fn get(session: &Session) -> Result<EncryptionStatus> {
    let response = session.client.encryption().get_encryption(session.request(GetEncryptionRequest {})).await;
    check_response(response, || "the state of encryption is unknown".to_owned())
}

async fn set(enabled: bool, port: Option<u16>, session: &Session) -> Result<EncryptionStatus> {
    let request = SetEncryptionRequest { enabled: Some(enabled), port: port.map_or(0, u32::from) };
    let response = session.client.encryption().set_encryption(session.request(request)).await;
    check_response(response, || "could not change encryption".to_owned())?;
    with_progress(wait_until_applied(enabled, session), || "waiting for the nodes".to_owned()).await
}

async fn wait_until_applied(enabled: bool, session: &Session) -> Result<EncryptionStatus> {
    let deadline = Instant::now() + APPLY_TIMEOUT;
    loop {
        let status = get(session).await?;
        if enabled == (status.mode() == EncryptionMode::Off) {
            if status.failure.is_empty() {
                bail!("another command has changed the setting; see: photon net encryption show");
            }
            bail!("encryption stays off: {}", status.failure);
        }
        let pending = status.nodes.iter().filter(|node| !node.problem.is_empty());
        let problems: Vec<_> = pending.map(|node| format!("{}: {}", node.name, node.problem)).collect();
        if problems.is_empty() && status.mode() != EncryptionMode::Testing {
            return Ok(status);
        }
        if Instant::now() >= deadline {
            let message =
                format!("the setting is stored, but not in effect everywhere: {}", problems.join("; "));
            return Err(NotApplied(message).into());
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn print(status: EncryptionStatus, output: Output) -> Result<()> {
    let port = status.port;
    let (mode, summary) = match status.mode() {
        EncryptionMode::On => ("on", format!("on: WireGuard on UDP port {port}")),
        EncryptionMode::Testing => ("testing", format!("not on yet: the nodes are testing UDP port {port}")),
        EncryptionMode::Off => ("off", "off: the LAN between nodes must be trusted".to_owned()),
        EncryptionMode::Unspecified => ("unknown", "in a mode that this version does not know".to_owned()),
    };
    let nodes: Vec<_> = status.nodes.into_iter().map(NodeRow::from).collect();
    if output == Output::Json {
        let view =
            serde_json::json!({ "mode": mode, "port": port, "failure": status.failure, "nodes": nodes });
        return Ok(line(&serde_json::to_string_pretty(&view)?)?);
    }
    line(&format!("encryption is {summary}"))?;
    if !status.failure.is_empty() {
        line(&format!("the last attempt to switch it on failed: {}", status.failure))?;
    }
    if nodes.iter().any(|node| !node.public_key.is_empty() || !node.problem.is_empty()) {
        output.rows(&nodes)?;
    }
    Ok(())
}
