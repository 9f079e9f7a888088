//! Builds the processes of the cloud, and of them images and what people install.

use std::{fs, path::PathBuf};

use anyhow::Result;
use xtask::{image, package};

use crate::workspace;

/// The packages that people start, each with a binary of its own.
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

/// Has `photon` be the command line alone, which is linked quickly.
const APART: &str = "--no-default-features";

/// Builds the servers and `photon`, and says in which folder they are. Cargo shows its own progress bar.
///
/// # Errors
/// When cargo does not end with 0.
fn build(release: bool) -> Result<PathBuf> {
    cargo_build(&[], &[&[APART], profile(release)].concat())?;
    Ok(folder(release))
}

/// Builds the servers and `photon-e2e` with these features of it, and returns their folder.
///
/// The servers are built first and alone, so that they reuse the build of the package or of the tests.
pub(crate) fn build_harness(features: &[&str], release: bool) -> Result<PathBuf> {
    let features: Vec<_> = features.iter().map(|feature| format!("photon-e2e/{feature}")).collect();
    let options = ["--bin=photon-e2e", "--features", &features.join(",")];
    if release {
        build(true)?;
        cargo_build(&["photon-e2e"], &[&["--release"][..], &options].concat())?;
    } else {
        build_for_tests()?;
        workspace::run(workspace::cargo()?.args(["build", "--locked", "--workspace"]).args(options))?;
    }
    Ok(folder(release))
}

fn profile(release: bool) -> &'static [&'static str] {
    if release { &["--release"] } else { &[] }
}

/// Where cargo puts the binaries.
fn folder(release: bool) -> PathBuf {
    workspace::target().join(if release { "release" } else { "debug" })
}

/// Where images, packages and the program of `up` go.
pub(crate) fn output_folder(release: bool) -> Result<PathBuf> {
    let folder = workspace::artifacts().join(if release { "release" } else { "debug" });
    fs::create_dir_all(&folder)?;
    Ok(folder)
}

/// Builds `photon` with all servers in it, and returns its path. Without `release`, it is the one that the tests use.
///
/// # Errors
/// When cargo does not end with 0.
pub(crate) fn build_photon(release: bool) -> Result<PathBuf> {
    let choice = if release { ["--release", "--package=photon"] } else { ["--workspace", "--bin=photon"] };
    workspace::run(workspace::cargo()?.args(["build", "--locked"]).args(choice))?;
    Ok(folder(release).join("photon"))
}

/// Everything that tests start. All packages are chosen, as for the tests beside the code: with fewer, some libraries would have fewer features, and
/// whatever uses them would be compiled once more.
///
/// # Errors
/// When cargo does not end with 0.
pub(crate) fn build_for_tests() -> Result<PathBuf> {
    workspace::run(workspace::cargo()?.args(["build", "--locked", "--workspace", "--bins"]))?;
    Ok(folder(false))
}

/// Servers and scenarios with bugs that can be switched on. The simulation has the feature that brings the replicas'.
pub(crate) fn build_planted() -> Result<PathBuf> {
    let features = "flaredb-sim/planted,photon-e2e/planted,chainfire-server/planted";
    cargo_build(&["photon-e2e", "flaredb-sim"], &[APART, "--features", features])?;
    Ok(folder(false))
}

fn cargo_build(more: &[&str], options: &[&str]) -> Result<()> {
    let mut cargo = workspace::cargo()?;
    cargo.args(["build", "--locked"]).args(options);
    for package in SERVERS.iter().chain(more) {
        cargo.args(["--package", package]);
    }
    workspace::run(&mut cargo)
}

/// Builds them, makes an image of each, and says how these are loaded.
///
/// # Errors
/// When anything of that fails.
#[expect(clippy::print_stdout, reason = "the images are this command's result")]
pub(crate) fn images(release: bool) -> Result<()> {
    let folder = build(release)?;
    let archive = output_folder(release)?.join("images.tar");
    for image in image::write(&folder, &image::ALL, env!("CARGO_PKG_VERSION"), &archive)? {
        println!("{:28} {}  {:3} MiB", image.name, image.id, image.size_bytes >> 20);
    }
    println!("\ndocker load --input {}", archive.display());
    Ok(())
}

/// Builds `photon` with all servers in it, makes a Debian package and a tarball of it, and says how these are installed.
///
/// # Errors
/// When anything of that fails.
#[expect(clippy::print_stdout, reason = "the files are this command's result")]
pub(crate) fn packages(release: bool) -> Result<()> {
    let folder = output_folder(release)?;
    let (photon, version) = (build_photon(release)?, env!("CARGO_PKG_VERSION"));
    let made = package::write(&photon, workspace::root(), version, &folder.join("package"))?;
    println!("# checksums: {}", made.package.with_file_name(package::CHECKSUMS).display());
    println!("apt install {}", made.package.display());
    println!("tar -xzf {} -C /usr/local --strip-components=1", made.tarball.display());
    Ok(())
}
