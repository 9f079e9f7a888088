//! Generates least-privilege systemd units for the cloud's processes.
//!
//! systemd 252 has no exponential restart backoff, so hooks record each exit and delay the next start (see
//! [`crate::unit_hooks`]).

use std::path::{Path, PathBuf};

use crate::{
    backends::Backends,
    binaries::Binaries,
    exits,
    layout::{self, Layout},
    paths::Paths,
};

/// The target that starts and stops all of the cloud's processes.
pub(crate) const TARGET: &str = "photon.target";
/// Detects that a worker has been promoted to voter.
pub(crate) const PROMOTION_UNIT: &str = "photon-promote.path";
/// Shuts down the guests when the host shuts down.
pub(crate) const GUESTS_UNIT: &str = "photon-guests.service";
/// Starts a backup when `photon-join` signals that one is due.
const BACKUP_PATH: &str = "photon-backup.path";
/// Starts [`BACKUP_PATH`], and triggers a schedule that the cloud has not adopted.
pub(crate) const BACKUP_TIMER: &str = "photon-backup.timer";
/// Updates the services' configuration after a migration.
pub(crate) const MIGRATION_UNIT: &str = "photon-migrated.path";
/// The user for processes that do not need root.
pub(crate) const USER: &str = "photon";

/// Sandboxing for all services.
const BASE_HARDENING: &str = "\
NoNewPrivileges=yes
ProtectHome=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectSystem=strict
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
SystemCallArchitectures=native
";

/// Additional sandboxing for services that only serve clients and store files.
const SERVER_HARDENING: &str = "\
UMask=0077
MemoryDenyWriteExecute=yes
PrivateDevices=yes
PrivateTmp=yes
ProtectClock=yes
ProtectControlGroups=yes
ProtectProc=invisible
RestrictNamespaces=yes
SystemCallErrorNumber=EPERM
SystemCallFilter=@system-service
SystemCallFilter=~@privileged
";

/// Additional sandboxing for services that do not configure networking.
const NETWORK_HARDENING: &str = "\
ProtectKernelTunables=yes
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6
";

const STORE: &str = "\
PrivateUsers=yes
CapabilityBoundingSet=
";

const JOIN: &str = "\
# Runs as root to read the CA key, and must also replace shared secrets owned by the service user.
SystemCallFilter=@chown
CapabilityBoundingSet=CAP_CHOWN CAP_DAC_OVERRIDE CAP_DAC_READ_SEARCH
";

const FLASHDNS: &str = "\
# Port 53.
AmbientCapabilities=CAP_NET_BIND_SERVICE
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
";

const FIBERLB: &str = "\
SystemCallFilter=bpf
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK AF_PACKET
# Ports below 1024, such as 80; and the addresses of address pools, which move between nodes.
AmbientCapabilities=CAP_NET_BIND_SERVICE CAP_NET_ADMIN CAP_NET_RAW
CapabilityBoundingSet=CAP_NET_BIND_SERVICE CAP_NET_ADMIN CAP_NET_RAW
";

const PRISMNET: &str = "\
PrivateTmp=yes
# The control socket of wireguard-go.
TemporaryFileSystem=/run/wireguard:mode=1777
# For eBPF maps; kernels before 5.11 count them as locked memory.
LimitMEMLOCK=infinity
# The eBPF program stays pinned here while the service is stopped.
ExecStartPre=+/bin/sh -c 'chmod go+x /sys/fs/bpf && install -d -o photon -m 700 /sys/fs/bpf/prismnet'
# Once, if firewalld is running: admit NAT and load balancers' subnet addresses.
ExecStartPre=-+/bin/sh -ec 'firewall-cmd -q --state 2> /dev/null || exit 0; \\
  firewall-cmd -q --zone trusted --query-interface pnh21+ && exit 0; \\
  firewall-cmd -q --permanent --new-policy prismnet || true; \\
  firewall-cmd -q --permanent --policy prismnet --set-priority 32000; \\
  firewall-cmd -q --permanent --policy prismnet --add-ingress-zone ANY; \\
  firewall-cmd -q --permanent --policy prismnet --add-egress-zone ANY; \\
  firewall-cmd -q --permanent --policy prismnet \\
    --add-rich-rule \"rule family=ipv4 source address=198.19.255.254 accept\"; \\
  firewall-cmd -q --permanent --zone trusted --add-interface pnh21+; \\
  firewall-cmd -q --reload'
