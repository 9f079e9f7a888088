//! The versions, commits and feature levels that real programs report, including a node of the third release.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use photon_runtime::{
    ClientTls,
    client::CredentialFiles,
    feature_level::{self, CURRENT, ENDPOINTS_FILE, FeatureLevelError},
    version::NUMBER,
};
use serde_json::{Value, json};

use super::{
    Run,
    installation::{shut_down, wait_until_up},
    mixed_versions::third_release,
    networks::testbed::{mount_private_bpffs, mount_private_netns_dir},
    print_note,
};
use crate::{
    cloud::binary,
    isolated::Isolated,
    process::{Process, output},
};

const PROGRAMS: [&str; 9] = [
    "chainfire",
    "fiberlb",
    "flaredb",
    "flashdns",
    "lightningstor",
    "photon",
    "photon-join",
    "plasmavmc",
    "prismnet",
];
const NEW_URL: &str = "https://127.0.0.1:7001";
const OLD_URL: &str = "https://127.0.0.1:7009";

pub(super) async fn every_program_prints_version_and_commit(_run: Run) -> Result<()> {
    let commit = build_commit();
    for program in PROGRAMS {
        let actual = output(Command::new(binary(program)?).arg("--version").env_clear())?;
        let expected = match &commit {
            Some(commit) => format!("{program} {NUMBER} ({commit}"),
            None => format!("{program} {NUMBER}"),
        };
        ensure!(actual.starts_with(&expected), "expected {expected:?}, found {actual:?}");
    }
    Ok(())
}

/// The commit that xtask passed to the build, if any.
fn build_commit() -> Option<String> {
    Some(env::var("PHOTON_COMMIT").ok()?.get(..8)?.to_owned())
}

pub(super) async fn status_and_feature_level_detect_the_third_release(run: Run) -> Result<()> {
    let old_program = third_release()?.join("bin/flaredb");
    Isolated::start(move || check_cloud(run.dir, old_program)).outcome().await
}

async fn check_cloud(dir: PathBuf, old_program: PathBuf) -> Result<()> {
    mount_private_bpffs()?;
    mount_private_netns_dir()?;
    let cloud = start_cloud(&dir, &[]).await?;
    let pki = dir.join("data/pki");
    let ca = pki.join("ca.crt");
    let service = service_credentials(&pki)?;
    feature_level::require(CURRENT, &ca, &service).await?;

    let old_node = start_old_node(&dir, &old_program)?;
    check_status(&dir)?;
    let list = pki.join(ENDPOINTS_FILE);
    fs::write(&list, fs::read_to_string(&list)? + OLD_URL)?;
    let result = feature_level::require(CURRENT, &ca, &service).await;
    ensure!(matches!(result, Err(FeatureLevelError::Outdated { actual: 0, .. })), "{result:?}");
    shut_down(old_node).await?;
    let result = feature_level::require(CURRENT, &ca, &service).await;
    ensure!(matches!(result, Err(FeatureLevelError::Unavailable { .. })), "{result:?}");
    shut_down(cloud).await?;

    // With an address, the roster replaces the list.
    output(Command::new("ip").args(["address", "add", "192.168.1.10/24", "dev", "lo"]))?;
    let cloud = start_cloud(&dir, &["--address=192.168.1.10"]).await?;
    let service = service_credentials(&pki)?;
    feature_level::require(CURRENT, &ca, &service).await?;
    shut_down(cloud).await
}

fn service_credentials(pki: &Path) -> Result<ClientTls> {
    let identity = Some((pki.join("plasmavmc-1.crt"), pki.join("plasmavmc-1.key")));
    Ok(ClientTls::read(&CredentialFiles { ca: Some(pki.join("ca.crt")), identity, token: None })?)
}

async fn start_cloud(dir: &Path, options: &[&str]) -> Result<Process> {
    let contexts = format!("PHOTON_CONFIG={}/contexts.toml", dir.display());
    let program = binary("photon")?.display().to_string();
    let data = format!("--data={}/data", dir.display());
    let log = dir.join(if options.is_empty() { "up.log" } else { "up-with-address.log" });
    let mut args = vec![contexts.as_str(), &program, "up", &data];
    args.extend(options);
    wait_until_up(Process::start("env", &args, &log)?, &log).await
}

/// Starts the old node as a separate cluster, because the cloud's FlareDB already has a newer data format.
fn start_old_node(dir: &Path, program: &Path) -> Result<Process> {
    let config = fs::read_to_string(dir.join("data/config/flaredb-1.toml"))?;
    let config = config.replace(":7001", ":7009").replace(":7101", ":7109").replace("data/flaredb-1", "old");
    let file = dir.join("old.toml").display().to_string();
    fs::write(&file, config)?;
    let program = program.display().to_string();
    Process::start("env", &[program.as_str(), "serve", "--config", &file], &dir.join("old.log"))
}

fn check_status(dir: &Path) -> Result<()> {
    let photon = |args: &[&str]| {
        output(Command::new(binary("photon")?).args(args).env("PHOTON_CONFIG", dir.join("contexts.toml")))
    };
    photon(&["context", "update", "local", "--flaredb-endpoint", NEW_URL, "--flaredb-endpoint", OLD_URL])?;
    let table = photon(&["status", "--wait-s=60"])?;
    let rows: Vec<Value> = serde_json::from_str(&photon(&["status", "--output=json"])?)?;
    let own_version = photon(&["--version"])?;
    let own_commit = own_version.split(['(', ')']).nth(1);
    for (url, version, commit, level) in [(NEW_URL, NUMBER, own_commit, CURRENT), (OLD_URL, "0.1.0", None, 0)]
    {
        let row = rows.iter().find(|row| row["endpoint"] == url).context("a node is not in the JSON")?;
        let actual = json!([row["version"], row["commit"], row["feature_level"]]);
        ensure!(actual == json!([version, commit, level]), "{row}");

        let line = table.lines().find(|line| line.contains(url)).context("a node is not in the table")?;
        let cells = line.split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(cells.contains(&format!(" {version} {} {level} ", commit.unwrap_or("-"))), "{table}");
        print_note(line);
    }
    Ok(())
}
