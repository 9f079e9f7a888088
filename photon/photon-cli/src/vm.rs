//! `photon vm`: virtual machines, and what they have.
//!
//! Whatever takes long is waited for, with a word about what is being done (`operation`). Why an instance does not run is told by
//! `photon vm show`, in the words of its machine. What instances are made of is managed by `photon image`.

mod backup;
mod console;
mod convert;
pub(crate) mod details;
mod exec;
mod group;
mod hardware;
mod instance;
mod key;
mod launch;
pub(crate) mod machine;
mod moves;
mod operation;
mod orphan;
pub(crate) mod parse;
mod power;
mod screen;
mod snapshot;
mod ssh;
mod template;
mod text_file;
pub(crate) mod transfer;
mod volume;

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use photon_runtime::output::Output;
use tonic::{Response, Status};

use crate::{
    connect::{FiberLb, PlasmaVmc, PrismNet},
    lb::forward,
    service::{self, Owner, Unserved, all, called, change, duration::span, names},
};

const LAUNCH_EXAMPLES: &str = "Examples:
  photon vm launch debian
  photon vm launch debian web --cpus 2 --memory 2G --disk 20G --key ada
  photon vm launch debian web --network shop,address=10.0.0.5,group=web --network backup
  photon vm launch debian web --user-data cloud-config.yaml --volume data
  photon vm launch installer win --disk 64G --firmware secure-boot --tpm --disk-bus sata --nic e1000
  photon vm launch volume:data rescue --no-network
  photon vm launch template:web";

const MOVE_EXAMPLES: &str = "Examples:
  photon vm move web
  photon vm move web host-2 --mode paused
  photon vm move web --cancel";

const SSH_EXAMPLES: &str = "Examples:
  photon vm ssh web
  photon vm ssh admin@web -- uptime
  photon vm ssh web -- -L 5432:localhost:5432
Exits with the status of ssh. The connection is tunneled through the API, so it works wherever photon does.";

const FORWARD_EXAMPLES: &str = "Examples:
  photon vm forward web 2222:22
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
  photon vm volume grow data 200G
  photon vm volume detach data
  photon vm volume delete data";

const KEY_EXAMPLES: &str = "Examples:
  photon vm key import
  photon vm key import bob.pub --name bob
  photon vm key list
  photon vm key delete bob";

const GROUP_EXAMPLES: &str = "Examples:
  photon vm group create web --rule apart
  photon vm group create shop --rule together --place zone --soft
  photon vm launch debian web-1 --group web
  photon vm group delete web";

const MACHINE_EXAMPLES: &str = "Examples:
  photon vm machine list
  photon vm machine cordon host-3
  photon vm machine drain host-3
  photon vm machine uncordon host-3
  photon vm machine remove host-3";

/// Subcommands for instances.
#[derive(Debug, Args)]
pub(crate) struct Vm {
    #[command(flatten)]
    owner: Owner,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create an instance from an image and wait until it is running.
    #[command(after_help = LAUNCH_EXAMPLES)]
    Launch(Box<launch::Launch>),
    /// List instances.
    List {
        /// Filter by node.
        #[arg(long, value_name = "MACHINE", default_value = "", hide_default_value = true)]
        machine: String,
    },
    /// Show an instance's configuration and status, including why it is not running.
    Show {
        /// Instance name or ID.
        instance: String,
    },
    #[command(flatten)]
    Power(power::Order),
    /// Migrate an instance with its disks and snapshots to another node, without a restart.
    #[command(after_help = MOVE_EXAMPLES)]
    Move(moves::Move),
    /// Change an instance's vCPUs or memory, or grow its disk.
    Resize(instance::Resize),
    /// Change the name, description, tags, hardware or CD of an instance.
    Update(instance::Update),
    /// Delete an instance, its snapshots, and the disks and ports created for it. Asks for confirmation on a terminal.
    Delete(instance::Delete),
    /// Print an instance's serial console log.
    Log(console::Log),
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
    Snapshot(snapshot::SnapshotVerb),
    /// Manage templates: pre-booted systems for fast instance launches.
    #[command(subcommand, after_help = TEMPLATE_EXAMPLES)]
    Template(template::TemplateVerb),
    /// Manage volumes: disks that outlive instances.
    #[command(subcommand, after_help = VOLUME_EXAMPLES)]
    Volume(volume::VolumeVerb),
    /// Manage SSH public keys for new instances.
    #[command(subcommand, after_help = KEY_EXAMPLES)]
    Key(key::KeyVerb),
    /// Manage placement groups (affinity and anti-affinity).
    #[command(subcommand, after_help = GROUP_EXAMPLES)]
    Group(group::GroupVerb),
    /// List, cordon, drain, uncordon and remove compute nodes. Operators only.
    #[command(subcommand, after_help = MACHINE_EXAMPLES)]
    Machine(machine::MachineVerb),
    /// Manage orphans: volumes with no record on their node, e.g. after a restore. Operators only.
    #[command(subcommand)]
    Orphan(orphan::Verb),
}

