//! Confines a child process that handles guests' data. This module is compiled into PlasmaVMC and the guard.
//!
//! The process gets an empty network namespace, a read-only root that has only programs, libraries and a few
//! devices, an unprivileged user, and a seccomp filter. Everything else reaches it as open descriptors.

use std::{
    collections::BTreeMap,
    env,
    ffi::{CStr, CString},
    fs, io,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
    ptr,
};

use nix::{
    errno::Errno,
    fcntl::{OFlag, open},
    libc::{self, c_ulong},
    sched::{CloneFlags, unshare},
    sys::stat::{Mode, umask},
    unistd::{Gid, Uid, chdir, geteuid, mkdir, pivot_root, setgroups, setresgid, setresuid},
};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
    TargetArch,
};

/// The parts of the node that a program sees, if they exist.
const SYSTEM_PATHS: [&str; 13] = [
    "/usr",
    "/bin",
    "/sbin",
    "/lib",
    "/lib64",
    "/nix/store",
    "/etc/alternatives",
    "/etc/ld.so.cache",
    "/etc/localtime",
    "/etc/gnutls",
    "/etc/crypto-policies",
    "/etc/gcrypt",
    "/etc/ssl/openssl.cnf",
];
const DEVICES: [&str; 5] = ["/dev/null", "/dev/zero", "/dev/random", "/dev/urandom", "/dev/kvm"];
/// Where the node's root is while the new one is assembled.
const OLD_ROOT: &str = "/old";

/// System calls that no confined program needs. They fail with `ENOSYS`, so glibc falls back from `clone3`, whose
/// flags a filter cannot read, and QEMU from `io_uring`, whose operations bypass the filter.
const DENIED_CALLS: [i64; 30] = [
    libc::SYS_add_key,
    libc::SYS_bpf,
    libc::SYS_chroot,
    libc::SYS_clone3,
    libc::SYS_delete_module,
    libc::SYS_finit_module,
    libc::SYS_fsmount,
    libc::SYS_fsopen,
    libc::SYS_init_module,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
    libc::SYS_io_uring_setup,
    libc::SYS_kexec_file_load,
    libc::SYS_kexec_load,
    libc::SYS_keyctl,
    libc::SYS_mount,
    libc::SYS_move_mount,
    libc::SYS_open_by_handle_at,
    libc::SYS_open_tree,
    libc::SYS_perf_event_open,
    libc::SYS_pidfd_getfd,
    libc::SYS_pivot_root,
    libc::SYS_process_vm_readv,
    libc::SYS_process_vm_writev,
    libc::SYS_ptrace,
    libc::SYS_request_key,
    libc::SYS_setns,
    libc::SYS_umount2,
    libc::SYS_unshare,
    libc::SYS_userfaultfd,
];
/// Marks the numbers of the x32 ABI, which the filter's check of the architecture lets through.
const X32_BIT: i64 = 0x4000_0000;
/// The x32 ABI has its own numbers for some calls, such as `ptrace`.
const X32_ONLY_CALLS: std::ops::RangeInclusive<i64> = 512..=547;

/// The user and groups that a process runs as.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) user: Uid,
    pub(crate) group: Gid,
    pub(crate) groups: Vec<Gid>,
}

/// Everything that [`Self::enter`] needs, prepared before the fork.
#[derive(Debug)]
pub(crate) struct Confinement {
    /// `None`: the node's namespaces are kept.
    root: Option<NewRoot>,
    /// `None`: the user is kept.
    identity: Option<Identity>,
    filter: BpfProgram,
}

#[derive(Debug, Default)]
struct NewRoot {
    /// Each directory follows its parent.
    dirs: Vec<CString>,
    files: Vec<CString>,
    binds: Vec<Bind>,
}

#[derive(Debug)]
struct Bind {
    source: CString,
    target: CString,
    is_device: bool,
}

