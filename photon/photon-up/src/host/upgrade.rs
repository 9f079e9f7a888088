//! Upgrades a node that systemd runs, one process at a time, and puts the old program back if one fails.
//!
//! The databases restart last. The last voter's FlareDB changes the data format and the feature level, so until
//! it runs, there is a way back.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use photon_runtime::output::remark;

use super::{
    Facts, Request,
    installation::{Installation, PROGRAM, copy, ensure_space},
    restart::{Service, main_pid},
    settings::Settings,
};
use crate::{
    Servers, databases,
    deployment::Deployment,
    install,
    layout::{Layout, Process},
    node::{self, LocalNode},
    paths::Paths,
    plan::{read_node_count, stored_layout},
    recovery, units,
};

/// The installation before an upgrade. It exists until that has succeeded or was undone.
const PREVIOUS_DIR: &str = "/var/cache/photon/previous";
/// The default of PlasmaVMC's `node.fencing_time_s`.
const FENCING_TIME_DEFAULT_S: u64 = 60;
/// The time for a start whose failure cannot fence a guest.
const START_TIMEOUT: Duration = Duration::from_secs(45);

pub(super) fn inspect(paths: &Paths, request: &Request) -> Result<Facts> {
    let (installation, package) = check(paths, request)?;
    installation.check(package)?;
    ensure_space(&paths.data, 0)?;
    let node = LocalNode::read(paths)?;
    Ok(Facts {
        address: node.as_ref().map(|node| node.address),
        name: node.map(|node| node.name).unwrap_or_default(),
        form: installation.to_string(),
        is_installed: installation.is_this_build() && !Path::new(PREVIOUS_DIR).exists(),
        ..Facts::default()
    })
}

fn check<'a>(paths: &Paths, request: &'a Request) -> Result<(Installation, &'a Path)> {
    ensure!(
        install::is_installed(paths),
        "systemd does not run this node; upgrade it by hand, as upgrading.md in the manual says"
    );
    recovery::ensure_finished(paths)?;
    node::ensure_not_removed(paths)?;
    let package = request.package.as_deref().context("the request names no package")?;
    Ok((Installation::of(&paths.data.join(PROGRAM))?, package))
}

pub(super) fn run(paths: &Paths, request: &Request) -> Result<()> {
    let (installation, package) = check(paths, request)?;
    let layout = stored_layout(paths, read_node_count(&paths.data.join("nodes"))?.unwrap_or(1))?;
    let mut processes = databases::startable_processes(&layout)?;
    processes.sort_by_key(restart_order);
    let previous = Path::new(PREVIOUS_DIR);
    if previous.exists() {
        fs::remove_dir_all(previous)?;
    }
    let running = running_program(&processes).unwrap_or_else(|| installation.program());
    installation.save(package, &running, previous).context("the old program cannot be saved")?;
    let mut upgrade = Upgrade {
        paths,
        installation,
        settings: Settings::read(paths)?,
        services: processes.iter().map(|process| Service::observe(process, &paths.data)).collect(),
        fencing_time: fencing_time(&layout),
        has_spare_voter: layout.voters.len() >= 2,
        restarted_count: 0,
        is_reversible: true,
    };
    if let Err(error) = upgrade.switch(package, request.is_last_voter) {
        ensure!(upgrade.is_reversible, "{error:#}\nThe new program stays, because the data has its format");
        remark("putting the old program back");
        upgrade.revert(previous).map_err(|failure| {
            anyhow!("{error:#}\nThe old program, saved in {PREVIOUS_DIR}, does not run either: {failure:#}")
        })?;
        fs::remove_dir_all(previous)?;
        return Err(anyhow!("{error:#}\nThe node runs its old program again"));
    }
    Ok(fs::remove_dir_all(previous)?)
}

fn restart_order(process: &Process) -> u8 {
    match process.binary {
        "flaredb" => 1,
        "chainfire" => 2,
        _ => 0,
    }
}

/// The program of the first database, which decides what can open the node's data. It may have been deleted.
fn running_program(processes: &[Process]) -> Option<PathBuf> {
    let database = processes.iter().find(|process| restart_order(process) > 0)?;
    Some(format!("/proc/{}/exe", main_pid(database)?).into())
}

fn fencing_time(layout: &Layout) -> Duration {
    let config = fs::read_to_string(layout.config("plasmavmc")).unwrap_or_default();
    let config: toml::Table = config.parse().unwrap_or_default();
    let setting = config.get("node").and_then(|node| node.get("fencing_time_s")?.as_integer());
    Duration::from_secs(setting.and_then(|seconds| seconds.try_into().ok()).unwrap_or(FENCING_TIME_DEFAULT_S))
}

struct Upgrade<'a> {
    paths: &'a Paths,
    installation: Installation,
    settings: Settings,
    /// In the order of their restarts.
    services: Vec<Service<'a>>,
    fencing_time: Duration,
    /// The databases have a quorum without this node.
    has_spare_voter: bool,
    /// How many of the services have been told to restart.
    restarted_count: usize,
    is_reversible: bool,
}

impl Upgrade<'_> {
    fn switch(&mut self, package: &Path, is_last_voter: bool) -> Result<()> {
        remark(&format!("replacing {}", self.installation));
        self.installation.install(package)?;
        let program = self.installation.program();
        let deployment = Deployment::prepare(self.paths, None, &program, Servers::Within)?;
        deployment.prepare_plasmavmc()?;
        // The running services' directories have their owner, and their files come and go.
        let mut new_processes = deployment.layout.processes();
        new_processes.retain(|process| {
            let metadata = fs::metadata(self.paths.data.join(&process.name));
            !units::needs_root(process.binary) && metadata.is_ok_and(|metadata| metadata.uid() == 0)
        });
        install::set_ownership(&deployment.layout, &new_processes)?;
        install::write_units(self.paths, &deployment)?;
        let mut pids = Vec::new();
        for service in &self.services {
            self.ensure_running(&pids)?;
            let verb = if service.is_hot() { "handing over" } else { "restarting" };
            remark(&format!("{verb} {}", service.process.name));
            self.restarted_count += 1;
            pids.push(service.restart(self.start_timeout(service))?);
            self.is_reversible &= !(is_last_voter && service.process.binary == "flaredb");
        }
        self.ensure_running(&pids)?;
        install::enable_node(&deployment.layout)
    }

    fn ensure_running(&self, pids: &[i32]) -> Result<()> {
        self.services.iter().zip(pids).try_for_each(|(service, pid)| service.ensure_runs(*pid))
    }

    /// A process that guests' leases need gets a third of the fencing time, which leaves enough to stop it
    /// before and to start the old program afterwards.
    fn start_timeout(&self, service: &Service<'_>) -> Duration {
        let is_needed = match service.process.binary {
            "plasmavmc" => !service.is_hot(),
            "flaredb" | "chainfire" => !self.has_spare_voter,
            _ => false,
        };
        if is_needed { self.fencing_time / 3 } else { START_TIMEOUT }
    }

    fn revert(&self, previous: &Path) -> Result<()> {
        // The program comes first, because dpkg may have to wait for its lock.
        copy(&previous.join("tree").join(PROGRAM), &self.installation.program())?;
        self.settings.restore()?;
        let restarted = self.services[..self.restarted_count].iter().rev();
        let results: Vec<_> = restarted.map(|service| service.revert(START_TIMEOUT)).collect();
        self.installation.install(previous)?;
        // The control plane would report that its program has been replaced.
        let control = self.services.iter().find(|service| service.process.binary == "photon-join");
        control.map_or(Ok(0), |service| service.restart(START_TIMEOUT))?;
        results.into_iter().collect()
    }
}
