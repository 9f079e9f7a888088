//! Inspects the host's processes, above all those of other clouds, whose kernel objects must stay.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};

use super::{file_name, list_dir, node_name, read_config};

/// A process that depends on a service's kernel objects.
#[derive(Debug)]
pub(super) struct Owner {
    pub(super) pid: u32,
    pub(super) service: &'static str,
    /// `None` if the name is unknown, so that any node's objects may be in use.
    pub(super) node: Option<String>,
    pub(super) shares_network: bool,
    pub(super) shares_pins: bool,
}

pub(super) fn owners() -> Result<Vec<Owner>> {
    ensure!(Path::new("/proc/self").exists(), "/proc is not mounted, so other clouds cannot be detected");
    Ok(list_dir(Path::new("/proc"))?.iter().filter_map(|process| inspect(process)).collect())
}

fn inspect(process: &Path) -> Option<Owner> {
    let pid = file_name(process).parse().ok()?;
    let args = arguments(process);
    let service = match file_name(Path::new(args.first()?)) {
        // Instances keep their network while their node is stopped.
        "prismnet" | "plasmavmc-guard" => "prismnet",
        "fiberlb" => "fiberlb",
        _ => return None,
    };
    let config = config_file(process, &args).and_then(|file| read_config(&file).ok());
    Some(Owner {
        pid,
        service,
        node: config.as_ref().and_then(node_name),
        shares_network: is_shared(process, "ns/net"),
        shares_pins: is_shared(process, "root/sys/fs/bpf"),
    })
}

/// Returns the processes that run a program, with their arguments.
pub(super) fn find(program: &str) -> Result<Vec<(u32, Vec<String>)>> {
    let select = |process: &PathBuf| {
        let pid = file_name(process).parse().ok()?;
        let args = arguments(process);
        (file_name(Path::new(args.first()?)) == program).then_some((pid, args))
    };
    Ok(list_dir(Path::new("/proc"))?.iter().filter_map(select).collect())
}

/// Whether all threads of a process have exited. Its parent may not have reaped it yet.
pub(super) fn has_exited(pid: u32) -> bool {
    let threads = list_dir(Path::new(&format!("/proc/{pid}/task"))).unwrap_or_default();
    let mut statuses = threads.iter().filter_map(|thread| fs::read_to_string(thread.join("status")).ok());
    statuses.all(|status| status.contains("\nState:\tZ") || status.contains("\nState:\tX"))
}

fn arguments(process: &Path) -> Vec<String> {
    let command_line = fs::read(process.join("cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&command_line).split('\0').map(str::to_owned).collect()
}

fn config_file(process: &Path, args: &[String]) -> Option<PathBuf> {
    let file = args.iter().skip_while(|arg| *arg != "--config").nth(1)?;
    let base = if file.starts_with('/') { "root" } else { "cwd" };
    Some(process.join(base).join(file.trim_start_matches('/')))
}

/// Whether an entry of a process's directory in `/proc` is the same file as for this process.
pub(super) fn is_shared(process: &Path, entry: &str) -> bool {
    let identity = |process: &Path| process.join(entry).metadata().ok().map(|file| (file.dev(), file.ino()));
    identity(process) == identity(Path::new("/proc/self"))
}
