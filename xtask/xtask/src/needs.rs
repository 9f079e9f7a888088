//! Prerequisites of checks: root, and external programs. A check whose prerequisites are missing is skipped
//! and reported.

use std::{
    env,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use anyhow::{Context as _, Result};
use nix::unistd::geteuid;

/// Requires root with permission to mount and to create namespaces. Most other needs are in [`PROGRAMS`] or
/// [`COMPONENTS`].
pub const ROOT: &str = "root";

/// The checker of the Rust API. Debian has no package of it, so `cargo xtask setup --tier full` compiles it.
pub const SEMVER_CHECKS: &str = "cargo-semver-checks";

/// The installer of conda-forge's programs, such as MinIO. Debian has no package of it.
pub const MICROMAMBA: &str = "micromamba";

/// External programs, or files by their absolute path, with their Debian packages.
pub const PROGRAMS: &[(&str, &str)] = &[
    ("age", "age"),
    ("/usr/include/bpf/bpf_helpers.h", "libbpf-dev"),
    ("/usr/lib/postgresql", "postgresql"),
    ("/usr/lib/python3/dist-packages/aiosmtpd", "python3-aiosmtpd"),
    ("/usr/lib/python3/dist-packages/grpc", "python3-grpcio python3-protobuf"),
    ("/usr/lib/python3/dist-packages/zeroconf", "python3-zeroconf"),
    ("/usr/lib/ISOLINUX", "isolinux syslinux-common"),
    ("/usr/share/OVMF", "ovmf"),
    ("bindfs", "bindfs"),
    ("bird", "bird2"),
    ("birdc", "bird2"),
    ("bpftool", "bpftool"),
    ("busybox", "busybox-static"),
    ("bzip2", "bzip2"),
    ("caddy", "caddy"),
    ("cc", "gcc"),
    ("certbot", "certbot python3-certbot-dns-rfc2136"),
    ("chromium", "chromium fonts-dejavu-core"),
    ("clang-14", "clang-14"),
    ("curl", "curl"),
    ("dbus-daemon", "dbus"),
    ("dhclient", "isc-dhcp-client"),
    ("dhcpcd", "dhcpcd-base"),
    ("delv", "bind9-dnsutils"),
    ("dig", "bind9-dnsutils"),
    ("dnsmasq", "dnsmasq-base"),
    ("dnsperf", "dnsperf"),
    ("dnssec-keygen", "bind9-utils"),
    ("docker", "docker.io"),
    ("docker-registry", "docker-registry"),
    ("dockerd", "docker.io"),
    ("dropbear", "dropbear-bin"),
    ("e2fsck", "e2fsprogs"),
    ("etcd", "etcd-server"),
    ("etcdctl", "etcd-client"),
    ("g++", "g++"),
    ("git", "git"),
    ("grpc_python_plugin", "protobuf-compiler-grpc"),
    ("gvnccapture", "gvncviewer"),
    ("haproxy", "haproxy"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("jq", "jq"),
    ("keepalived", "keepalived"),
    ("keymgr", "knot"),
    ("knotd", "knot"),
    ("libvirtd", "libvirt-daemon"),
    ("llvm-strip-14", "llvm-14"),
    ("losetup", "mount"),
    ("mcopy", "mtools"),
    ("mkfs.ext4", "e2fsprogs"),
    ("mmdebstrap", "mmdebstrap"),
    ("mypy", "mypy"),
    ("named", "bind9"),
    ("named-compilezone", "bind9-utils"),
    ("networkctl", "systemd"),
    ("nft", "nftables"),
    ("nginx", "nginx"),
    ("nix", "nix-bin"),
    ("node", "nodejs"),
    ("npm", "npm"),
    ("nsd", "nsd"),
    ("nsupdate", "bind9-dnsutils"),
    ("openssl", "openssl"),
    ("ovs-vsctl", "openvswitch-switch"),
    ("ovsdb-tool", "openvswitch-switch"),
    ("pebble", "pebble"),
    ("ping", "iputils-ping"),
    ("protoc", "protobuf-compiler libprotobuf-dev"),
    ("protoc-gen-go", "protoc-gen-go"),
    ("protoc-gen-go-grpc", "protoc-gen-go-grpc"),
    ("psql", "postgresql"),
    ("pyflakes3", "pyflakes3"),
    ("python3", "python3-venv"),
    ("qemu-img", "qemu-utils"),
    ("qemu-io", "qemu-utils"),
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("qemu-x86_64", "qemu-user"),
    ("rclone", "rclone"),
    ("rdisc6", "ndisc6"),
    ("restic", "restic"),
    ("s3cmd", "s3cmd"),
    ("s3fs", "s3fs"),
    ("script", "bsdutils"),
    ("serf", "serf"),
    ("sfdisk", "fdisk"),
    ("shellcheck", "shellcheck"),
    ("slowhttptest", "slowhttptest"),
    ("socat", "socat"),
    ("ssh", "openssh-client"),
    ("strace", "strace"),
    ("swtpm", "swtpm"),
    ("syslinux", "syslinux"),
    ("systemd-analyze", "systemd"),
    ("systemd-nspawn", "systemd-container"),
    ("tc", "iproute2"),
    ("tcpdump", "tcpdump"),
    ("unbound", "unbound"),
    ("wg", "wireguard-tools"),
    ("wireguard-go", "wireguard-go"),
    ("wrk", "wrk"),
    ("xorriso", "xorriso"),
    ("xz", "xz-utils"),
    ("zstd", "zstd"),
];

/// Programs of the toolchain that its minimal profile lacks, with their components.
pub const COMPONENTS: [(&str, &str); 2] = [("cargo-fmt", "rustfmt"), ("cargo-clippy", "clippy")];

/// From capabilities(7).
const CAP_SYS_ADMIN: u64 = 1 << 21;

/// Returns the needs that this host or user does not meet.
///
/// # Errors
/// If a need is unknown, so that a typo does not become a permanent skip.
pub fn missing(needs: &[impl AsRef<str>]) -> Result<Vec<String>> {
    let mut missing = Vec::new();
    for need in needs.iter().map(AsRef::as_ref) {
        if !is_met(need)? {
            missing.push(need.to_owned());
        }
    }
    missing.sort();
    missing.dedup();
    Ok(missing)
}

fn is_met(need: &str) -> Result<bool> {
    // Debian's Python cannot create a virtual environment without a second package.
    static HAS_VENV: LazyLock<bool> = LazyLock::new(|| succeeds("python3", &["-c", "import ensurepip"]));
    Ok(match need {
        ROOT => is_privileged(),
        MICROMAMBA => on_path(need),
        "python3" => *HAS_VENV,
        SEMVER_CHECKS => succeeds("cargo", &["semver-checks", "--version"]),
        // rustup's proxies exist without their components.
        _ if lookup(&COMPONENTS, need).is_some() => succeeds(need, &["--version"]),
        _ => {
            package(need).with_context(|| format!("unknown need {need:?}; add it to xtask's needs.rs"))?;
            if need.starts_with('/') { Path::new(need).exists() } else { on_path(need) }
        }
    })
}

/// Root in an ordinary container is not enough.
fn is_privileged() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = effective.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok());
    geteuid().is_root() && effective.is_some_and(|capabilities| capabilities & CAP_SYS_ADMIN != 0)
}