/// Returns the real path of a program. A bare name is looked up in the parts of `PATH` that every user can reach.
pub(crate) fn find_program(program: &Path) -> io::Result<PathBuf> {
    if program.components().count() > 1 {
        return fs::canonicalize(program);
    }
    let is_public = |path: &Path| fs::metadata(path).is_ok_and(|metadata| metadata.mode() & 0o001 != 0);
    let search_path = env::var_os("PATH").unwrap_or_default();
    let candidates =
        env::split_paths(&search_path).filter_map(|dir| fs::canonicalize(dir.join(program)).ok());
    let mut usable = candidates.filter(|path| path.is_file());
    let is_root = geteuid().is_root();
    usable.find(|path| !is_root || path.ancestors().all(is_public)).ok_or_else(|| Errno::ENOENT.into())
}

impl Confinement {
    /// `program` comes from [`find_program`]. Namespaces need `CAP_SYS_ADMIN`.
    pub(crate) fn new(program: &Path, identity: Option<Identity>, uses_namespaces: bool) -> io::Result<Self> {
        let root = uses_namespaces.then(|| NewRoot::for_program(program)).transpose()?;
        Ok(Self { root, identity, filter: filter().map_err(io::Error::other)? })
    }

    /// Confines the calling process. It neither allocates nor takes a lock, so it can run between fork and exec.
    pub(crate) fn enter(&self) -> io::Result<()> {
        if let Some(root) = &self.root {
            unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWIPC)?;
            root.enter()?;
        }
        if let Some(Identity { user, group, groups }) = &self.identity {
            setgroups(groups)?;
            setresgid(*group, *group, *group)?;
            setresuid(*user, *user, *user)?;
        }
        seccompiler::apply_filter(&self.filter).map_err(|_failure| io::Error::last_os_error())
    }
}

impl NewRoot {
    fn for_program(program: &Path) -> io::Result<Self> {
        let mut paths: Vec<&Path> = SYSTEM_PATHS.iter().chain(&DEVICES).map(Path::new).collect();
        if !paths.iter().any(|path| program.starts_with(path)) {
            paths.push(installation(program));
        }
        let mut root = Self::default();
        for path in paths {
            let Ok(source) = fs::canonicalize(path) else { continue };
            let is_dir = source.is_dir();
            let mut dirs: Vec<&Path> = path.ancestors().skip(usize::from(!is_dir)).collect();
            dirs.pop();
            for dir in dirs.into_iter().rev() {
                let dir = c_path("", dir)?;
                if !root.dirs.contains(&dir) {
                    root.dirs.push(dir);
                }
            }
            let target = c_path("", path)?;
            root.files.extend((!is_dir).then(|| target.clone()));
            let is_device = DEVICES.iter().any(|device| path == Path::new(device));
            root.binds.push(Bind { source: c_path(OLD_ROOT, &source)?, target, is_device });
        }
        Ok(root)
    }

    /// Replaces the root of the process's new mount namespace.
    fn enter(&self) -> io::Result<()> {
        let inert = libc::MS_NOSUID | libc::MS_NODEV;
        let read_only = libc::MS_REMOUNT | libc::MS_BIND | libc::MS_RDONLY | inert;
        let public = Mode::from_bits_truncate(0o755);
        let previous_umask = umask(Mode::empty());
        mount(None, c"/", None, libc::MS_REC | libc::MS_PRIVATE, None)?;
        // Any directory will do: the pivot uncovers it again.
        mount(Some(c"tmpfs"), c"/dev", Some(c"tmpfs"), inert, Some(c"mode=755,size=64k"))?;
        mkdir(c"/dev/old", public)?;
        pivot_root(c"/dev", c"/dev/old")?;
        chdir(c"/")?;
        for dir in &self.dirs {
            mkdir(dir.as_c_str(), public)?;
        }
        for file in &self.files {
            open(file.as_c_str(), OFlag::O_CREAT | OFlag::O_WRONLY | OFlag::O_CLOEXEC, public)?;
        }
        for Bind { source, target, is_device } in &self.binds {
            mount(Some(source), target, None, libc::MS_BIND | libc::MS_REC, None)?;
            if !is_device {
                mount(None, target, None, read_only, None)?;
            }
        }
        // Programs open their descriptors through `/proc/self/fd`.
        mkdir(c"/proc", public)?;
        mount(Some(c"proc"), c"/proc", Some(c"proc"), inert | libc::MS_NOEXEC, Some(c"hidepid=2"))?;
        // SAFETY: the path is a valid C string.
        Errno::result(unsafe { libc::umount2(c"/old".as_ptr(), libc::MNT_DETACH) })?;
        umask(previous_umask);
        mount(None, c"/", None, read_only, None)
    }
}

