//! `photon up --install`: has systemd run the cloud.
//!
//! Each process gets a unit of its own name, and all are parts of `photon.target`. Most run as the user `photon`, who owns what they write.

use std::{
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
    binaries::Servers,
    deployment::Deployment,
    exits,
    files::{PLAIN, private_folder, write},
    layout::{Layout, Process},
    paths::Paths,
    screen,
    starting::Wait,
    units::{self, BACKUPS, GUESTS, MIGRATIONS, PROMOTION, TARGET, USER},
};

/// Where an administrator's units are.
const UNITS: &str = "/etc/systemd/system";
/// It is there where systemd runs the machine (sd_booted(3)).
const BOOTED: &str = "/run/systemd/system";
/// Where this program goes if it is at a place that units do not see.
const PROGRAM: &str = "/usr/local/bin/photon";
/// Folders that units do not see, or that are emptied.
const HIDDEN: [&str; 5] = ["/home", "/root", "/run", "/tmp", "/var/tmp"];
/// What is the operator's alone in the folder of credentials. By the last one, a new voter asks for the first two.
const OPERATORS: [&str; 5] =
    ["admin.token", "ca.key", "images-key.json", "photon-admin.key", "photon-join-1.key"];

/// Sets everything up, starts it, and shows where it is.
///
/// # Errors
/// When this is not root, or systemd does not run this machine, or a process does not become ready.
pub(crate) fn run(
    place: &Paths,
    nodes: Option<u16>,
    photon: &Path,
    servers: Servers,
    signals: &Receiver<Signal>,
) -> Result<()> {
    let started = Instant::now();
    check(place, servers)?;
    let site = Deployment::prepare(place, nodes, &for_units(photon)?, servers)?;
    make_user()?;
    let processes = site.layout.processes();
    give(&site.layout, &processes)?;
    for process in &processes {
        let text = units::of_cloud(process, &site.layout, &site.binaries);
        write(&unit_file(&process.name), &text, PLAIN)?;
    }
    write(&Path::new(UNITS).join(TARGET), units::target(), PLAIN)?;
    let maintenance = units::maintenance(place, &site.layout, &site.binaries);
    for (name, text) in maintenance.into_iter().chain(units::migrations(place, &site.binaries)) {
        write(&Path::new(UNITS).join(name), &text, PLAIN)?;
    }
    let is_worker = site.layout.agent.is_some();
    if is_worker {
        for (name, text) in units::promotion(place, &site.binaries) {
            write(&Path::new(UNITS).join(name), &text, PLAIN)?;
        }
    } else {
        // The agent has the ports of ChainFire's node.
        [PROMOTION, "chainfire-agent.service"].into_iter().try_for_each(retire)?;
    }
    // A node that has joined again has stores with other numbers.
    let is_obsolete = |unit: &&String| {
        let is_store = unit.starts_with("flaredb-") || unit.starts_with("chainfire-");
        is_store && !processes.iter().any(|process| **unit == format!("{}.service", process.name))
    };
    installed_units().iter().filter(is_obsolete).try_for_each(|unit| retire(unit))?;
    run_command("systemctl", &["daemon-reload"])?;
    let (first, last) = processes.split_at(processes.len() - site.layout.hosts.len());
    let has_run = site.has_run();
    if !start(first, has_run, || site.add_database(), signals)? {
        return Ok(());
    }
    site.prepare_hosts()?;
    if !start(last, has_run, || Ok(()), signals)? {
        return Ok(());
    }
    run_command("systemctl", &["enable", "--quiet", "--now", TARGET, GUESTS, BACKUPS, MIGRATIONS])?;
    if is_worker {
        run_command("systemctl", &["enable", "--quiet", "--now", PROMOTION])?;
    }
    Ok(screen::show(
        &site,
        started.elapsed(),
        "`photon down` stops everything, and `photon logs` shows the logs.",
    )?)
}

/// Refuses to run a cloud beside systemd, which has it already.
///
/// # Errors
/// When there are units for it.
pub(crate) fn refuse_second(place: &Paths) -> Result<()> {
    ensure!(
        !is_installed(place),
        "systemd runs the cloud in {}: `systemctl start {TARGET}` starts it, and `photon status` shows it",
        place.data.display()
    );
    Ok(())
}

