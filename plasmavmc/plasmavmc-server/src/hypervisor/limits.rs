//! Resource limits of a guest's process, by cgroup v2 or the per-controller hierarchies of v1.
//!
//! Where systemd has made a group for this process, guests have theirs beside it, as systemd would otherwise end them with the service. A group that
//! anybody else has made is left alone: guests stay in it with this process, and under its limits.

use std::{
    ffi::OsStr,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use uuid::Uuid;

use super::{GuestSpec, accelerator::Accelerator};

/// Threads, most of which QEMU makes for disks that are slow. Each processor has one more.
const THREADS: u32 = 256;
/// A folder for all guests.
const GUESTS: &str = "plasmavmc";
/// What systemd makes for services and what people have started.
const OF_SYSTEMD: [&str; 2] = [".service", ".scope"];

/// Where guests have their groups: a folder in each tree that matters. Clones are of the same.
#[derive(Debug, Clone, Default)]
pub(super) struct Limits(Arc<[PathBuf]>);

/// What a guest's process may have.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    pub(super) memory_mib: u32,
    pub(super) cpus: u32,
}

impl Share {
    pub(super) fn of(order: &GuestSpec) -> Self {
        Self { memory_mib: order.memory_mib + Accelerator::overhead_mib(order.memory_mib), cpus: order.cpus }
    }
}

impl Limits {
    /// Finds out which groups this machine has.
    pub(super) fn find() -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        Self(trees(&read("/proc/self/mountinfo"), &read("/proc/self/cgroup")).into())
    }

    /// Puts a process into a group of its own, with all that it will start. Where that cannot be, the guest runs all the same.
    pub(super) fn set(&self, guest: Uuid, process: u32, share: Share) {
        let memory_bytes = u64::from(share.memory_mib) << 20;
        let threads = u64::from(THREADS + share.cpus);
        let limits: [(&str, &[&str], u64); 2] = [
            ("memory", &["memory.max", "memory.limit_in_bytes"], memory_bytes),
            ("threads", &["pids.max"], threads),
        ];
        let groups: Vec<PathBuf> = self.0.iter().filter_map(|tree| join(tree, guest, process)).collect();
        for (what, files, value) in limits {
            let mut files = groups.iter().flat_map(|group| files.iter().map(move |file| group.join(file)));
            if !files.any(|file| file.exists() && fs::write(file, value.to_string()).is_ok()) {
                tracing::info!(instance = %guest, what, "nothing but the machine limits these of a guest, as it has no control group for that");
            }
        }
    }

    /// Forgets the group of a guest that has ended.
    pub(super) fn lift(&self, guest: Uuid) {
        for tree in self.0.iter() {
            // It may not be there, and the folder for all may have others.
            let _gone = fs::remove_dir(tree.join(guest.to_string())).and_then(|()| fs::remove_dir(tree));
        }
    }
}

/// Makes a group for a guest, and moves a process there.
fn join(tree: &Path, guest: Uuid, process: u32) -> Option<PathBuf> {
    let group = tree.join(guest.to_string());
    // The last guest that has ended may have taken the folder for all away in between.
    let made = fs::create_dir_all(&group).or_else(|_gone| fs::create_dir_all(&group));
    let joined = made.and_then(|()| {
        // Groups of the second version have limits only if those above say so; those of the first know no such file.
        for above in tree.parent().into_iter().chain([tree]) {
            let _allowed = allow(above);
        }
        fs::write(group.join("cgroup.procs"), process.to_string())
    });
    joined
        .inspect_err(|error| tracing::info!(instance = %guest, group = %group.display(), %error, "a guest has no control group there"))
        .ok()
        .map(|()| group)
}

fn allow(group: &Path) -> io::Result<()> {
    let kinds = fs::read_to_string(group.join("cgroup.controllers"))?;
    for kind in kinds.split_whitespace().filter(|kind| matches!(*kind, "memory" | "pids")) {
        fs::write(group.join("cgroup.subtree_control"), format!("+{kind}"))?;
    }
    Ok(())
}

/// The folders for guests in all trees where they may have any, by what the kernel says of this process.
fn trees(mounts: &str, own: &str) -> Vec<PathBuf> {
    mounts.lines().filter_map(|mount| tree(mount, own)).collect()
}

/// As of proc_pid_mountinfo(5) and cgroups(7).
fn tree(mount: &str, own: &str) -> Option<PathBuf> {
    let (place, kind) = mount.split_once(" - ")?;
    let (root, folder) = {
        let mut words = place.split(' ').skip(3);
        (words.next()?, words.next()?)
    };
    let mut words = kind.split(' ');
    let (system, options) = (words.next()?, words.nth(1)?);
    let kind = match system {
        "cgroup2" => "",
        // By the last one, systemd knows what belongs to a service.
        "cgroup" => options.split(',').find(|kind| ["memory", "pids", "name=systemd"].contains(kind))?,
        _ => return None,
    };
    let group = own.lines().find_map(|line| {
        let (kinds, group) = line.split_once(':')?.1.split_once(':')?;
        kinds.split(',').any(|other| other == kind).then_some(group)
    })?;
    let inside = Path::new(group).strip_prefix(root).ok()?;
    let is_systemds =
        |part: &OsStr| OF_SYSTEMD.iter().any(|kind| part.as_encoded_bytes().ends_with(kind.as_bytes()));
    let is_free = inside.as_os_str().is_empty() || inside.iter().any(is_systemds);
    let beside: PathBuf = inside.iter().take_while(|part| !is_systemds(part)).collect();
    is_free.then(|| Path::new(folder).join(beside).join(GUESTS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guests_are_beside_their_service_and_in_no_group_of_others() {
        let unified = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";
        let of_docker = "40 39 0:26 /docker/1f /sys/fs/cgroup ro - cgroup2 cgroup rw";
        let first = "31 23 0:27 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
            32 23 0:28 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
            33 23 0:29 / /sys/fs/cgroup/systemd rw - cgroup systemd rw,xattr,name=systemd\n\
            34 23 0:30 / / rw - ext4 /dev/vda1 rw";
        for (mounts, own, expected) in [
            (unified, "0::/system.slice/plasmavmc.service", vec!["/sys/fs/cgroup/system.slice/plasmavmc"]),
            (unified, "0::/user.slice/session-1.scope", vec!["/sys/fs/cgroup/user.slice/plasmavmc"]),
            (unified, "0::/", vec!["/sys/fs/cgroup/plasmavmc"]),
            (of_docker, "0::/docker/1f", vec!["/sys/fs/cgroup/plasmavmc"]),
            (of_docker, "0::/docker/1f/jobs/7", vec![]),
            (
                first,
                "4:memory:/jobs/7\n3:cpu,cpuacct:/\n1:name=systemd:/system.slice/plasmavmc.service\n0::/",
                vec!["/sys/fs/cgroup/systemd/system.slice/plasmavmc"],
            ),
            ("", "", vec![]),
        ] {
            let expected: Vec<_> = expected.iter().map(PathBuf::from).collect();
            assert_eq!(trees(mounts, own), expected, "{own}");
        }
    }
}