/// Returns the directory that holds a program with its libraries and firmware, such as `/opt/qemu`.
fn installation(program: &Path) -> &Path {
    let dir = program.parent().filter(|dir| dir.parent().is_some()).unwrap_or(program);
    let prefix = dir.parent().filter(|prefix| dir.ends_with("bin") && prefix.parent().is_some());
    prefix.unwrap_or(dir)
}

fn c_path(prefix: &str, path: &Path) -> io::Result<CString> {
    Ok(CString::new([prefix.as_bytes(), path.as_os_str().as_bytes()].concat())?)
}

fn mount(
    source: Option<&CStr>,
    target: &CStr,
    kind: Option<&CStr>,
    flags: c_ulong,
    options: Option<&CStr>,
) -> io::Result<()> {
    let [source, kind, options] = [source, kind, options].map(|text| text.map_or(ptr::null(), CStr::as_ptr));
    // SAFETY: each pointer is null or a valid C string.
    Errno::result(unsafe { libc::mount(source, target.as_ptr(), kind, flags, options.cast()) })?;
    Ok(())
}

fn filter() -> Result<BpfProgram, seccompiler::BackendError> {
    let first_argument = |operation, value: i32| {
        let value = u64::from(value.unsigned_abs());
        SeccompRule::new(vec![SeccompCondition::new(0, SeccompCmpArgLen::Dword, operation, value)?])
    };
    let mut rules: BTreeMap<i64, Vec<SeccompRule>> = DENIED_CALLS.map(|call| (call, Vec::new())).into();
    // Some socket families, such as vsock, are not separated by network namespaces.
    rules.insert(libc::SYS_socket, vec![first_argument(SeccompCmpOp::Ne, libc::AF_UNIX)?]);
    let has_new_user = SeccompCmpOp::MaskedEq(libc::CLONE_NEWUSER.unsigned_abs().into());
    rules.insert(libc::SYS_clone, vec![first_argument(has_new_user, libc::CLONE_NEWUSER)?]);
    let x32_calls: Vec<i64> = rules.keys().copied().chain(X32_ONLY_CALLS).collect();
    rules.extend(x32_calls.into_iter().map(|call| (call | X32_BIT, Vec::new())));
    let denial = SeccompAction::Errno(libc::ENOSYS.unsigned_abs());
    let architecture = TargetArch::try_from(env::consts::ARCH)?;
    SeccompFilter::new(rules, SeccompAction::Allow, denial, architecture)?.try_into()
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn io_uring_is_denied() {
        // A filter applies only to the thread that installs it.
        let confined = thread::spawn(|| {
            seccompiler::apply_filter(&filter().unwrap()).unwrap();
            [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register].map(|call| {
                // SAFETY: the arguments name no descriptor and no memory, so each call fails.
                Errno::result(unsafe { libc::syscall(call, -1_i64, 0_i64, 0_i64, 0_i64, 0_i64, 0_i64) })
            })
        });

        assert_eq!(confined.join().unwrap(), [Err(Errno::ENOSYS); 3]);
    }
}