/// Whether systemd runs the cloud in this place.
pub(crate) fn is_installed(place: &Paths) -> bool {
    is_of(&fs::read_to_string(unit_file("flashdns")).unwrap_or_default(), place)
}

/// The names of all units that `--install` has written.
pub(crate) fn installed_units() -> Vec<String> {
    let is_ours = |text: String| {
        text.contains("/bin/photon unit ended ") || text.starts_with("[Unit]\nDescription=PhotonCloud, ")
    };
    let files = fs::read_dir(UNITS).into_iter().flatten().flatten();
    files
        .filter(|file| fs::read_to_string(file.path()).is_ok_and(is_ours))
        .filter_map(|file| file.file_name().into_string().ok())
        .collect()
}

/// Whether a unit is of the cloud in this place.
fn is_of(unit: &str, place: &Paths) -> bool {
    let bin = place.data.join("bin/flashdns").display().to_string();
    unit.lines().any(|line| line.strip_prefix("ExecStart=").is_some_and(|command| command.starts_with(&bin)))
}

/// Finds out whether systemd can run a cloud in this place.
///
/// # Errors
/// When it cannot.
pub(crate) fn check(place: &Paths, servers: Servers) -> Result<()> {
    ensure!(geteuid().is_root(), "--install needs root: sudo photon up --install");
    ensure!(
        Path::new(BOOTED).exists(),
        "systemd does not run this node; without --install, the cloud runs until you press Ctrl-C"
    );
    ensure!(servers == Servers::Within, "--install needs a `photon` that has the servers in it");
    check_folder(&place.data)
}

/// A unit is a text in which some characters mean something.
fn check_folder(folder: &Path) -> Result<()> {
    let shown = folder.display().to_string();
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "/._-".contains(char);
    ensure!(
        shown.chars().all(is_plain),
        "{shown} cannot be in a unit; choose a folder of letters, digits, '.', '_' and '-'"
    );
    if let Some(hidden) = HIDDEN.iter().find(|hidden| folder.starts_with(hidden)) {
        bail!("units do not keep data below {hidden}; choose another folder with --data, or leave it out");
    }
    Ok(())
}

/// This program where units find it: it is copied if it is somewhere in a person's folder.
fn for_units(photon: &Path) -> Result<PathBuf> {
    if !HIDDEN.iter().any(|hidden| photon.starts_with(hidden)) {
        return Ok(photon.to_owned());
    }
    let new = Path::new(PROGRAM).with_extension("new");
    let copied = fs::copy(photon, &new)
        .and_then(|_bytes| fs::set_permissions(&new, Permissions::from_mode(0o755)))
        .and_then(|()| fs::rename(&new, PROGRAM));
    copied.with_context(|| format!("{PROGRAM} cannot be written"))?;
    Ok(PROGRAM.into())
}

fn make_user() -> Result<()> {
    if User::from_name(USER)?.is_some() {
        return Ok(());
    }
    let about = ["--system", "--user-group", "--no-create-home", "--home-dir", "/var/lib/photon"];
    run_command("useradd", &[&about[..], &["--shell", "/usr/sbin/nologin", USER]].concat())
}

/// Gives each process what it writes, and all of them the credentials that they read.
fn give(layout: &Layout, processes: &[Process]) -> Result<()> {
    let user = User::from_name(USER)?.with_context(|| format!("there is no user {USER}"))?;
    let pki = layout.pki();
    for folder in [&layout.folder, &layout.folder.join("bin"), &layout.config_folder] {
        let_pass(folder)?;
    }
    for process in processes {
        let folder = layout.folder.join(&process.name);
        fs::create_dir_all(&folder).with_context(|| format!("{} cannot be made", folder.display()))?;
        if !units::is_root(process.binary) {
            own(&folder, USER)?;
        }
        for disk in layout.data_folders(&process.name).1.iter().filter(|disk| disk.exists()) {
            // A broken disk is for its service to report.
            let extents = disk.join("extents");
            if let Err(error) =
                let_pass(disk).and_then(|()| private_folder(&extents)).and_then(|()| own(&extents, USER))
            {
                photon_runtime::output::remark(&format!("{error:#}"));
            }
        }
    }
    fs::create_dir_all(exits::folder(&layout.folder))?;
    // They read what is there, and put nothing in its place.
    chown(&pki, Some(0), Some(user.gid.as_raw()))?;
    fs::set_permissions(&pki, Permissions::from_mode(0o750))?;
    for entry in fs::read_dir(&pki)? {
        let file = entry?;
        let is_operators = OPERATORS.iter().any(|name| file.file_name() == *name);
        own(&file.path(), if is_operators { "root" } else { USER })?;
    }
    Ok(())
}

