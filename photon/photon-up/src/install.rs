//! `photon up --install`: runs the cloud under systemd.
//!
//! Each process gets a unit named after it, and all units are part of `photon.target`. Most run as the user
//! `photon`, which owns their data directories.

use std::{
    env,
    fs::{self, Permissions},
    io,
    os::unix::fs::{PermissionsExt as _, chown},
    path::{Path, PathBuf},
    process::Command,
    sync::mpsc::Receiver,
    time::Instant,
};

use anyhow::{Context as _, Result, bail, ensure};
use nix::{
    sys::signal::Signal,
    unistd::{User, geteuid},
};

use crate::{
    Options,
    binaries::Servers,
    databases::{self, Acceptance},
    deployment::Deployment,
    exits,
    files::{PUBLIC_MODE, create_private_dir, write},
    layout::{Layout, Process},
    paths::Paths,
    startup_wait::ReadinessWait,
    summary,
    units::{self, BACKUP_TIMER, GUESTS_UNIT, MIGRATION_UNIT, PROMOTION_UNIT, TARGET, USER},
};

pub(crate) const UNIT_DIR: &str = "/etc/systemd/system";
/// Exists if the host was booted with systemd (sd_booted(3)).
const SYSTEMD_RUNTIME_DIR: &str = "/run/systemd/system";
/// This executable is copied here if units cannot access its current location.
const INSTALL_PATH: &str = "/usr/local/bin/photon";
/// Directories that are hidden from units or cleared by the system.
const HIDDEN_DIRS: [&str; 5] = ["/home", "/root", "/run", "/tmp", "/var/tmp"];
/// Credential files that only root may read. The last one is included because a new voter uses it to fetch
/// the first two.
const ROOT_ONLY_FILES: [&str; 6] =
    ["admin.token", "ca.key", "images-key.json", "secrets.json", "photon-admin.key", "photon-join-1.key"];

/// Installs and starts the units, waits until the processes are ready, and prints the endpoints. Requires
/// root and systemd. Returns false if interrupted by a signal.
pub(crate) fn run(
    paths: &Paths,
    options: &Options,
    photon: &Path,
    servers: Servers,
    signals: &Receiver<Signal>,
) -> Result<bool> {
    let started = Instant::now();
    check(paths, servers)?;
    let deployment = Deployment::prepare(paths, options.nodes, &install_executable(photon)?, servers)?;
    if options.no_object_disks {
        deployment.refuse_object_disks()?;
    }
    let _acceptance = Acceptance::new(&deployment.layout, options.accept_database)?;
    let startable = databases::startable_processes(&deployment.layout)?;
    create_service_user()?;
    set_ownership(&deployment.layout, &deployment.layout.processes())?;
    write_units(paths, &deployment)?;
    let (initial, deferred) = startable.split_at(startable.len() - deployment.layout.hosts.len());
    // systemd keeps restarting the units even if this wait fails.
    let wait = ReadinessWait {
        log_hint: "`journalctl -u` with this name shows its log",
        waits_for_peers: false,
        tolerates_failures: deployment.layout.has_run(),
        needs_chainfire: databases::needs_chainfire(&deployment.layout),
    };
    if !start(initial, wait, || deployment.add_database(), signals)? {
        return Ok(false);
    }
    deployment.prepare_plasmavmc()?;
    if !start(deferred, wait, || Ok(()), signals)? {
        return Ok(false);
    }
    enable_node(&deployment.layout)?;
    let stop_hint = "`photon down` stops everything, and `photon logs` shows the logs.";
    summary::show(&deployment, started.elapsed(), stop_hint)?;
    Ok(true)
}