fn succeeds(program: &str, arguments: &[&str]) -> bool {
    Command::new(program).args(arguments).output().is_ok_and(|output| output.status.success())
}

fn lookup(table: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    table.iter().find(|(key, _)| *key == name).map(|(_, source)| *source)
}

/// The Debian package of a program.
pub fn package(program: &str) -> Option<&'static str> {
    lookup(PROGRAMS, program)
}

/// The command line that provides all missing needs.
pub fn remedy(missing: &[String]) -> String {
    let lacks_root = missing.iter().any(|need| need == ROOT);
    if missing.iter().any(|need| need == MICROMAMBA) {
        return "cargo xtask setup --tier full  # with micromamba in PATH".to_owned();
    }
    if missing.iter().any(|need| need == SEMVER_CHECKS) {
        let rerun = if lacks_root { " && cargo xtask test --tier full  # as root" } else { "" };
        return format!("cargo xtask setup --tier full{rerun}");
    }
    if lacks_root {
        return "cargo xtask setup && cargo xtask test  # as root".to_owned();
    }
    let install = |command, table| {
        let mut names: Vec<_> = missing.iter().filter_map(|need| lookup(table, need)).collect();
        names.sort_unstable();
        names.dedup();
        (!names.is_empty()).then(|| format!("{command} {}", names.join(" ")))
    };
    let commands = [
        install("rustup component add", &COMPONENTS[..]),
        install("sudo apt-get install --no-install-recommends", PROGRAMS),
    ];
    commands.into_iter().flatten().collect::<Vec<_>>().join(" && ")
}

/// `PATH` for tests. Debian installs servers such as `nsd` in directories that only root's `PATH` includes.
pub fn search_path() -> OsString {
    let mut path = env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/sbin:/sbin");
    path
}

/// Whether a program is in [`search_path`].
pub fn on_path(program: &str) -> bool {
    env::split_paths(&search_path()).any(|dir: PathBuf| dir.join(program).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_need_is_an_error_and_not_a_skip() {
        assert!(missing(&["qemu-imgg"]).unwrap_err().to_string().contains("qemu-imgg"));
    }

    #[test]
    fn remedy_is_one_command_line() {
        assert_eq!(remedy(&["dig", SEMVER_CHECKS].map(str::to_owned)), "cargo xtask setup --tier full");
        assert_eq!(
            remedy(&["cargo-fmt", "qemu-img", "dig", "qemu-io"].map(str::to_owned)),
            "rustup component add rustfmt && \
             sudo apt-get install --no-install-recommends bind9-dnsutils qemu-utils"
        );
        assert_eq!(
            remedy(&["dig", "root"].map(str::to_owned)),
            "cargo xtask setup && cargo xtask test  # as root"
        );
    }
}