# For network interfaces, the eBPF program and the namespaces that ports attach to.
AmbientCapabilities=CAP_NET_ADMIN CAP_BPF CAP_PERFMON CAP_SYS_ADMIN CAP_NET_RAW CAP_NET_BIND_SERVICE
CapabilityBoundingSet=CAP_NET_ADMIN CAP_BPF CAP_PERFMON CAP_SYS_ADMIN CAP_NET_RAW CAP_NET_BIND_SERVICE
";

const PLASMAVMC: &str = "\
# Guests outlive the service, each in its own cgroup.
KillMode=process
";

/// Settings that make `systemctl reload` hand over to the currently installed binary.
const TAKEOVER: &str = "\
# Starts the program that is installed now. It takes over, and tells systemd that it is the main process.
ExecReload=/bin/kill -HUP $MAINPID
NotifyAccess=main
";

/// Returns a service's description, its open file limit, and its settings in addition to [`BASE_HARDENING`].
fn service_profile(service: &str) -> (&'static str, u32, &'static [&'static str]) {
    match service {
        "chainfire" => {
            ("ChainFire, coordination with etcd's API", 65_536, &[SERVER_HARDENING, NETWORK_HARDENING, STORE])
        }
        "flaredb" => (
            "FlareDB, the replicated metadata database",
            65_536,
            &[SERVER_HARDENING, NETWORK_HARDENING, STORE],
        ),
        "lightningstor" => (
            "LightningSTOR, S3-compatible object storage",
            65_536,
            &[SERVER_HARDENING, NETWORK_HARDENING, STORE],
        ),
        "flashdns" => {
            ("FlashDNS, authoritative DNS", 65_536, &[SERVER_HARDENING, NETWORK_HARDENING, FLASHDNS])
        }
        "photon-join" => {
            ("PhotonCloud, node certificates", 4_096, &[SERVER_HARDENING, NETWORK_HARDENING, JOIN])
        }
        // Each in-flight request needs two descriptors: one for the client and one for the pool member.
        "fiberlb" => ("FiberLB, load balancers", 1_048_576, &[TAKEOVER, SERVER_HARDENING, FIBERLB]),
        "prismnet" => ("PrismNET, networks", 1_048_576, &[TAKEOVER, PRISMNET]),
        _ => ("PlasmaVMC, virtual machines", 65_536, &[TAKEOVER, PLASMAVMC]),
    }
}

/// Returns true if a service must run as root. PlasmaVMC starts each guest as a separate user, and
/// photon-join reads the CA key.
pub(crate) fn needs_root(service: &str) -> bool {
    matches!(service, "plasmavmc" | "photon-join")
}

/// Whether `systemctl reload` hands a service over to the installed program.
pub(crate) fn takes_over(service: &str) -> bool {
    service_profile(service).2.contains(&TAKEOVER)
}

/// The parameters of a service unit.
struct Unit<'a> {
    service: &'a str,
    /// Extra lines for the `[Unit]` section.
    unit_lines: String,
    /// Extra lines for the `[Service]` section, such as hooks and writable paths.
    service_lines: String,
    program: &'a Path,
    subcommand: &'a str,
    config: &'a Path,
    wanted_by: &'static str,
}

impl Unit<'_> {
    fn render(&self) -> String {
        let (description, open_files_max, settings) = service_profile(self.service);
        let user = if needs_root(self.service) { String::new() } else { format!("User={USER}\n") };
        format!(
            "[Unit]\nDescription={description}\nWants=network-online.target\n\
             After=network-online.target time-sync.target\nStartLimitIntervalSec=0\n{}\n\
             [Service]\n{user}ExecStart={} {} --config {}\n{}\
             Restart=always\n\
             # Restarting does not fix an invalid configuration.\nRestartPreventExitStatus=64\n\
             # server.drain_timeout_ms, and some time to spare.\nTimeoutStopSec=20\n\
             LimitNOFILE={open_files_max}\n{BASE_HARDENING}{}\n\
             [Install]\nWantedBy={}\n",
            self.unit_lines,
            self.program.display(),
            self.subcommand,
            self.config.display(),
            self.service_lines,
            settings.concat(),
            self.wanted_by,
        )
    }
}

