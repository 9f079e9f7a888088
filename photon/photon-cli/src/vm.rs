//! `photon vm`: manages instances and their resources.
//!
//! Commands wait for long-running operations and show their progress (`operation`). `photon vm show` prints
//! the node's reason if an instance is not running. Images are managed by `photon image`.

mod backup;
mod clone;
mod console;
mod defaults;
pub(crate) mod details;
mod exec;
mod group;
mod hardware;
pub(crate) mod import;
pub(crate) mod instance;
mod key;
mod launch;
mod lifecycle;
mod migration;
mod network;
pub(crate) mod node;
pub(crate) mod operation;
mod orphan;
pub(crate) mod parse;
mod power;
mod rebuild;
mod screen;
mod snapshot;
pub(crate) mod ssh;
mod template;
pub(crate) mod transfer;
pub(crate) mod usage;
mod volume;

use photon_client::interruptions::{self, Announcer};
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
pub(crate) use photon_client::syntax::text_file;
use photon_client::{
    reporter::Reporter,
    vm::{Compute, errors},
};
use photon_runtime::output::Output;
use tonic::{Response, Status};

use crate::{
    connect::{FiberLb, LightningStor, PlasmaVmc, PrismNet},
    lb::forward,
    service::{self, NotApplied, change, collect_pages, duration::parse_duration, name_or_id, names},
};

const LAUNCH_EXAMPLES: &str = "Examples:
  photon vm launch debian:13 web
  photon vm launch debian web --cpus 2 --memory 2G --disk 20G --key ada
  photon vm launch debian web --network shop,address=10.0.0.5,group=web --network backup
  photon vm launch debian web --user-data cloud-config.yaml --volume data
  photon vm launch installer win --os windows --driver-cdrom virtio --disk 64G --firmware secure-boot --tpm
  photon vm launch volume:data rescue --no-network
  photon vm launch template:web";

const MOVE_EXAMPLES: &str = "Examples:
  photon vm move web
  photon vm move web node-2 --mode paused
  photon vm move web --cancel";

const SSH_EXAMPLES: &str = "Examples:
  photon vm ssh web
  photon vm ssh admin@web -- uptime
  photon vm ssh web -- -L 5432:localhost:5432
Exits with the status of ssh. The connection is tunneled through the API, so it works wherever photon does.";

const FORWARD_EXAMPLES: &str = "Examples:
  photon vm forward web 8080:80
  photon vm forward vpn 51820/udp
The guest's security groups must allow its port from `hosts`.";

const EXEC_EXAMPLES: &str = "Examples:
  photon vm exec web -- systemctl status nginx
  photon vm exec web -- sh -c 'df -h | sort'
  photon vm exec web --stdin -- tar --extract --directory /srv < site.tar

Exits with the command's status. Requires the QEMU guest agent (qemu-guest-agent in most distributions).";

const SNAPSHOT_EXAMPLES: &str = "Examples:
  photon vm snapshot create web before-upgrade
  photon vm snapshot list web
  photon vm snapshot restore before-upgrade
  photon vm snapshot delete before-upgrade";

const BACKUP_EXAMPLES: &str = "Examples:
  photon vm backup create web
  photon vm backup schedule web --every 1d --keep 7 --target offsite
  photon vm backup list web
  photon vm backup restore ID web-2";

const TEMPLATE_EXAMPLES: &str = "Examples:
  photon vm template create web debian --memory 512M
  photon vm template create web debian --ready 'login:'
  photon vm launch template:web web-1
  photon vm template delete web";

const VOLUME_EXAMPLES: &str = "Examples:
  photon vm volume create data --size 100G
  photon vm volume attach data web
  photon vm volume resize data 200G
  photon vm volume detach data
  photon vm volume delete data";

const KEY_EXAMPLES: &str = "Examples:
  photon vm key import
  photon vm key import bob.pub --name bob
  photon vm key attach bob web
  photon vm key detach bob web
  photon vm key delete bob";

const GROUP_EXAMPLES: &str = "Examples:
  photon vm group create web --rule apart
  photon vm group create shop --rule together --place zone --soft
  photon vm launch debian web-1 --group web
  photon vm group delete web";

/// Subcommands for instances.
#[derive(Debug, Args)]
pub(crate) struct Vm {
    #[command(subcommand)]
    command: VmCommand,
}