/// Writes the units that the node needs, and removes those that it needs no more.
pub(crate) fn write_units(paths: &Paths, deployment: &Deployment) -> Result<()> {
    let processes = deployment.layout.processes();
    for process in &processes {
        let text = units::process_unit(process, &deployment.layout, &deployment.binaries);
        write(&unit_file(&process.name), &text, PUBLIC_MODE)?;
    }
    write(&Path::new(UNIT_DIR).join(TARGET), units::target(), PUBLIC_MODE)?;
    let maintenance = units::maintenance(paths, &deployment.layout, &deployment.binaries);
    for (name, text) in maintenance.into_iter().chain(units::migrations(paths, &deployment.binaries)) {
        write(&Path::new(UNIT_DIR).join(name), &text, PUBLIC_MODE)?;
    }
    let is_worker = deployment.layout.agent.is_some();
    if is_worker {
        for (name, text) in units::promotion(paths, &deployment.binaries) {
            write(&Path::new(UNIT_DIR).join(name), &text, PUBLIC_MODE)?;
        }
    } else {
        // Remove the worker's units: the agent uses the same ports as a ChainFire member.
        [PROMOTION_UNIT, "chainfire-agent.service"].into_iter().try_for_each(remove_unit)?;
    }
    // A node that has rejoined has new member IDs, so its old database units are obsolete.
    let is_obsolete = |unit: &&String| {
        let is_store = unit.starts_with("flaredb-") || unit.starts_with("chainfire-");
        is_store && !processes.iter().any(|process| **unit == format!("{}.service", process.name))
    };
    installed_units().iter().filter(is_obsolete).try_for_each(|unit| remove_unit(unit))?;
    run_command("systemctl", &["daemon-reload"])
}

/// Makes the node start with its host, and starts the units that are not its processes.
pub(crate) fn enable_node(layout: &Layout) -> Result<()> {
    run_command(
        "systemctl",
        &["enable", "--quiet", "--now", TARGET, GUESTS_UNIT, BACKUP_TIMER, MIGRATION_UNIT],
    )?;
    if layout.agent.is_some() {
        run_command("systemctl", &["enable", "--quiet", "--now", PROMOTION_UNIT])?;
    }
    Ok(())
}

/// Fails if systemd already manages the cloud in this data directory.
pub(crate) fn ensure_not_installed(paths: &Paths) -> Result<()> {
    ensure!(
        !is_installed(paths),
        "systemd runs the cloud in {}: `systemctl start {TARGET}` starts it, and `photon status` shows it",
        paths.data.display()
    );
    Ok(())
}

/// Returns true if systemd manages the cloud in this data directory.
pub(crate) fn is_installed(paths: &Paths) -> bool {
    unit_uses_data_dir(&fs::read_to_string(unit_file("flashdns")).unwrap_or_default(), paths)
}

/// Returns the data directory of the installed units.
pub(crate) fn installed_data_dir() -> Option<PathBuf> {
    unit_data_dir(&fs::read_to_string(unit_file("flashdns")).ok()?)
}

/// Finds the data directory in the text of a unit, unless that is for a manually configured service.
fn unit_data_dir(unit: &str) -> Option<PathBuf> {
    let hook = unit.lines().find_map(|line| line.strip_prefix("ExecStopPost=+-"))?;
    Some(hook.split_once("/bin/photon unit ended ")?.0.into())
}

/// The names of all units that `--install` has written.
pub(crate) fn installed_units() -> Vec<String> {
    let is_photon_unit = |text: String| {
        text.contains("/bin/photon unit ended ") || text.starts_with("[Unit]\nDescription=PhotonCloud, ")
    };
    let files = fs::read_dir(UNIT_DIR).into_iter().flatten().flatten();
    files
        .filter(|file| fs::read_to_string(file.path()).is_ok_and(is_photon_unit))
        .filter_map(|file| file.file_name().into_string().ok())
        .collect()
}

/// Returns true if the text of the FlashDNS unit refers to this data directory.
fn unit_uses_data_dir(unit: &str, paths: &Paths) -> bool {
    let bin = paths.data.join("bin/flashdns").display().to_string();
    unit.lines().any(|line| line.strip_prefix("ExecStart=").is_some_and(|command| command.starts_with(&bin)))
}

