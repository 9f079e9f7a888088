//! Somebody deletes what PrismNET has made for a port: its interface, its program, its rows. All of that comes back.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use tokio::time::timeout;

use super::super::testbed::{Echo, Guest, Station, Testbed, Voice, holds};
use crate::{process::output, wait::wait_for};

/// Where the kernel keeps what machines have told it, by their names.
const PINS: &str = "/sys/fs/bpf/prismnet";
/// The table that says who has which address.
const TABLE: &str = "endpoints";
const PORT: u16 = 7_000;
const INTERFACES_WITHIN: Duration = Duration::from_secs(1);
const ROWS_WITHIN: Duration = Duration::from_secs(10);
/// An answer takes less than a millisecond.
const ANSWERED_SOON: Duration = Duration::from_millis(20);

/// A row, as bpftool shows it.
#[derive(Debug, Deserialize)]
struct Row {
    key: Vec<String>,
}

/// Deletes one after the other at the victim's machine. Each time, another guest reaches it soon again. Returns how soon, in words.
pub(super) async fn is_repaired(
    site: &Testbed,
    machine: usize,
    victim: &Guest,
    other: &Guest,
) -> Result<String> {
    let _echo = Echo::start(victim, victim.at(false, PORT), Voice::default())?;
    let port = site.port(victim.station).await?;
    let device = format!("pn{}", port.id.rsplit('-').next().unwrap_or_default());
    site.on(machine, &format!("ip link delete {device}"))?;
    let interface = reached(other, victim, INTERFACES_WITHIN).await.context("an interface was deleted")?;
    delete_program(site, machine, &device)?;
    let program = reached(other, victim, INTERFACES_WITHIN).await.context("a program was deleted")?;
    delete_rows(machine, victim.station)?;
    let rows = reached(other, victim, ROWS_WITHIN).await.context("rows were deleted")?;
    let [interface, program, rows] = [interface, program, rows].map(|took| took.as_millis());
    Ok(format!(
        "an interface was back after {interface} ms, a program after {program} ms, and rows after {rows} ms"
    ))
}

/// How long it takes until one guest is answered by another one.
async fn reached(from: &Guest, to: &Guest, at_most: Duration) -> Result<Duration> {
    let began = Instant::now();
    let socket = from.datagrams(from.at(false, 0))?;
    let asked = async || {
        socket.send_to(b"?", to.at(false, PORT)).await.ok()?;
        timeout(ANSWERED_SOON, socket.recv(&mut [0])).await.ok()?.ok().map(drop)
    };
    wait_for("a guest to be reached again", at_most, asked).await?;
    Ok(began.elapsed())
}

/// Takes the program away from an interface: the file that keeps it there ends with the interface's number.
fn delete_program(site: &Testbed, machine: usize, device: &str) -> Result<()> {
    let shown = site.on(machine, &format!("ip -o link show dev {device}"))?;
    let (number, _) = shown.split_once(':').context("ip shows no number")?;
    let mut kept = pins(machine)?.into_iter();
    let kept = kept.find(|pin| pin.to_string_lossy().ends_with(&format!("-{number}")));
    Ok(fs::remove_file(kept.context("no file keeps the program of an interface")?)?)
}

/// Deletes what a machine knows of the victim's addresses, which is a tenth of a table.
fn delete_rows(machine: usize, victim: Station) -> Result<()> {
    let table = pins(machine)?.into_iter().find(|pin| pin.ends_with(TABLE)).context("there is no table")?;
    let listed = output(Command::new("bpftool").args(["-j", "map", "dump", "pinned"]).arg(&table))?;
    let rows: Vec<Row> = serde_json::from_str(&listed)?;
    let mut deleted = 0;
    for Row { key } in &rows {
        let bytes = key.iter().map(|byte| u8::from_str_radix(byte.trim_start_matches("0x"), 16));
        let bytes = bytes.collect::<Result<Vec<_>, _>>()?;
        if holds(&bytes, &victim.ipv4().octets()) || holds(&bytes, &victim.ipv6().octets()) {
            let mut delete = Command::new("bpftool");
            output(delete.args(["map", "delete", "pinned"]).arg(&table).arg("key").args(key))?;
            deleted += 1;
        }
    }
    ensure!(10 * deleted >= rows.len(), "only {deleted} of {} rows were deleted", rows.len());
    Ok(())
}

/// Where the kernel keeps what a machine has told it.
pub(super) fn folder(machine: usize) -> PathBuf {
    Path::new(PINS).join(format!("node-{}", machine + 1))
}

/// All files there.
fn pins(machine: usize) -> Result<Vec<PathBuf>> {
    let mut folders = vec![folder(machine)];
    let mut pins = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.is_dir() { folders.push(path) } else { pins.push(path) }
        }
    }
    Ok(pins)
}