#[derive(Debug, Subcommand)]
enum VmCommand {
    /// Create an instance from an image and wait until it is running.
    #[command(after_help = LAUNCH_EXAMPLES)]
    Launch(Box<launch::Launch>),
    /// Create an instance from an OVA or a Proxmox backup, with all its disks.
    #[command(after_help = import::EXAMPLES, mut_args = defaults::of_import)]
    Import(Box<import::Import>),
    /// Create an instance as a copy of another, with all its disks.
    #[command(after_help = clone::EXAMPLES, mut_args = defaults::of_clone)]
    Clone(Box<clone::CloneArgs>),
    /// List instances.
    List {
        /// Filter by node.
        #[arg(long, alias = "machine", value_name = "NODE", default_value = "", hide_default_value = true)]
        node: String,
    },
    /// Show an instance's configuration and status, including why it is not running.
    Show {
        /// Instance name or ID.
        instance: String,
    },
    /// Show the current CPU, memory, disk and network usage of running instances, busiest first.
    #[command(after_help = usage::TOP_EXAMPLES)]
    Top(usage::Top),
    /// Show an instance's usage over the last hour, day, week or month.
    #[command(after_help = usage::HISTORY_EXAMPLES)]
    Usage {
        /// Instance name or ID.
        instance: String,
        #[command(flatten)]
        options: usage::HistoryOptions,
    },
    #[command(flatten)]
    Power(power::PowerCommand),
    /// Migrate an instance with its disks and snapshots to another node, without a restart.
    #[command(after_help = MOVE_EXAMPLES)]
    Move(migration::Move),
    /// Change an instance's vCPUs or memory, or grow its disk.
    Resize(instance::Resize),
    /// Change the name, description, tags, hardware, CDs, disk I/O limits, start order or protection of an instance.
    #[command(mut_args = defaults::of_update)]
    Update(instance::Update),
    /// Give an instance a new boot disk. Its ID, addresses, volumes and settings stay, and its snapshots go.
    #[command(after_help = rebuild::EXAMPLES)]
    Rebuild(rebuild::Rebuild),
    /// Delete an instance, its snapshots, and the disks and ports created for it. Asks for confirmation on a
    /// terminal.
    Delete(instance::Delete),
    /// Print an instance's serial console log.
    #[command(alias = "log")]
    Logs(console::Log),
    /// Attach to an instance's serial console. Ctrl-] detaches.
    Console {
        /// Instance name or ID.
        instance: String,
    },
    /// Serve an instance's display to a local VNC client.
    #[command(alias = "vnc")]
    Screen(screen::Screen),
    /// Export an instance's boot disk to a raw file. The instance may be running.
    Export {
        /// Instance name or ID.
        instance: String,
        /// File to create, e.g. web.raw.
        file: PathBuf,
    },
    /// Manage incremental instance backups in S3.
    #[command(after_help = BACKUP_EXAMPLES)]
    Backup(Box<backup::Backups>),
    /// Log in to an instance with ssh.
    #[command(after_help = SSH_EXAMPLES)]
    Ssh(ssh::Login),
    /// Forward a node port to an instance. `photon lb list` shows forwarded ports.
    #[command(after_help = FORWARD_EXAMPLES)]
    Forward(forward::Forward),
    /// Run a command in an instance and exit with its status.
    #[command(after_help = EXEC_EXAMPLES)]
    Exec(exec::Exec),
    /// Manage snapshots of all of an instance's disks.
    #[command(subcommand, after_help = SNAPSHOT_EXAMPLES)]
    Snapshot(snapshot::SnapshotCommand),
    /// Manage templates: pre-booted systems for fast instance launches.
    #[command(subcommand, after_help = TEMPLATE_EXAMPLES)]
    Template(template::TemplateCommand),
    /// Manage volumes: disks that outlive instances.
    #[command(subcommand, after_help = VOLUME_EXAMPLES)]
    Volume(volume::VolumeCommand),
    /// Attach and detach an instance's networks.
    #[command(subcommand, after_help = network::EXAMPLES)]
    Network(network::NetworkCommand),
    /// Manage SSH public keys, and which instances accept them.
    #[command(subcommand, after_help = KEY_EXAMPLES)]
    Key(key::KeyCommand),
    /// Manage placement groups (affinity and anti-affinity).
    #[command(subcommand, after_help = GROUP_EXAMPLES)]
    Group(group::GroupCommand),
    /// The released form of `photon node`.
    #[command(subcommand, alias = "machine", hide = true)]
    Node(node::NodeCommand),
    /// Manage orphans: volumes with no record on their node, e.g. after a restore. Operators only.
    #[command(subcommand)]
    Orphan(orphan::OrphanCommand),
}