/// Checks the prerequisites of `--install`.
pub(crate) fn check(paths: &Paths, servers: Servers) -> Result<()> {
    ensure!(geteuid().is_root(), "--install needs root: sudo photon up --install");
    ensure!(
        Path::new(SYSTEMD_RUNTIME_DIR).exists(),
        "systemd does not run this node; without --install, the cloud runs until you press Ctrl-C"
    );
    ensure!(servers == Servers::Within, "--install needs a `photon` that was built with the servers");
    check_data_dir(&paths.data)
}

/// Rejects a data directory that units cannot access, or whose path has characters that are special in unit
/// files.
fn check_data_dir(dir: &Path) -> Result<()> {
    let path = dir.display().to_string();
    let is_safe = |char: char| char.is_ascii_alphanumeric() || "/._-".contains(char);
    ensure!(
        path.chars().all(is_safe),
        "{path} cannot be in a unit; choose a path of letters, digits, '.', '_' and '-'"
    );
    if let Some(hidden) = HIDDEN_DIRS.iter().find(|hidden| dir.starts_with(hidden)) {
        bail!(
            "the systemd units cannot access data under {hidden}; choose another directory with --data, or leave it out"
        );
    }
    Ok(())
}

/// Returns a path to the executable that units can access, copying it out of a home or temporary directory if
/// needed.
fn install_executable(photon: &Path) -> Result<PathBuf> {
    if !HIDDEN_DIRS.iter().any(|hidden| photon.starts_with(hidden)) {
        return Ok(photon.to_owned());
    }
    let temp_file = Path::new(INSTALL_PATH).with_extension("new");
    let result = fs::copy(photon, &temp_file)
        .and_then(|_bytes| fs::set_permissions(&temp_file, Permissions::from_mode(0o755)))
        .and_then(|()| fs::rename(&temp_file, INSTALL_PATH));
    result.with_context(|| format!("{INSTALL_PATH} cannot be written"))?;
    Ok(INSTALL_PATH.into())
}

fn create_service_user() -> Result<()> {
    if User::from_name(USER)?.is_some() {
        return Ok(());
    }
    let options = ["--system", "--user-group", "--no-create-home", "--home-dir", "/var/lib/photon"];
    run_command("useradd", &[&options[..], &["--shell", "/usr/sbin/nologin", USER]].concat())
}

/// Sets ownership so that each process can write its data and read its credentials.
pub(crate) fn set_ownership(layout: &Layout, processes: &[Process]) -> Result<()> {
    let user = User::from_name(USER)?.with_context(|| format!("there is no user {USER}"))?;
    let pki = layout.pki();
    for dir in [&layout.folder, &layout.folder.join("bin"), &layout.config_folder] {
        allow_traversal(dir)?;
    }
    for process in processes {
        let dir = layout.folder.join(&process.name);
        fs::create_dir_all(&dir).with_context(|| format!("{} cannot be created", dir.display()))?;
        if !units::needs_root(process.binary) {
            chown_recursive(&dir, USER)?;
        }
        for disk in layout.data_dirs(&process.name).1.iter().filter(|disk| disk.exists()) {
            // Continue after an error: the service reports a failed disk itself.
            let extents = disk.join("extents");
            if let Err(error) = allow_traversal(disk)
                .and_then(|()| create_private_dir(&extents))
                .and_then(|()| chown_recursive(&extents, USER))
            {
                photon_runtime::output::remark(&format!("{error:#}"));
            }
        }
    }
    fs::create_dir_all(exits::history_dir(&layout.folder))?;
    // Services may read the credentials but not replace them.
    chown(&pki, Some(0), Some(user.gid.as_raw()))?;
    fs::set_permissions(&pki, Permissions::from_mode(0o750))?;
    for entry in fs::read_dir(&pki)? {
        let file = entry?;
        let is_root_only = ROOT_ONLY_FILES.iter().any(|name| file.file_name() == *name);
        chown_recursive(&file.path(), if is_root_only { "root" } else { USER })?;
    }
    Ok(())
}

