//! Puts the lost disks of instances and volumes back, after their records have been restored.
//!
//! A file that exists is never replaced. An instance whose files are missing fails to start, and each file
//! appears only when it is complete, so a restore can be interrupted and repeated.

mod single;
mod survey;
mod upload;

use std::{
    env,
    fs::{self, File},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use photon_projects::{Editor, NAMESPACE};
use photon_runtime::output::remark;
use photon_up::layout::QEMU;
use plasmavmc_proto::v1::FindDisksRequest;
use plasmavmc_records::layout::HOSTS;
use tokio::time::{sleep, timeout};

pub(crate) use self::single::restore_one;
use self::survey::{Survey, Unit};
use super::{Cloud, Mode, Source, records::last_segment};
use crate::backup::{instances::inventory::Nodes, scope::Gap};

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long PlasmaVMC may take to start, or to load restored records.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// PlasmaVMC starts no instances if this file in its data directory is locked when it starts.
const LOCK_FILE: &str = "restore.lock";
/// Stands for a new host, before it has a name.
const THIS_HOST: &str = "";
const NO_HYPERVISOR: &str = "this host cannot run instances; install QEMU, and restore as root";

/// Returns the disks that neither the backup nor a node has.
pub(super) async fn missing(source: &Source<'_>, mode: Mode<'_>) -> Result<Vec<Gap>> {
    let units = Unit::list(source.records).await?;
    let mut survey = Survey::new(source.reader).await?;
    let mut gaps = Vec::new();
    match mode {
        Mode::InPlace(cloud) => {
            let nodes = Nodes::read(cloud.stores).await?;
            for reason in inspect_cloud(&mut survey, &nodes, &units).await {
                remark(&format!("Warning: some disks cannot be checked or restored: {reason}"));
            }
            gaps.extend(units.iter().flat_map(|unit| survey.plan(unit, &unit.node).gaps));
        }
        Mode::NewHost => {
            let nodes = Editor::new(source.records.open(NAMESPACE.prefix).await?).machines().await?;
            survey.unchecked.extend(nodes.into_iter().filter(|node| !node.voter).map(|node| node.name));
            // Those that count as lost have no such record.
            let hosts = source.records.keys(HOSTS).await?;
            survey.unchecked.retain(|node| hosts.iter().any(|key| last_segment(key) == node));
            for config in source.archive.manifest.edits.edited("plasmavmc").into_iter().chain([""]) {
                survey.inspect_dir(THIS_HOST, &data_dir(source, config));
            }
            for unit in units.iter().filter(|unit| !survey.unchecked.contains(&unit.node)) {
                let plan = survey.plan(unit, THIS_HOST);
                gaps.extend(plan.gaps);
                if !plan.disks.is_empty() && !has_hypervisor() {
                    gaps.push(Gap::new(&unit.subject, NO_HYPERVISOR));
                }
            }
        }
    }
    Ok(gaps)
}

/// Writes the lost disks, and returns those that are still missing. This node takes over from removed ones.
pub(super) async fn restore_all(source: &Source<'_>, cloud: &Cloud<'_>) -> Result<Vec<Gap>> {
    let units = Unit::list(cloud.stores).await?;
    let mut survey = Survey::new(source.reader).await?;
    let mut nodes = Nodes::read(cloud.stores).await?;
    let mut gaps = Vec::new();
    if cloud.is_new_host {
        let config = fs::read_to_string(cloud.stores.admin.layout.config("plasmavmc")).unwrap_or_default();
        let dir = data_dir(source, &config);
        nodes.urls.remove(cloud.node());
        survey.unchecked.extend(nodes.urls.keys().cloned());
        if let Some(url) = cloud.context()?.plasmavmc_endpoint.filter(|_| !survey.saved.is_empty()) {
            nodes.urls.insert(cloud.node().to_owned(), url);
            start_service(&dir, cloud, &nodes).await?;
            survey.inspect_node(&nodes, cloud.node(), &units).await?;
        } else {
            survey.inspect_dir(cloud.node(), &dir);
        }
    } else {
        let reasons = inspect_cloud(&mut survey, &nodes, &units).await;
        if !survey.saved.is_empty() {
            gaps.extend(
                reasons.into_iter().map(|reason| Gap::new("lost disks of instances, if any", reason)),
            );
        }
    }
    // A voter need not run instances.
    let candidates = nodes.urls.keys().map(String::as_str).filter(|node| !survey.unchecked.contains(*node));
    let successor = candidates.max_by_key(|node| *node == cloud.node()).unwrap_or_else(|| cloud.node());
    for unit in units.iter().filter(|unit| !survey.unchecked.contains(&unit.node)) {
        let node = if nodes.urls.contains_key(&unit.node) { &unit.node } else { successor };
        let plan = survey.plan(unit, node);
        gaps.extend(plan.gaps);
        if let Some(command) = plan.adoption {
            let reason = format!(
                "another node has its disks, which may be newer; once the cloud runs, use them with: {command}"
            );
            gaps.push(Gap::new(&unit.subject, reason));
            continue;
        }
        // The files of an interrupted restore exist, but the records have been loaded again.
        let needs_records = survey.saved.contains(&unit.id) && (cloud.is_new_host || node != unit.node);
        let Some(reader) = source.reader.filter(|_| needs_records || !plan.disks.is_empty()) else {
            continue;
        };
        remark(&format!("restoring {} on node {node}; lost disks: {}", unit.subject, plan.disks.len()));
        let upload = async {
            let spec = upload::new_spec(&unit.id, &plan.disks)?;
            upload::send(nodes.client(node)?, reader, spec, &plan.disks).await
        };
        match Box::pin(upload).await {
            Ok(outcome) => outcome.notes.iter().for_each(|note| remark(&format!("  {note}"))),
            Err(error) => gaps.push(Gap::new(&unit.subject, nodes.explain(node, &error))),
        }
    }
    Ok(gaps)
}

/// Inspects all nodes. Returns the reason for each one that has disks and cannot be inspected.
async fn inspect_cloud(survey: &mut Survey, nodes: &Nodes, units: &[Unit]) -> Vec<String> {
    let mut reasons = Vec::new();
    for node in nodes.urls.keys() {
        if let Err(error) = survey.inspect_node(nodes, node, units).await {
            survey.unchecked.insert(node.clone());
            if units.iter().any(|unit| unit.node == *node) {
                reasons.push(nodes.explain(node, &error));
            }
        }
    }
    reasons
}

/// Starts PlasmaVMC on a new host, and waits until it accepts disks.
async fn start_service(dir: &Path, cloud: &Cloud<'_>, nodes: &Nodes) -> Result<()> {
    let lock = fs::create_dir_all(dir).and_then(|()| File::create(dir.join(LOCK_FILE)));
    let lock = lock.with_context(|| format!("{} cannot be written", dir.display()))?;
    lock.lock()?;
    cloud.start("plasmavmc", &[])?;
    let node = cloud.node();
    let started = Instant::now();
    loop {
        let result =
            timeout(START_TIMEOUT, nodes.client(node)?.find_disks(FindDisksRequest::default())).await;
        let Err(status) = result.context("PlasmaVMC does not answer")? else { return Ok(()) };
        let reason = nodes.explain(node, &status.into());
        ensure!(started.elapsed() < START_TIMEOUT, "PlasmaVMC did not start: {reason}");
        sleep(Duration::from_millis(200)).await;
    }
}

/// Returns PlasmaVMC's data directory, given the text of its configuration, which may be empty.
fn data_dir(source: &Source<'_>, config: &str) -> PathBuf {
    let config: toml::Table = config.parse().unwrap_or_default();
    let dir = config.get("data_dir").and_then(toml::Value::as_str);
    dir.map_or_else(|| source.workspace.data().join("plasmavmc"), PathBuf::from)
}

fn has_hypervisor() -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    rustix::process::geteuid().is_root() && env::split_paths(&path).any(|dir| dir.join(QEMU).is_file())
}