/// The client and options shared by all `photon vm` commands.
pub(crate) type Session = service::Session<PlasmaVmc>;

impl Session {
    fn compute(&self) -> Compute<'_> {
        Compute { client: &self.client, project: &self.project, reporter: &Reporter::Terminal }
    }
}

impl service::Service for PlasmaVmc {
    const TRANSLATION: service::Translation = errors::TRANSLATION;
    const ASSESSOR: interruptions::Service = interruptions::Service::PlasmaVmc;

    fn announcer(&self) -> &Announcer {
        &self.announcer
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        // Calls the inherent method, not this one.
        Self::request(self, message)
    }
}

/// Runs a `photon vm` subcommand.
pub(crate) async fn run(vm: Vm, context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let client = PlasmaVmc::connect(context, timeout_s)?;
    let session = Session::new(client, output);
    match vm.command {
        VmCommand::Launch(args) => {
            Box::pin(launch::run(*args, &session, PrismNet::connect(context, timeout_s).ok())).await
        }
        VmCommand::Import(args) => Box::pin(import::run(*args, &session)).await,
        VmCommand::Clone(args) => {
            Box::pin(clone::run(*args, &session, PrismNet::connect(context, timeout_s).ok())).await
        }
        VmCommand::Ssh(args) => ssh::run(args, &session, context).await,
        VmCommand::Forward(args) => {
            let client = FiberLb::connect(context, timeout_s)?;
            forward::run(args, &service::Session { client, project: session.project, output }).await
        }
        VmCommand::List { node } => instance::list(&node, &session).await,
        VmCommand::Show { instance } => instance::show(&instance, &session).await,
        VmCommand::Top(options) => usage::top(&options, &session).await,
        VmCommand::Usage { instance, options } => {
            usage::instance_history(&instance, &options, &session).await
        }
        VmCommand::Power(command) => power::run(command, &session).await,
        VmCommand::Move(args) => migration::run(args, &session).await,
        VmCommand::Resize(args) => instance::resize(args, &session).await,
        VmCommand::Update(args) => instance::update(args, &session).await,
        VmCommand::Rebuild(args) => Box::pin(rebuild::run(args, &session)).await,
        VmCommand::Delete(args) => instance::delete(args, &session).await,
        VmCommand::Logs(args) => console::log(args, &session).await,
        VmCommand::Console { instance } => console::open(&instance, &session).await,
        VmCommand::Screen(args) => screen::run(args, &session).await,
        VmCommand::Export { instance, file } => {
            let disk = instance::find(&instance, &session).await?.volumes.into_iter().next();
            let disk = disk.with_context(|| format!("instance {instance} has no disk"))?;
            transfer::export(disk.volume_id, &file, &session).await
        }
        VmCommand::Backup(args) => {
            let networks = PrismNet::connect(context, timeout_s).ok();
            let storage = LightningStor::connect(context, timeout_s).ok();
            Box::pin(backup::run(*args, &session, networks, storage)).await
        }
        VmCommand::Exec(args) => exec::run(args, &session).await,
        VmCommand::Snapshot(command) => snapshot::run(command, &session).await,
        VmCommand::Template(command) => template::run(command, &session).await,
        VmCommand::Volume(command) => volume::run(command, &session).await,
        VmCommand::Network(command) => network::run(command, &session).await,
        VmCommand::Key(command) => key::run(command, &session).await,
        VmCommand::Group(command) => group::run(command, &session).await,
        VmCommand::Orphan(command) => orphan::run(command, &session).await,
        VmCommand::Node(command) => node::run(command, &session).await,
    }
}

/// Returns the response's message. On failure, translates the status into command-line terms and adds
/// `error_context` to it.
pub(crate) fn check_response<T>(
    response: Result<Response<T>, Status>,
    error_context: impl FnOnce() -> String,
) -> Result<T> {
    errors::TRANSLATION.check_response(response, error_context)
}
