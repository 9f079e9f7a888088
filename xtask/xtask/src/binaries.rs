//! Builds the cloud's binaries, and from them the container images and packages.

use std::{fs, path::PathBuf};

use anyhow::Result;
use xtask::{image, package};

use crate::workspace;

/// The packages whose binaries users run.
const SERVERS: [&str; 9] = [
    "chainfire-server",
    "fiberlb-server",
    "flaredb-server",
    "flashdns-server",
    "lightningstor-server",
    "photon",
    "photon-join",
    "plasmavmc-server",
    "prismnet-server",
];

/// Builds `photon` as the CLI only, which links quickly.
const CLI_ONLY: &str = "--no-default-features";

/// Builds the servers and `photon`, and returns their directory. Cargo shows its own progress bar.
fn build(release: bool) -> Result<PathBuf> {
    cargo_build(&[], &[&[CLI_ONLY], profile(release)].concat())?;
    Ok(binary_dir(release))
}

/// Builds the servers and `photon-e2e` with the given features, and returns their directory.
///
/// The servers are built first and separately, so that they reuse the package build or the test build. `photon`
/// includes them, as it does in a package.
pub(crate) fn build_harness(features: &[&str], release: bool) -> Result<PathBuf> {
    let features: Vec<_> = features.iter().map(|feature| format!("photon-e2e/{feature}")).collect();
    let options = ["--bin=photon-e2e", "--features", &features.join(",")];
    if release {
        cargo_build(&[], &["--release"])?;
        cargo_build(&["photon-e2e"], &[&["--release"][..], &options].concat())?;
    } else {
        build_for_tests()?;
        workspace::run(workspace::cargo()?.args(["build", "--locked", "--workspace"]).args(options))?;
    }
    Ok(binary_dir(release))
}

fn profile(release: bool) -> &'static [&'static str] {
    if release { &["--release"] } else { &[] }
}

fn binary_dir(release: bool) -> PathBuf {
    workspace::target().join(if release { "release" } else { "debug" })
}

/// Returns the directory for images, packages and the binary that `up` runs.
pub(crate) fn output_dir(release: bool) -> Result<PathBuf> {
    let dir = workspace::artifacts().join(if release { "release" } else { "debug" });
    fs::create_dir_all(&dir)?;
    Ok(dir)
}

/// Builds `photon` with all servers linked in, and returns its path. Without `release`, this is the binary
/// that the tests use.
pub(crate) fn build_photon(release: bool) -> Result<PathBuf> {
    let selection = if release { ["--release", "--package=photon"] } else { ["--workspace", "--bin=photon"] };
    workspace::run(workspace::cargo_for_profile(release)?.args(["build", "--locked"]).args(selection))?;
    Ok(binary_dir(release).join("photon"))
}

/// Builds the binaries that scenarios start, and returns their directory.
pub(crate) fn build_for_tests() -> Result<PathBuf> {
    let packages = workspace::select(SERVERS);
    workspace::run(workspace::cargo()?.args(["build", "--locked", "--bins"]).args(packages))?;
    Ok(binary_dir(false))
}

/// Builds the servers and scenarios with planted bugs that can be enabled at run time. The replicas' bugs
/// come from `flaredb-sim`'s feature.
pub(crate) fn build_planted() -> Result<PathBuf> {
    let features = "flaredb-sim/planted,photon-e2e/planted,chainfire-server/planted";
    cargo_build(&["photon-e2e", "flaredb-sim"], &[CLI_ONLY, "--features", features])?;
    Ok(binary_dir(false))
}

/// Builds `photon` with the planted bugs of LightningSTOR and PlasmaVMC, and returns a `photon-e2e` that runs it.
///
/// Both are copied to a separate directory and the normal binary is rebuilt, so that no other test runs the bugs.
pub(crate) fn build_planted_services() -> Result<PathBuf> {
    let dir = workspace::target().join("planted-services");
    fs::create_dir_all(&dir)?;
    let features = "--features=lightningstor-server/planted,plasmavmc-server/planted";
    workspace::run(workspace::cargo()?.args(["build", "--locked", "--workspace", "--bin=photon", features]))?;
    fs::copy(binary_dir(false).join("photon"), dir.join("photon"))?;
    let harness = dir.join("photon-e2e");
    fs::copy(build_harness(&[], false)?.join("photon-e2e"), &harness)?;
    Ok(harness)
}

fn cargo_build(extra_packages: &[&str], options: &[&str]) -> Result<()> {
    let mut cargo = workspace::cargo_for_profile(options.contains(&"--release"))?;
    cargo.args(["build", "--locked"]).args(options);
    for package in SERVERS.iter().chain(extra_packages) {
        cargo.args(["--package", package]);
    }
    workspace::run(&mut cargo)
}

/// Builds the container images, and prints the command that loads them.
#[expect(clippy::print_stdout, reason = "the images are this command's result")]
pub(crate) fn images(release: bool) -> Result<()> {
    let dir = build(release)?;
    let archive = output_dir(release)?.join("images.tar");
    for image in image::write(&dir, &image::ALL, env!("CARGO_PKG_VERSION"), &archive)? {
        println!("{:28} {}  {:3} MiB", image.name, image.id, image.size_bytes >> 20);
    }
    println!("\ndocker load --input {}", archive.display());
    Ok(())
}

/// Builds the Debian package and the tarball, and prints the commands that install them.
#[expect(clippy::print_stdout, reason = "the files are this command's result")]
pub(crate) fn packages(release: bool) -> Result<()> {
    let dir = output_dir(release)?;
    let photon = build_photon(release)?;
    let version = env!("CARGO_PKG_VERSION");
    let artifacts = package::write(&photon, workspace::root(), version, &dir.join("package"))?;
    println!("# checksums: {}", artifacts.package.with_file_name(package::CHECKSUMS).display());
    println!("apt install {}", artifacts.package.display());
    println!("tar -xzf {} -C /usr/local --strip-components=1", artifacts.tarball.display());
    Ok(())
}
