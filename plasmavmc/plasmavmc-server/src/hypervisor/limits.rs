//! Resource limits for guest processes, using cgroup v2 or the per-controller hierarchies of v1.
//!
//! If this process runs in a systemd unit, guests get cgroups next to that unit, because systemd would
//! otherwise kill them with the service. In a cgroup managed by anything else, guests stay with this process
//! and share its limits.

use std::{
    ffi::OsStr,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use uuid::Uuid;

use super::{GuestSpec, accelerator::Accelerator};

/// The thread limit, mostly for QEMU's I/O workers on slow disks. One more is allowed per vCPU.
const THREADS: u32 = 256;
/// The parent cgroup of all guests.
const PARENT_CGROUP: &str = "plasmavmc";
/// The suffixes of systemd's cgroups for services and sessions.
const SYSTEMD_UNIT_SUFFIXES: [&str; 2] = [".service", ".scope"];

/// The guests' parent cgroup in each relevant hierarchy.
#[derive(Debug, Clone, Default)]
pub(super) struct Limits(Arc<[PathBuf]>);

/// The limits of one guest process.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProcessLimits {
    pub(super) memory_mib: u32,
    pub(super) cpus: u32,
}

impl ProcessLimits {
    pub(super) fn for_guest(spec: &GuestSpec) -> Self {
        Self { memory_mib: spec.memory_mib + Accelerator::overhead_mib(spec.memory_mib), cpus: spec.cpus }
    }
}

impl Limits {
    /// Detects the node's cgroup hierarchies.
    pub(super) fn detect() -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        Self(parent_cgroups(&read("/proc/self/mountinfo"), &read("/proc/self/cgroup")).into())
    }

    /// Moves a process, and thus its future children, into a limited cgroup. On failure, the guest runs
    /// without limits.
    pub(super) fn set(&self, guest: Uuid, pid: u32, allowance: ProcessLimits) {
        let memory_bytes = u64::from(allowance.memory_mib) << 20;
        let threads = u64::from(THREADS + allowance.cpus);
        let limits: [(&str, &[&str], u64); 2] = [
            ("memory", &["memory.max", "memory.limit_in_bytes"], memory_bytes),
            ("threads", &["pids.max"], threads),
        ];
        let groups: Vec<PathBuf> =
            self.0.iter().filter_map(|parent| join_cgroup(parent, guest, pid)).collect();
        for (what, files, value) in limits {
            let mut files = groups.iter().flat_map(|group| files.iter().map(move |file| group.join(file)));
            if !files.any(|file| file.exists() && fs::write(file, value.to_string()).is_ok()) {
                tracing::info!(instance = %guest, what, "a guest runs without this limit, because no cgroup controller is available");
            }
        }
    }

    /// Removes the cgroups of a guest that has exited.
    pub(super) fn remove(&self, guest: Uuid) {
        for parent in self.0.iter() {
            // Ignore errors: the cgroup may not exist, and the parent may have other guests.
            let _ignored =
                fs::remove_dir(parent.join(guest.to_string())).and_then(|()| fs::remove_dir(parent));
        }
    }
}

/// Creates a guest's cgroup and moves a process into it.
fn join_cgroup(parent: &Path, guest: Uuid, pid: u32) -> Option<PathBuf> {
    let group = parent.join(guest.to_string());
    // Retry once, because another guest's cleanup may remove the parent concurrently.
    let created = fs::create_dir_all(&group).or_else(|_ignored| fs::create_dir_all(&group));
    let joined = created.and_then(|()| {
        // In v2, the ancestors must enable the controllers. In v1, this fails harmlessly.
        for ancestor in parent.parent().into_iter().chain([parent]) {
            let _enabled = enable_controllers(ancestor);
        }
        fs::write(group.join("cgroup.procs"), pid.to_string())
    });
    joined
        .inspect_err(|error| tracing::info!(instance = %guest, group = %group.display(), %error, "cannot move a guest into its cgroup"))
        .ok()
        .map(|()| group)
}

fn enable_controllers(group: &Path) -> io::Result<()> {
    let controllers = fs::read_to_string(group.join("cgroup.controllers"))?;
    for controller in
        controllers.split_whitespace().filter(|controller| matches!(*controller, "memory" | "pids"))
    {
        fs::write(group.join("cgroup.subtree_control"), format!("+{controller}"))?;
    }
    Ok(())
}

/// Returns the guests' parent cgroup in each usable hierarchy, given this process's `mountinfo` and `cgroup`
/// files.
fn parent_cgroups(mounts: &str, memberships: &str) -> Vec<PathBuf> {
    mounts.lines().filter_map(|mount| parent_cgroup(mount, memberships)).collect()
}

/// Returns the guests' parent cgroup for one mount. See proc_pid_mountinfo(5) and cgroups(7).
fn parent_cgroup(mount: &str, memberships: &str) -> Option<PathBuf> {
    let (mount_fields, fs_fields) = mount.split_once(" - ")?;
    let mut fields = mount_fields.split(' ').skip(3);
    let root = fields.next()?;
    let mount_point = fields.next()?;
    let mut fields = fs_fields.split(' ');
    let fs_type = fields.next()?;
    let options = fields.nth(1)?;
    let controller = match fs_type {
        "cgroup2" => "",
        // systemd uses its named hierarchy to track a service's processes.
        "cgroup" => {
            options.split(',').find(|controller| ["memory", "pids", "name=systemd"].contains(controller))?
        }
        _ => return None,
    };
    let group = memberships.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|other| other == controller).then_some(group)
    })?;
    let relative = Path::new(group).strip_prefix(root).ok()?;
    let is_systemd_unit = |part: &OsStr| {
        SYSTEMD_UNIT_SUFFIXES.iter().any(|suffix| part.as_encoded_bytes().ends_with(suffix.as_bytes()))
    };
    let is_usable = relative.as_os_str().is_empty() || relative.iter().any(is_systemd_unit);
    let unit_parent: PathBuf = relative.iter().take_while(|part| !is_systemd_unit(part)).collect();
    is_usable.then(|| Path::new(mount_point).join(unit_parent).join(PARENT_CGROUP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guest_cgroups_leave_systemd_units_but_not_foreign_cgroups() {
        let unified = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";
        let docker = "40 39 0:26 /docker/1f /sys/fs/cgroup ro - cgroup2 cgroup rw";
        let v1 = "31 23 0:27 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
            32 23 0:28 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
            33 23 0:29 / /sys/fs/cgroup/systemd rw - cgroup systemd rw,xattr,name=systemd\n\
            34 23 0:30 / / rw - ext4 /dev/vda1 rw";
        for (mounts, memberships, expected) in [
            (unified, "0::/system.slice/plasmavmc.service", vec!["/sys/fs/cgroup/system.slice/plasmavmc"]),
            (unified, "0::/user.slice/session-1.scope", vec!["/sys/fs/cgroup/user.slice/plasmavmc"]),
            (unified, "0::/", vec!["/sys/fs/cgroup/plasmavmc"]),
            (docker, "0::/docker/1f", vec!["/sys/fs/cgroup/plasmavmc"]),
            (docker, "0::/docker/1f/jobs/7", vec![]),
            (
                v1,
                "4:memory:/jobs/7\n3:cpu,cpuacct:/\n1:name=systemd:/system.slice/plasmavmc.service\n0::/",
                vec!["/sys/fs/cgroup/systemd/system.slice/plasmavmc"],
            ),
            ("", "", vec![]),
        ] {
            let expected: Vec<_> = expected.iter().map(PathBuf::from).collect();
            assert_eq!(parent_cgroups(mounts, memberships), expected, "{memberships}");
        }
    }
}
