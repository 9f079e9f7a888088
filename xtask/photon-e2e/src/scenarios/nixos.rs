//! The flake, evaluated and built by Nix with the stand-in for nixpkgs.

pub(super) mod store;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use xtask::{image, package};

use self::store::{Binary, Nix};
use super::{Run, one_cloud::build_image, scripts::script};
use crate::process::output;

const GUIDE: &str = include_str!("../../../../docs/operations/nixos.md");
/// The command that the guide's host starts.
const EXEC_START: &str = "nixosConfigurations.ns1.config.systemd.services.flashdns.serviceConfig.ExecStart";
const COMMIT: &str = "nixosConfigurations.ns1.config.services.photoncloud.flashdns.package.PHOTON_COMMIT";

/// The package, the images and a host with every service all build. A misspelled option and a wrong type are
/// rejected.
pub(super) async fn nix_files_evaluate_and_refuse_mistakes(run: Run) -> Result<()> {
    let nix = Nix::new(&run.dir, Binary::Wrapper)?;
    check_locks(&nix)?;
    nix.on_flake(&["flake", "check"], "")?;
    for target in ["#photoncloud", "#flashdns-image"] {
        // Fails if the second build differs from the first.
        nix.on_flake(&["build", "--no-link", "--rebuild"], target)?;
    }
    check_source(&nix)?;
    check_protos(&nix)?;
    check_image_configs(&nix)?;
    check_guide(&nix)
}

/// The tutorial works with only the node module's environment, behind a firewall like that of NixOS.
pub(super) async fn nixos_node_runs_instances_behind_the_firewall(run: Run) -> Result<()> {
    build_image(&run)?;
    let nix = Nix::new(&run.dir, Binary::Copy)?;
    let flake = nix.consumer("node", include_str!("nixos/node.nix"))?;
    nix.run(&["build", &flake, "--out-link", "unit"])?;
    script(run, "nixos/node.sh").await
}

/// The root flake and `./nix` have the same complete lock, and the same packages.
fn check_locks(nix: &Nix) -> Result<()> {
    let lock = fs::read_to_string("flake.lock")?;
    ensure!(lock == fs::read_to_string("nix/flake.lock")?, "copy flake.lock to nix/flake.lock");
    let url = store::nixpkgs_url()?;
    for (file, suffix) in [("flake.nix", ""), ("nix/flake.nix", "?dir=nix")] {
        // Checked first, because Nix would fetch an input that is not locked.
        ensure!(fs::read_to_string(file)?.contains(&format!("\"{url}\"")), "{file} does not use {url}");
        nix.run(&["flake", "metadata", "--no-update-lock-file", &format!("{}{suffix}", nix.flake())])?;
    }
    let root = nix.on_flake(&["eval", "--json"], "#packages.x86_64-linux")?;
    let nested = nix.on_flake(&["eval", "--json"], "?dir=nix#packages.x86_64-linux")?;
    ensure!(root == nested, "the root flake has {root}, but ./nix has {nested}");
    Ok(())
}

/// The stand-in compiles nothing, so Cargo checks that the filtered source has every crate.
fn check_source(nix: &Nix) -> Result<()> {
    let source = nix.on_flake(&["eval", "--raw"], "#photoncloud.src")?;
    let arguments = ["tree", "--locked", "--offline", "--package=photon", "--edges=no-dev"];
    output(Command::new("cargo").args(arguments).arg(format!("--manifest-path={source}/Cargo.toml")))?;
    Ok(())
}

/// The package has the same proto files as xtask's.
fn check_protos(nix: &Nix) -> Result<()> {
    let package = nix.on_flake(&["eval", "--raw"], "#photoncloud.outPath")?;
    let dir = format!("{package}/share/photon/proto");
    let listing = output(Command::new("find").arg(dir).args(["-type", "f", "-printf", "%P\\n"]))?;
    let actual: BTreeSet<_> = listing.lines().map(PathBuf::from).collect();
    let expected: BTreeSet<_> = package::proto_files(Path::new("."))?.into_keys().collect();
    ensure!(actual == expected, "Nix's package has {actual:?}, but xtask's has {expected:?}");
    Ok(())
}

fn check_image_configs(nix: &Nix) -> Result<()> {
    for program in image::ALL {
        let attribute = format!("#{}-image.containerConfig", program.name);
        let mut actual: Value = serde_json::from_str(&nix.on_flake(&["eval", "--raw"], &attribute)?)?;
        let expected = program.container_config(env!("CARGO_PKG_VERSION"));
        // Programs and CA roots are at different paths.
        actual["Env"] = expected["Env"].clone();
        ensure!(actual == expected, "Nix's image has {actual}, but xtask's has {expected}");
    }
    Ok(())
}

fn check_guide(nix: &Nix) -> Result<()> {
    let (_, rest) = GUIDE.split_once("```nix\n").context("the guide has no flake")?;
    let (example, _) = rest.split_once("```").context("the guide's flake has no end")?;
    let flake = nix.consumer("guide", example)?;
    let command = nix.run(&["eval", &format!("{flake}#{EXEC_START}")])?;
    ensure!(command.contains("/bin/flashdns serve --config "), "the guide's host starts {command}");
    let commit = nix.run(&["eval", "--raw", &format!("{flake}#{COMMIT}")])?;
    ensure!(commit == nix.commit, "the package gets commit {commit}, expected {}", nix.commit);

    for (name, right, wrong, message) in [
        ("misspelled-option", "dns.listen", "dns.listn", "settings.dns.listn' does not exist"),
        ("wrong-type", "[ \"10.0.0.1:53\" ]", "53", "settings.dns.listen' is not of type"),
    ] {
        let flake = nix.consumer(name, &example.replace(right, wrong))?;
        let result = nix.run(&["eval", &format!("{flake}#{EXEC_START}")]);
        let error = result.err().with_context(|| format!("{name} is accepted"))?;
        ensure!(error.to_string().contains(message), "{name}: {error}");
    }
    Ok(())
}
