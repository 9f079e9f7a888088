//! Units of systemd's for the processes of a cloud, each with no more rights than its service needs.
//!
//! systemd 252 knows no pauses that grow. So `photon` notes how a process has ended, and has the next one wait
//! ([`crate::unit`]).

use std::path::{Path, PathBuf};

use crate::{
    backends::Backends,
    binaries::Binaries,
    exits, guests,
    layout::{self, Layout},
    paths::Paths,
};

/// What all processes of the cloud are a part of: they are started and stopped by it.
pub(crate) const TARGET: &str = "photon.target";
/// What notices that a machine is to become a voter.
pub(crate) const PROMOTION: &str = "photon-promote.path";
/// What shuts guests down with their host.
pub(crate) const GUESTS: &str = "photon-guests.service";
/// What takes scheduled backups.
pub(crate) const BACKUPS: &str = "photon-backup.timer";
/// Updates the services' configuration after a migration.
pub(crate) const MIGRATIONS: &str = "photon-migrated.path";
/// As whom the processes run that need not be root.
pub(crate) const USER: &str = "photon";

/// What no process needs to do.
const ALL: &str = "\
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

/// What nobody needs to do who serves clients and keeps files.
const SERVERS: &str = "\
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

/// What nobody needs who changes no networks.
const SOCKETS: &str = "\
ProtectKernelTunables=yes
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6
";

const STORE: &str = "\
PrivateUsers=yes
CapabilityBoundingSet=
";

const JOIN: &str = "\
# The key of the CA is root's, and what machines share is the other processes'.
CapabilityBoundingSet=CAP_DAC_READ_SEARCH
";

const FLASHDNS: &str = "\
# Port 53.
AmbientCapabilities=CAP_NET_BIND_SERVICE
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
";

const FIBERLB: &str = "\
SystemCallFilter=bpf
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK AF_PACKET
# Ports below 1024, such as 80; and the addresses of address pools, which move from machine to machine.
AmbientCapabilities=CAP_NET_BIND_SERVICE CAP_NET_ADMIN CAP_NET_RAW
CapabilityBoundingSet=CAP_NET_BIND_SERVICE CAP_NET_ADMIN CAP_NET_RAW
";

const PRISMNET: &str = "\
PrivateTmp=yes
# The control socket of wireguard-go.
TemporaryFileSystem=/run/wireguard:mode=1777
# Tables of the program in the kernel; kernels before 5.11 count them as locked memory.
LimitMEMLOCK=infinity
# Where the program in the kernel stays while no process runs.
ExecStartPre=+/bin/sh -c 'chmod 711 /sys/fs/bpf && install -d -o photon -m 700 /sys/fs/bpf/prismnet'
# The interfaces, the program in the kernel, and the namespaces that ports are plugged into.
AmbientCapabilities=CAP_NET_ADMIN CAP_BPF CAP_PERFMON CAP_SYS_ADMIN CAP_NET_RAW CAP_NET_BIND_SERVICE
CapabilityBoundingSet=CAP_NET_ADMIN CAP_BPF CAP_PERFMON CAP_SYS_ADMIN CAP_NET_RAW CAP_NET_BIND_SERVICE
";

const PLASMAVMC: &str = "\
# Guests go on without it, and each has a control group of its own.
KillMode=process
";

/// Starts the program that is installed now, in place of the one that runs.
const TAKEOVER: &str = "\
# Starts the program that is installed now. It takes over, and tells systemd that it is the main process.
ExecReload=/bin/kill -HUP $MAINPID
NotifyAccess=main
";

