//! Delegates to `photon-e2e` and `flaredb-sim`. They link the servers and clients and are slow to compile, so
//! they are separate from xtask.

use std::{env, ffi::OsString, fs, process::Command};

use anyhow::{Context as _, Result};

use crate::{binaries, peers, workspace};

/// Runs the scenarios with development builds, or with release builds for `--release` and `--tier perf`.
pub(crate) fn e2e(arguments: &[OsString]) -> Result<()> {
    if let Some(index) = arguments.iter().position(|argument| argument == "--plant") {
        return plant(&[&arguments[..index], &arguments[index + 1..]].concat());
    }
    workspace::run(&mut e2e_command(arguments)?)
}

/// Builds the scenarios, and returns the command that runs them.
pub(crate) fn e2e_command(arguments: &[OsString]) -> Result<Command> {
    let (release, harness_args): (Vec<_>, Vec<_>) =
        arguments.iter().cloned().partition(|argument| argument == "--release");
    let is_perf = harness_args.iter().any(|argument| argument == "--tier=perf")
        || harness_args.windows(2).any(|pair| pair == ["--tier", "perf"]);
    let is_list = harness_args.iter().any(|argument| argument == "--list");
    let is_release = !is_list && (is_perf || !release.is_empty());
    // In a release build, share the executable with `cargo xtask bench`.
    let mut features = if is_release { vec!["bench"] } else { Vec::new() };
    // Without one of these options the gate runs, whereas `--list` shows all tiers.
    let selectors = ["--tier", "--filter", "--repro"];
    let is_selective = harness_args
        .iter()
        .any(|argument| selectors.iter().any(|name| argument.to_string_lossy().starts_with(name)));
    if !is_list && is_selective && needs_docker(harness(&features, is_release)?, &harness_args)? {
        features.push("containers");
    }
    let mut harness = harness(&features, is_release)?;
    harness.arg("run").args(harness_args).current_dir(workspace::root());
    Ok(harness)
}

/// Whether the arguments select a container scenario. Subcommands and invalid arguments list none.
fn needs_docker(mut harness: Command, arguments: &[OsString]) -> Result<bool> {
    let listing = harness.args(["run", "--list"]).args(arguments).output()?;
    Ok(String::from_utf8_lossy(&listing.stdout).contains("dockerd"))
}

/// Builds the servers with planted bugs, and checks that the scenarios detect each bug.
///
/// The binaries are copied to a separate directory and the normal ones are rebuilt at once, so that a buggy
/// binary is not run by mistake.
fn plant(arguments: &[OsString]) -> Result<()> {
    let build_dir = binaries::build_planted()?;
    let dir = workspace::target().join("planted");
    fs::create_dir_all(&dir)?;
    let services = ["chainfire", "fiberlb", "flaredb", "flashdns", "lightningstor", "plasmavmc", "prismnet"];
    for name in services.into_iter().chain(["photon", "photon-e2e", "plasmavmc-guard"]) {
        // Copy the file, because the next build would write through a link.
        fs::copy(build_dir.join(name), dir.join(name)).with_context(|| format!("{name} was not built"))?;
    }
    binaries::build_harness(&[], false)?;
    let mut command = Command::new(dir.join("photon-e2e"));
    workspace::run(command.arg("planted").args(arguments).current_dir(workspace::root()))
}

/// Runs a benchmark with release builds.
pub(crate) fn bench(arguments: &[OsString]) -> Result<()> {
    let (host_peers, arguments): (Vec<_>, Vec<_>) =
        arguments.iter().partition(|argument| *argument == "--host-peers");
    let has_peers =
        arguments.first().is_some_and(|first| peers::BENCHMARKS.iter().any(|name| *first == name));
    let mut harness = harness(&["bench"], true)?;
    if has_peers && host_peers.is_empty() {
        peers::prefer(&mut harness)?;
    }
    workspace::run(harness.arg("bench").args(arguments).current_dir(workspace::checkout()))
}

/// Runs the seeded simulation of FlareDB's replicas under faults.
///
/// It reuses the test build. Only `--plant` needs a separate build, with the planted bugs compiled in.
pub(crate) fn sim(arguments: &[OsString]) -> Result<()> {
    workspace::run(&mut sim_command(arguments)?)
}

/// Builds the simulation, and returns the command that runs it.
pub(crate) fn sim_command(arguments: &[OsString]) -> Result<Command> {
    let mut cargo = workspace::cargo()?;
    cargo.args(["build", "--locked", "--workspace", "--bin=flaredb-sim"]);
    if arguments.iter().any(|argument| argument.to_string_lossy().starts_with("--plant")) {
        cargo.arg("--features=flaredb-sim/planted");
    }
    workspace::run(&mut cargo)?;
    let program = workspace::target().join("debug/flaredb-sim");
    let mut command = Command::new(program);
    command.args(arguments).current_dir(workspace::root());
    Ok(command)
}

/// Builds the servers and `photon-e2e`, and returns the command that starts it.
fn harness(features: &[&str], release: bool) -> Result<Command> {
    let dir = binaries::build_harness(features, release)?;
    let mut command = Command::new(dir.join("photon-e2e"));
    // Scenarios call this program again. It must use the same build, and not wait for the lock that this
    // process holds.
    command.env("XTASK", env::current_exe()?).env("CARGO_TARGET_DIR", workspace::target());
    command.env("CARGO_MANIFEST_DIR", workspace::root().join("xtask/xtask"));
    // Some scenarios build an earlier release from the checkout.
    command.env("PHOTON_CHECKOUT", workspace::checkout()).envs(workspace::build_environment(release)?);
    Ok(command)
}