/// Renders the service unit for a process.
pub(crate) fn process_unit(process: &layout::Process, layout: &Layout, binaries: &Binaries) -> String {
    let photon = binaries.path("photon").display().to_string();
    let history_path = exits::history_file(&layout.folder, &process.name).display().to_string();
    let writable_paths = writable_dirs(process, layout).map(|dir| dir.display().to_string());
    let (data_dir, disks) = layout.data_dirs(&process.name);
    let extra_dirs =
        disks.into_iter().chain([data_dir]).filter(|dir| *dir != layout.folder.join(&process.name));
    let extra_dirs = extra_dirs.chain(layout.pool_paths(&process.name).into_iter().map(writable_pool_dir));
    // The `-` prefix lets the process start even if a disk is not mounted.
    let writable_paths = writable_paths.chain(extra_dirs.map(|dir| quoted(&format!("-{}", dir.display()))));
    // Units stop in reverse start order, and draining services still need the stores.
    let is_store = |process: &layout::Process| matches!(process.binary, "flaredb" | "chainfire");
    let after = if is_store(process) {
        String::new()
    } else {
        after_directive(layout.processes().into_iter().filter(is_store))
    };
    let data_check = if is_store(process) {
        format!(
            "# Never replace a lost directory by an empty database.\nExecStartPre=+{photon} unit check-data {history_path}\n"
        )
    } else {
        String::new()
    };
    let unit = Unit {
        service: process.binary,
        unit_lines: format!("PartOf={TARGET}\n{after}"),
        service_lines: format!(
            "# Record each exit and delay the restart. The history directory is owned by root.\n\
             ExecStartPre=+-{photon} unit starts {history_path}\n\
             {data_check}\
             ExecStopPost=+-{photon} unit ended {history_path} {}\n\
             RestartSec=100ms\nReadWritePaths={}\n",
            process.endpoint,
            writable_paths.collect::<Vec<_>>().join(" "),
        ),
        program: &binaries.path(process.binary),
        subcommand: process.arguments.first().map_or("serve", String::as_str),
        config: &layout.config(&process.name),
        wanted_by: TARGET,
    };
    unit.render()
}

/// Returns the directory to make writable for a storage pool. systemd accesses it at each start of the service,
/// so a parent of the mount point is preferred: a failed drive or NFS server would prevent the start.
fn writable_pool_dir(pool: PathBuf) -> PathBuf {
    let parent = ["/mnt", "/media", "/srv"].into_iter().find(|parent| pool.starts_with(parent));
    parent.map_or(pool, PathBuf::from)
}

/// Returns the directories that a process writes to.
fn writable_dirs(process: &layout::Process, layout: &Layout) -> impl Iterator<Item = PathBuf> {
    // ChainFire persists the gossip keys that it receives.
    let gossip_dir = (process.binary == "chainfire").then(|| layout.gossip());
    let pki_dir = (process.binary == "photon-join").then(|| layout.pki());
    [layout.folder.join(&process.name)].into_iter().chain(gossip_dir).chain(pki_dir)
}