/// Lets other users get at what is theirs in a folder, whatever the umask was when it was made.
fn let_pass(folder: &Path) -> Result<()> {
    let opened = fs::metadata(folder).and_then(|found| {
        fs::set_permissions(folder, Permissions::from_mode(found.permissions().mode() | 0o055))
    });
    opened.with_context(|| format!("{} cannot be opened to the user {USER}", folder.display()))
}

/// Gives somebody a file, or a folder with all that is in it.
fn own(path: &Path, user: &str) -> Result<()> {
    let path = path.display().to_string();
    run_command("chown", &["--recursive", "--no-dereference", &format!("{user}:{user}"), &path])
}

/// Has systemd start processes, does what they need to be ready, and waits until they are; false when the person stopped it before.
fn start(
    processes: &[Process],
    is_tolerant: bool,
    prepare: impl FnOnce() -> Result<()>,
    signals: &Receiver<Signal>,
) -> Result<bool> {
    let names: Vec<_> = processes.iter().map(|process| format!("{}.service", process.name)).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    run_command("systemctl", &[&["enable", "--quiet"], &names[..]].concat())?;
    // Those that run get their new configuration.
    run_command("systemctl", &[&["restart"], &names[..]].concat())?;
    prepare()?;
    // systemd goes on trying, whatever is said here.
    let wait =
        Wait { log: "`journalctl -u` with this name shows its log", is_for_others: false, is_tolerant };
    wait.until_ready(processes, signals, || Ok(Vec::new()))
}

/// Stops and removes a unit, if it is there.
pub(crate) fn retire(unit: &str) -> Result<()> {
    let file = Path::new(UNITS).join(unit);
    if !file.exists() {
        return Ok(());
    }
    run_command("systemctl", &["disable", "--quiet", "--now", unit])?;
    fs::remove_file(&file).with_context(|| format!("{} cannot be removed", file.display()))
}

fn unit_file(process: &str) -> PathBuf {
    Path::new(UNITS).join(format!("{process}.service"))
}

pub(crate) fn run_command(program: &str, words: &[&str]) -> Result<()> {
    let ran = Command::new(program).args(words).output();
    let ran = match ran {
        Err(error) if error.kind() == io::ErrorKind::NotFound => bail!("{program} is not installed"),
        ran => ran.with_context(|| format!("{program} cannot be started"))?,
    };
    let said = String::from_utf8_lossy(&ran.stderr).into_owned();
    ensure!(ran.status.success(), "{program} {} failed: {}", words.join(" "), said.trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_is_one_that_units_see_and_can_name() {
        for (folder, is_fine) in [
            ("/var/lib/photon", true),
            ("/srv/photon-2", true),
            ("/home/ada/photon", false),
            ("/tmp/photon", false),
            ("/srv/my photon", false),
            ("/srv/100%", false),
        ] {
            assert_eq!(check_folder(Path::new(folder)).is_ok(), is_fine, "{folder}");
        }
    }

    #[test]
    fn cloud_that_systemd_runs_is_known_by_its_units() {
        let place = |data: &str| Paths { data: data.into(), configs: "/etc/photon".into() };
        let unit =
            "[Service]\nExecStart=/var/lib/photon/bin/flashdns serve --config /etc/photon/flashdns.toml\n";
        assert!(is_of(unit, &place("/var/lib/photon")));
        assert!(!is_of(unit, &place("/srv/photon")) && !is_of("", &place("/var/lib/photon")));
    }
}
