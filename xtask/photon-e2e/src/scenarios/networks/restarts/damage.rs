//! Deletes a port's interface, eBPF program and table rows behind PrismNET's back. Each must be repaired.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use tokio::time::timeout;

use super::super::testbed::{Echo, Guest, NetIdentity, Testbed, TrafficTag, contains_bytes};
use crate::{process::output, wait::wait_for};

/// The directory of pinned BPF objects, with a subdirectory per node.
const PINS: &str = "/sys/fs/bpf/prismnet";
/// The table that maps addresses to ports.
const TABLE: &str = "endpoints";
const PORT: u16 = 7_000;
const INTERFACE_REPAIR_TIMEOUT: Duration = Duration::from_secs(1);
const ROW_REPAIR_TIMEOUT: Duration = Duration::from_secs(10);
/// A reply normally takes less than a millisecond.
const REPLY_TIMEOUT: Duration = Duration::from_millis(20);

/// A row, as bpftool shows it.
#[derive(Debug, Deserialize)]
struct Row {
    key: Vec<String>,
}

/// Deletes each kind of state on the victim's node, and waits until `other` reaches the victim again. Returns
/// a summary of the repair times.
pub(super) async fn check_repairs(
    testbed: &Testbed,
    node: usize,
    victim: &Guest,
    other: &Guest,
) -> Result<String> {
    let _echo = Echo::start(victim, victim.socket_addr(false, PORT), TrafficTag::default())?;
    let port = testbed.port(victim.identity).await?;
    let device = format!("pn{}", port.id.rsplit('-').next().unwrap_or_default());
    testbed.run_on_node(node, &format!("ip link delete {device}"))?;
    let interface = time_until_reachable(other, victim, INTERFACE_REPAIR_TIMEOUT)
        .await
        .context("an interface was deleted")?;
    delete_program(testbed, node, &device)?;
    let program = time_until_reachable(other, victim, INTERFACE_REPAIR_TIMEOUT)
        .await
        .context("a program was deleted")?;
    delete_rows(node, victim.identity)?;
    let rows = time_until_reachable(other, victim, ROW_REPAIR_TIMEOUT).await.context("rows were deleted")?;
    let [interface, program, rows] = [interface, program, rows].map(|elapsed| elapsed.as_millis());
    Ok(format!(
        "an interface was back after {interface} ms, a program after {program} ms, and rows after {rows} ms"
    ))
}

async fn time_until_reachable(from: &Guest, to: &Guest, time_limit: Duration) -> Result<Duration> {
    let start = Instant::now();
    let socket = from.bind_udp(from.socket_addr(false, 0))?;
    let probe = async || {
        socket.send_to(b"?", to.socket_addr(false, PORT)).await.ok()?;
        timeout(REPLY_TIMEOUT, socket.recv(&mut [0])).await.ok()?.ok().map(drop)
    };
    wait_for("a guest to be reached again", time_limit, probe).await?;
    Ok(start.elapsed())
}

/// Detaches an interface's program by deleting its pinned link, whose name ends with the interface index.
fn delete_program(testbed: &Testbed, node: usize, device: &str) -> Result<()> {
    let link = testbed.run_on_node(node, &format!("ip -o link show dev {device}"))?;
    let (index, _) = link.split_once(':').context("ip shows no interface index")?;
    let mut all_pins = pins(node)?.into_iter();
    let link_pin = all_pins.find(|pin| pin.to_string_lossy().ends_with(&format!("-{index}")));
    Ok(fs::remove_file(link_pin.context("the interface has no pinned link")?)?)
}

/// Deletes a node's rows for the victim's addresses, which are at least a tenth of the table.
fn delete_rows(node: usize, victim: NetIdentity) -> Result<()> {
    let table = pins(node)?.into_iter().find(|pin| pin.ends_with(TABLE)).context("there is no table")?;
    let dump = output(Command::new("bpftool").args(["-j", "map", "dump", "pinned"]).arg(&table))?;
    let rows: Vec<Row> = serde_json::from_str(&dump)?;
    let mut deleted = 0;
    for Row { key } in &rows {
        let bytes = key.iter().map(|byte| u8::from_str_radix(byte.trim_start_matches("0x"), 16));
        let bytes = bytes.collect::<Result<Vec<_>, _>>()?;
        if contains_bytes(&bytes, &victim.ipv4().octets()) || contains_bytes(&bytes, &victim.ipv6().octets())
        {
            let mut delete = Command::new("bpftool");
            output(delete.args(["map", "delete", "pinned"]).arg(&table).arg("key").args(key))?;
            deleted += 1;
        }
    }
    ensure!(10 * deleted >= rows.len(), "only {deleted} of {} rows were deleted", rows.len());
    Ok(())
}

pub(super) fn pin_dir(node: usize) -> PathBuf {
    Path::new(PINS).join(format!("node-{}", node + 1))
}

/// Lists a node's pinned objects recursively.
fn pins(node: usize) -> Result<Vec<PathBuf>> {
    let mut dirs = vec![pin_dir(node)];
    let mut pins = Vec::new();
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if path.is_dir() { dirs.push(path) } else { pins.push(path) }
        }
    }
    Ok(pins)
}
