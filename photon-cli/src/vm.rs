//! `photon vm`: virtual machines, and what they have.
//!
//! Whatever takes long is waited for, with a word about what is being done (`operation`). Why an instance does not run is told by
//! `photon vm show`, in the words of its machine. What instances are made of is managed by `photon image`.

mod backup;
mod console;
mod exec;
pub(crate) mod facts;
pub(crate) mod given;
mod group;
mod hardware;
mod instance;
mod key;
mod launch;
pub(crate) mod machine;
mod moves;
mod operation;
mod orphan;
mod power;
mod screen;
mod snapshot;
mod ssh;
mod template;
mod text_file;
pub(crate) mod transfer;
mod typed;
mod volume;

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use photon_runtime::output::Output;
use tonic::{Response, Status};

use crate::{
    connect::{FiberLb, PlasmaVmc, PrismNet},
    lb::forward,
    service::{self, Owner, Unserved, all, called, change, names, span::span},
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
Exits as ssh does. It goes through the API, so it works wherever photon does.";

const FORWARD_EXAMPLES: &str = "Examples:
  photon vm forward web 2222:22
  photon vm forward vpn 51820/udp
The guest's security groups must allow its port from `hosts`.";

const EXEC_EXAMPLES: &str = "Examples:
  photon vm exec web -- systemctl status nginx
  photon vm exec web -- sh -c 'df -h | sort'
  photon vm exec web --stdin -- tar --extract --directory /srv < site.tar

Exits as the program does. The guest needs QEMU's agent, which is the package qemu-guest-agent in most systems.";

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

/// Verbs on virtual machines, and whose they are.
#[derive(Debug, Args)]
pub(crate) struct Vm {
    #[command(flatten)]
    owner: Owner,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create an instance of an image, and wait until it runs.
    #[command(after_help = LAUNCH_EXAMPLES)]
    Launch(Box<launch::Launch>),
    /// List the instances.
    List {
        /// Only those at this machine.
        #[arg(long, value_name = "MACHINE", default_value = "", hide_default_value = true)]
        machine: String,
    },
    /// Show what an instance has and does, and why it does not run.
    Show {
        /// Its name or id.
        instance: String,
    },
    #[command(flatten)]
    Power(power::Order),
    /// Move an instance to another node with its disks and snapshots, without a restart.
    #[command(after_help = MOVE_EXAMPLES)]
    Move(moves::Move),
    /// Give an instance other processors, more or less memory, or a larger disk.
    Resize(instance::Resize),
    /// Change the name, description, tags, hardware or CD of an instance.
    Update(instance::Update),
    /// Delete an instance, with its snapshots, and the disks and ports that were made for it; on a terminal it asks first.
    Delete(instance::Delete),
    /// Print what an instance has written to its serial console.
    Log(console::Log),
    /// Connect the terminal with an instance's serial console. Ctrl-] leaves it.
    Console {
        /// Its name or id.
        instance: String,
    },
    /// Serve the screen of an instance to a VNC client on this computer.
    #[command(alias = "vnc")]
    Screen(screen::Screen),
    /// Write the boot disk of an instance to a raw file, also while it runs.
    Export {
        /// Its name or id.
        instance: String,
        /// A new file, such as web.raw.
        file: PathBuf,
    },
    /// Incremental backups of instances in S3: create, list, restore, delete, schedule, target.
    #[command(after_help = BACKUP_EXAMPLES)]
    Backup(Box<backup::Backups>),
    /// Log in to an instance with ssh.
    #[command(after_help = SSH_EXAMPLES)]
    Ssh(ssh::Login),
    /// Forward a port of the nodes to an instance. `photon lb list` shows such ports.
    #[command(after_help = FORWARD_EXAMPLES)]
    Forward(forward::Forward),
    /// Run a program in an instance, and exit as it does.
    #[command(after_help = EXEC_EXAMPLES)]
    Exec(exec::Exec),
    /// Snapshots, which keep how all disks of an instance are: create, list, restore, delete.
    #[command(subcommand, after_help = SNAPSHOT_EXAMPLES)]
    Snapshot(snapshot::SnapshotVerb),
    /// Templates, systems that have booted already, from which new instances go on in a moment: create, list, delete.
    #[command(subcommand, after_help = TEMPLATE_EXAMPLES)]
    Template(template::TemplateVerb),
    /// Volumes, disks that outlive instances: create, list, show, grow, attach, detach, export, move, delete.
    #[command(subcommand, after_help = VOLUME_EXAMPLES)]
    Volume(volume::VolumeVerb),
    /// Public keys of SSH, whose owners may log in to new instances: import, list, delete.
    #[command(subcommand, after_help = KEY_EXAMPLES)]
    Key(key::KeyVerb),
    /// Groups, which keep instances apart or together: create, list, delete.
    #[command(subcommand, after_help = GROUP_EXAMPLES)]
    Group(group::GroupVerb),
    /// Machines that instances are at: list, cordon, drain, uncordon, remove. Only for operators.
    #[command(subcommand, after_help = MACHINE_EXAMPLES)]
    Machine(machine::MachineVerb),
    /// Volumes that lie where no record expects them, as after a restore: list, adopt, discard. Only for operators.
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
    typed::WORDS.answer(answered, what)
}
