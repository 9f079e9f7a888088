//! Hands over to programs that link servers or clients and take long to compile, so that xtask itself does not:
//! `photon-e2e` and `flaredb-sim`.

use std::{env, ffi::OsString, fs, process::Command};

use anyhow::{Context as _, Result};

use crate::{binaries, workspace};

/// Runs the scenarios: the processes are those of the development profile, or with `--release` or `--tier perf` those of a release.
///
/// # Errors
/// When a scenario failed, or nothing could be built.
pub(crate) fn e2e(arguments: &[OsString]) -> Result<()> {
    if let Some(place) = arguments.iter().position(|argument| argument == "--plant") {
        return plant(&[&arguments[..place], &arguments[place + 1..]].concat());
    }
    workspace::run(&mut e2e_command(arguments)?)
}

/// Builds the scenarios, and returns the command that runs them.
pub(crate) fn e2e_command(arguments: &[OsString]) -> Result<Command> {
    let (release, others): (Vec<_>, Vec<_>) =
        arguments.iter().cloned().partition(|argument| argument == "--release");
    let is_perf = others.iter().any(|argument| argument == "--tier=perf")
        || others.windows(2).any(|pair| pair == ["--tier", "perf"]);
    let is_list = others.iter().any(|argument| argument == "--list");
    let is_release = !is_list && (is_perf || !release.is_empty());
    // In a release build, share the executable with `cargo xtask bench`.
    let mut features = if is_release { vec!["bench"] } else { Vec::new() };
    // Without one of these options the gate runs, whereas `--list` shows all tiers.
    let selectors = ["--tier", "--filter", "--repro"];
    let is_selective = others
        .iter()
        .any(|argument| selectors.iter().any(|name| argument.to_string_lossy().starts_with(name)));
    if !is_list && is_selective && needs_docker(harness(&features, is_release)?, &others)? {
        features.push("containers");
    }
    let mut harness = harness(&features, is_release)?;
    harness.arg("run").args(others).current_dir(workspace::root());
    Ok(harness)
}

/// Whether the arguments select a container scenario. Subcommands and invalid arguments list none.
fn needs_docker(mut harness: Command, arguments: &[OsString]) -> Result<bool> {
    let listing = harness.args(["run", "--list"]).args(arguments).output()?;
    Ok(String::from_utf8_lossy(&listing.stdout).contains("dockerd"))
}

/// Builds servers with bugs in them, and sees whether the scenarios find each.
///
/// They are kept in a folder of their own, and what is built as usual takes their place again at once, so that nobody
/// starts one of them by mistake.
fn plant(arguments: &[OsString]) -> Result<()> {
    let built = binaries::build_planted()?;
    let folder = workspace::target().join("planted");
    fs::create_dir_all(&folder)?;
    let services = ["chainfire", "fiberlb", "flaredb", "flashdns", "lightningstor", "plasmavmc", "prismnet"];
    for name in services.into_iter().chain(["photon", "photon-e2e", "plasmavmc-guard"]) {
        // A link would be written to by the next build.
        fs::copy(built.join(name), folder.join(name)).with_context(|| format!("{name} was not built"))?;
    }
    binaries::build_for_tests()?;
    let mut command = Command::new(folder.join("photon-e2e"));
    workspace::run(command.arg("planted").args(arguments).current_dir(workspace::root()))
}

/// Runs a benchmark, with everything built for release.
///
/// # Errors
/// When a server did not start or an operation failed.
pub(crate) fn bench(arguments: &[OsString]) -> Result<()> {
    workspace::run(harness(&["bench"], true)?.arg("bench").args(arguments).current_dir(workspace::checkout()))
}

/// Plays FlareDB's replicas under faults from seeds.
///
/// It is the binary of the tests' own build. Only `--plant` needs another one, with the planted bugs compiled in.
///
/// # Errors
/// When a seed failed, a planted bug was not found, or nothing could be built.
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
    let folder = binaries::build_harness(features, release)?;
    let mut command = Command::new(folder.join("photon-e2e"));
    // Scenarios call this program again. It must use the same build, and not wait for the lock that this process holds.
    command.env("XTASK", env::current_exe()?).env("CARGO_TARGET_DIR", workspace::target());
    command.env("CARGO_MANIFEST_DIR", workspace::root().join("xtask/xtask"));
    // For those that build an earlier release.
    command.env("PHOTON_CHECKOUT", workspace::checkout()).envs(workspace::build_environment()?);
    Ok(command)
}