/// What every verb works with.
pub(crate) type Session = service::Session<PlasmaVmc>;

/// Carries out a verb on virtual machines.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(crate) async fn run(vm: Vm, context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let client = PlasmaVmc::connect(context, timeout_s)?;
    let session = Session { client, project: vm.owner.project, output };
    match vm.verb {
        Verb::Launch(wanted) => {
            launch::run(*wanted, &session, PrismNet::connect(context, timeout_s).ok()).await
        }
        Verb::Ssh(wanted) => {
            ssh::run(wanted, &session, &PrismNet::connect(context, timeout_s)?, context).await
        }
        Verb::Forward(wanted) => {
            let client = FiberLb::connect(context, timeout_s)?;
            forward::run(wanted, &service::Session { client, project: session.project, output }).await
        }
        Verb::List { machine } => instance::list(&machine, &session).await,
        Verb::Show { instance } => instance::show(&instance, &session).await,
        Verb::Power(order) => power::run(order, &session).await,
        Verb::Move(wanted) => moves::run(wanted, &session).await,
        Verb::Resize(wanted) => instance::resize(wanted, &session).await,
        Verb::Update(wanted) => instance::update(wanted, &session).await,
        Verb::Delete(wanted) => instance::delete(wanted, &session).await,
        Verb::Log(wanted) => console::log(wanted, &session).await,
        Verb::Console { instance } => console::open(&instance, &session).await,
        Verb::Screen(wanted) => screen::run(wanted, &session).await,
        Verb::Export { instance, file } => {
            let disk = instance::find(&instance, &session).await?.volumes.into_iter().next();
            transfer::export(
                disk.with_context(|| format!("instance {instance} has no disk"))?.volume_id,
                &file,
                &session,
            )
            .await
        }
        Verb::Backup(wanted) => {
            backup::run(*wanted, &session, PrismNet::connect(context, timeout_s).ok()).await
        }
        Verb::Exec(wanted) => exec::run(wanted, &session).await,
        Verb::Snapshot(verb) => snapshot::run(verb, &session).await,
        Verb::Template(verb) => template::run(verb, &session).await,
        Verb::Volume(verb) => volume::run(verb, &session).await,
        Verb::Key(verb) => key::run(verb, &session).await,
        Verb::Group(verb) => group::run(verb, &session).await,
        Verb::Orphan(verb) => orphan::run(verb, &session).await,
        Verb::Machine(verb) => machine::run(verb, &session).await,
    }
}

/// What a call was answered with. Otherwise, `what` says what did not happen.
///
/// # Errors
/// The call's status.
pub(crate) fn answer<T>(answered: Result<Response<T>, Status>, what: impl FnOnce() -> String) -> Result<T> {
    convert::WORDS.answer(answered, what)
}