/// What a service is, how many files it may have open, and which lines it has besides [`ALL`].
fn of_service(service: &str) -> (&'static str, u32, &'static [&'static str]) {
    match service {
        "chainfire" => ("ChainFire, coordination with etcd's API", 65_536, &[SERVERS, SOCKETS, STORE]),
        "flaredb" => ("FlareDB, the replicated metadata database", 65_536, &[SERVERS, SOCKETS, STORE]),
        "lightningstor" => {
            ("LightningSTOR, S3-compatible object storage", 65_536, &[SERVERS, SOCKETS, STORE])
        }
        "flashdns" => ("FlashDNS, authoritative DNS", 65_536, &[SERVERS, SOCKETS, FLASHDNS]),
        "photon-join" => ("PhotonCloud, the certificates of this machine", 4_096, &[SERVERS, SOCKETS, JOIN]),
        // Two for each request that is under way: the client's connection and the member's.
        "fiberlb" => ("FiberLB, load balancers", 1_048_576, &[TAKEOVER, SERVERS, FIBERLB]),
        "prismnet" => ("PrismNET, networks", 1_048_576, &[TAKEOVER, PRISMNET]),
        _ => ("PlasmaVMC, virtual machines", 65_536, &[TAKEOVER, PLASMAVMC]),
    }
}

/// Whether a service has to be root: it starts each guest as a user of its own, or reads the key of the CA.
pub(crate) fn is_root(service: &str) -> bool {
    matches!(service, "plasmavmc" | "photon-join")
}

/// A unit.
struct Unit<'a> {
    service: &'a str,
    /// More of its section `[Unit]`.
    unit: String,
    /// What is done before and after, and where it writes.
    lines: String,
    program: &'a Path,
    /// What it is told to do.
    verb: &'a str,
    config: &'a Path,
    wanted_by: &'static str,
}

impl Unit<'_> {
    fn text(&self) -> String {
        let (about, files, lines) = of_service(self.service);
        let user = if is_root(self.service) { String::new() } else { format!("User={USER}\n") };
        format!(
            "[Unit]\nDescription={about}\nWants=network-online.target\nAfter=network-online.target\n\
             StartLimitIntervalSec=0\n{}\n\
             [Service]\n{user}ExecStart={} {} --config {}\n{}\
             Restart=always\n\
             # A wrong configuration does not get right by itself.\nRestartPreventExitStatus=64\n\
             # server.drain_timeout_ms, and some time to spare.\nTimeoutStopSec=20\n\
             LimitNOFILE={files}\n{ALL}{}\n\
             [Install]\nWantedBy={}\n",
            self.unit,
            self.program.display(),
            self.verb,
            self.config.display(),
            self.lines,
            lines.concat(),
            self.wanted_by,
        )
    }
}

/// The unit of a process of a cloud.
pub(crate) fn of_cloud(process: &layout::Process, layout: &Layout, binaries: &Binaries) -> String {
    let photon = binaries.path("photon").display().to_string();
    let ends = exits::file(&layout.folder, &process.name).display().to_string();
    let writes = writes(process, layout).map(|folder| folder.display().to_string());
    let (own, disks) = layout.data_folders(&process.name);
    let configured =
        disks.into_iter().chain([own]).filter(|folder| *folder != layout.folder.join(&process.name));
    // With the dash, a disk that is not mounted does not keep the process from starting.
    let writes = writes.chain(configured.map(|folder| quoted(&format!("-{}", folder.display()))));
    // Units stop in the reverse order, and the last requests need the stores.
    let is_store = |process: &layout::Process| matches!(process.binary, "flaredb" | "chainfire");
    let after = if is_store(process) {
        String::new()
    } else {
        after(layout.processes().into_iter().filter(is_store))
    };
    let unit = Unit {
        service: process.binary,
        unit: format!("PartOf={TARGET}\n{after}"),
        lines: format!(
            "# Notes how it has ended, and has the next one wait. Its folder is root's.\n\
             ExecStartPre=+-{photon} unit starts {ends}\n\
             ExecStopPost=+-{photon} unit ended {ends} {}\n\
             RestartSec=100ms\nReadWritePaths={}\n",
            process.endpoint,
            writes.collect::<Vec<_>>().join(" "),
        ),
        program: &binaries.path(process.binary),
        verb: process.arguments.first().map_or("serve", String::as_str),
        config: &layout.config(&process.name),
        wanted_by: TARGET,
    };
    unit.text()
}