/// Lets other users list and traverse a directory, regardless of the umask it was created with.
fn allow_traversal(dir: &Path) -> Result<()> {
    let result = fs::metadata(dir).and_then(|metadata| {
        fs::set_permissions(dir, Permissions::from_mode(metadata.permissions().mode() | 0o055))
    });
    result.with_context(|| format!("{} cannot be made accessible to the user {USER}", dir.display()))
}

fn chown_recursive(path: &Path, user: &str) -> Result<()> {
    let path = path.display().to_string();
    run_command("chown", &["--recursive", "--no-dereference", &format!("{user}:{user}"), &path])
}

/// Enables and starts the processes' units, runs `prepare`, and waits until they are ready. Returns false if
/// interrupted by a signal.
fn start(
    processes: &[Process],
    wait: ReadinessWait<'_>,
    prepare: impl FnOnce() -> Result<()>,
    signals: &Receiver<Signal>,
) -> Result<bool> {
    let names: Vec<_> = processes.iter().map(|process| format!("{}.service", process.name)).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    run_command("systemctl", &[&["enable", "--quiet"], &names[..]].concat())?;
    // Use `restart`, so that running units load their new configuration.
    run_command("systemctl", &[&["restart"], &names[..]].concat())?;
    prepare()?;
    wait.until_ready(processes, signals, || Ok(Vec::new()))
}

/// Stops and removes a unit, if it exists.
pub(crate) fn remove_unit(unit: &str) -> Result<()> {
    let file = Path::new(UNIT_DIR).join(unit);
    if !file.exists() {
        return Ok(());
    }
    run_command("systemctl", &["disable", "--quiet", "--now", unit])?;
    fs::remove_file(&file).with_context(|| format!("{} cannot be removed", file.display()))
}

fn unit_file(process: &str) -> PathBuf {
    Path::new(UNIT_DIR).join(format!("{process}.service"))
}

pub(crate) fn run_command(program: &str, args: &[&str]) -> Result<()> {
    command_output(program, args).map(drop)
}

/// Runs a system tool and returns its output.
pub(crate) fn command_output(program: &str, args: &[&str]) -> Result<String> {
    // After a plain `su`, PATH lacks the system's directories.
    let mut path = env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/sbin:/sbin");
    let output = Command::new(program).args(args).env("PATH", path).output();
    let output = match output {
        Err(error) if error.kind() == io::ErrorKind::NotFound => bail!("{program} is not installed"),
        output => output.with_context(|| format!("{program} cannot be started"))?,
    };
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "{program} {} failed: {}", args.join(" "), stderr.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_dir_must_be_usable_in_units() {
        for (dir, is_valid) in [
            ("/var/lib/photon", true),
            ("/srv/photon-2", true),
            ("/home/ada/photon", false),
            ("/tmp/photon", false),
            ("/srv/my photon", false),
            ("/srv/100%", false),
        ] {
            assert_eq!(check_data_dir(Path::new(dir)).is_ok(), is_valid, "{dir}");
        }
    }

    #[test]
    fn data_dir_is_found_only_in_generated_units() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::find(Some(dir.path())).unwrap();
        let layout = crate::plan::layout(&paths, 1, false, false);
        let binaries = crate::binaries::Binaries::link(dir.path(), dir.path(), Servers::Within).unwrap();
        let unit = units::process_unit(&layout.processes()[0], &layout, &binaries);

        assert_eq!(unit_data_dir(&unit), Some(paths.data));
        assert_eq!(unit_data_dir("ExecStart=/usr/bin/flashdns serve\n"), None);
    }

    #[test]
    fn unit_is_matched_to_its_data_dir() {
        let paths = |data: &str| Paths { data: data.into(), configs: "/etc/photon".into() };
        let unit =
            "[Service]\nExecStart=/var/lib/photon/bin/flashdns serve --config /etc/photon/flashdns.toml\n";
        assert!(unit_uses_data_dir(unit, &paths("/var/lib/photon")));
        assert!(
            !unit_uses_data_dir(unit, &paths("/srv/photon"))
                && !unit_uses_data_dir("", &paths("/var/lib/photon"))
        );
    }
}