/// Returns the names and contents of the units that rerun `photon up --install` when a worker receives the CA
/// key.
pub(crate) fn promotion(paths: &Paths, binaries: &Binaries) -> [(&'static str, String); 2] {
    let header = "[Unit]\nDescription=PhotonCloud, promotes this node to voter on request\n";
    let key = paths.credential_store().authority_key();
    let path = format!("{header}\n[Path]\nPathExists={}\n\n[Install]\nWantedBy={TARGET}\n", key.display());
    let data = data_option(paths);
    let service = format!(
        "{header}StartLimitIntervalSec=0\n\n[Service]\nType=oneshot\n\
         # Sets HOME, where the operator's context is written.\nUser=root\n\
         ExecStart={} up --install{data}\nRestart=on-failure\nRestartSec=5\n",
        binaries.path("photon").display()
    );
    [(PROMOTION_UNIT, path), ("photon-promote.service", service)]
}

/// Returns the names and contents of the units for guest shutdown and backups. The guest unit is not `PartOf`
/// the target, so guests survive a restart of the target.
pub(crate) fn maintenance(
    paths: &Paths,
    layout: &Layout,
    binaries: &Binaries,
) -> [(&'static str, String); 4] {
    let photon = binaries.path("photon").display().to_string();
    let plasmavmc_dir = quoted(&layout.data_dirs("plasmavmc").0.display().to_string());
    let guests = format!(
        "[Unit]\nDescription=PhotonCloud, shuts instances down before their host\n{}\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
         ExecStart={photon} unit resume-guests {plasmavmc_dir}\nExecStop={photon} unit stop-guests {plasmavmc_dir}\nTimeoutStopSec=infinity\n\n\
         [Install]\nWantedBy={TARGET}\n",
        after_directive(layout.processes().into_iter()),
    );
    let header = "[Unit]\nDescription=PhotonCloud, takes a backup when one is due\n";
    let due_file = crate::schedule::due_file(paths).display().to_string();
    let path = format!("{header}PartOf={TARGET}\n\n[Path]\nPathChanged={due_file}\n");
    // The timer is monotonic: a calendar timer would stall after the clock is set back.
    let timer = format!(
        "{header}PartOf={TARGET}\nWants={BACKUP_PATH}\n\n[Timer]\nOnActiveSec=1min\nOnUnitActiveSec=5min\n\n\
         [Install]\nWantedBy={TARGET}\n"
    );
    let backup = format!(
        "{header}StartLimitIntervalSec=0\nConditionPathExists=|{}\nConditionPathExists=|{due_file}\n\n\
         [Service]\nType=oneshot\nExecStart={photon} backup run-schedule{}\n",
        paths.data.join(crate::schedule::FILE).display(),
        data_option(paths),
    );
    [(GUESTS_UNIT, guests), (BACKUP_TIMER, timer), (BACKUP_PATH, path), ("photon-backup.service", backup)]
}

/// Returns the names and contents of the units that set `metadata.backend` after a migration.
pub(crate) fn migrations(paths: &Paths, binaries: &Binaries) -> [(&'static str, String); 2] {
    let header = "[Unit]\nDescription=PhotonCloud, sets the metadata backend after a migration\n";
    let request = Backends::from_paths(paths).request_file().display().to_string();
    let photon = binaries.path("photon").display().to_string();
    let path = format!("{header}\n[Path]\nPathExists={request}\n\n[Install]\nWantedBy={TARGET}\n");
    let service = format!("{header}\n[Service]\nType=oneshot\nExecStart={photon} unit migrated {request}\n");
    [(MIGRATION_UNIT, path), ("photon-migrated.service", service)]
}

fn after_directive(processes: impl Iterator<Item = layout::Process>) -> String {
    let units: Vec<_> = processes.map(|process| format!("{}.service", process.name)).collect();
    format!("After={}\n", units.join(" "))
}

fn data_option(paths: &Paths) -> String {
    paths.arguments().iter().flat_map(|argument| [" ", argument]).collect()
}

/// Quotes and escapes `text` as a single argument in a unit file (systemd.syntax(7)).
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('%', "%%"))
}

/// Returns the contents of `photon.target`. With default dependencies, the host's boot would not complete while
/// services keep restarting, as they do without the node's address.
pub(crate) fn target() -> &'static str {
    "[Unit]\nDescription=PhotonCloud, as `photon up --install` has set it up\nDefaultDependencies=no\n\
     Conflicts=shutdown.target\nBefore=shutdown.target\n\n[Install]\nWantedBy=multi-user.target\n"
}

#[cfg(test)]
mod tests;