/// The folders that a process writes to.
fn writes(process: &layout::Process, layout: &Layout) -> impl Iterator<Item = PathBuf> {
    // A node keeps the keys of gossip that it was told.
    let keys = (process.binary == "chainfire").then(|| layout.gossip());
    let papers = (process.binary == "photon-join").then(|| layout.pki());
    [layout.folder.join(&process.name)].into_iter().chain(keys).chain(papers)
}

/// Names and texts of the units that install a worker's part anew when it gets the key of the CA.
pub(crate) fn promotion(place: &Paths, binaries: &Binaries) -> [(&'static str, String); 2] {
    let about = "[Unit]\nDescription=PhotonCloud, makes this machine a voter when the cloud asks for that\n";
    let key = place.papers().authority_key();
    let path = format!("{about}\n[Path]\nPathExists={}\n\n[Install]\nWantedBy={TARGET}\n", key.display());
    let data = data_option(place);
    let service = format!(
        "{about}StartLimitIntervalSec=0\n\n[Service]\nType=oneshot\n\
         # For its home, where the operator's context is written.\nUser=root\n\
         ExecStart={} up --install{data}\nRestart=on-failure\nRestartSec=5\n",
        binaries.path("photon").display()
    );
    [(PROMOTION, path), ("photon-promote.service", service)]
}

/// Names and texts of the units that shut guests down and take backups. The first is no part of the target: guests outlive its restart.
pub(crate) fn maintenance(
    place: &Paths,
    layout: &Layout,
    binaries: &Binaries,
) -> [(&'static str, String); 3] {
    let photon = binaries.path("photon").display().to_string();
    let instances = quoted(&layout.data_folders("plasmavmc").0.display().to_string());
    let guests = format!(
        "[Unit]\nDescription=PhotonCloud, shuts instances down before their host\n{}\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
         ExecStart={photon} unit resume-guests {instances}\nExecStop={photon} unit stop-guests {instances}\nTimeoutStopSec={}\n\n\
         [Install]\nWantedBy={TARGET}\n",
        after(layout.processes().into_iter()),
        2 * guests::SHUTDOWN_TIMEOUT.as_secs(),
    );
    let about = "[Unit]\nDescription=PhotonCloud, takes a backup when one is due\n";
    let timer =
        format!("{about}PartOf={TARGET}\n\n[Timer]\nOnCalendar=*:0/5\n\n[Install]\nWantedBy={TARGET}\n");
    let backup = format!(
        "{about}ConditionPathExists={}\n\n[Service]\nType=oneshot\nExecStart={photon} backup run-schedule{}\n",
        place.data.join(crate::schedule::FILE).display(),
        data_option(place),
    );
    [(GUESTS, guests), (BACKUPS, timer), ("photon-backup.service", backup)]
}

/// Names and texts of the units that set `metadata.backend` after a migration.
pub(crate) fn migrations(place: &Paths, binaries: &Binaries) -> [(&'static str, String); 2] {
    let about = "[Unit]\nDescription=PhotonCloud, sets the metadata backend after a migration\n";
    let request = Backends::at(place).request_file().display().to_string();
    let photon = binaries.path("photon").display().to_string();
    let path = format!("{about}\n[Path]\nPathExists={request}\n\n[Install]\nWantedBy={TARGET}\n");
    let service = format!("{about}\n[Service]\nType=oneshot\nExecStart={photon} unit migrated {request}\n");
    [(MIGRATIONS, path), ("photon-migrated.service", service)]
}

fn after(processes: impl Iterator<Item = layout::Process>) -> String {
    format!(
        "After={}\n",
        processes.map(|process| format!("{}.service", process.name)).collect::<Vec<_>>().join(" ")
    )
}

fn data_option(place: &Paths) -> String {
    place.arguments().iter().flat_map(|word| [" ", word]).collect()
}

/// Any text as one word of a unit (systemd.syntax(7)).
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('%', "%%"))
}

/// The unit that stands for the whole cloud.
pub(crate) fn target() -> &'static str {
    "[Unit]\nDescription=PhotonCloud, as `photon up --install` has set it up\n\n[Install]\nWantedBy=multi-user.target\n"
}

#[cfg(test)]
mod tests;
