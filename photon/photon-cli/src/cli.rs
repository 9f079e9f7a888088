//! The top-level commands of `photon`, and their dispatch to modules.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use clap::{Parser, Subcommand};
use photon_runtime::operator::{Shell, completions, manual};
use photon_up::{Options, Servers, UnitEvent, host::HostCommand};

use crate::{
    app, audit, cluster, console, context,
    convention::{self, duration},
    db, dns, doctor,
    hosts::cloud::Cloud,
    image, lb, login, migrate, net, node, notify,
    outcome::report,
    output::Output,
    pki, project, project_file, secret, silence, status, storage, token, upgrade, user, vm, why,
};

const EXAMPLES: &str = "Examples:
  photon up
  photon status
  photon dns zone create example.org
  photon dns record create example.org www A 192.0.2.1
  photon --output json dns record list example.org";

const UP_EXAMPLES: &str = "Examples:
  photon up
  photon up --nodes 3 --data /srv/photon
  sudo photon up --install
  photon up --address 10.0.0.1
  photon up --join pcj_...

Ctrl-C stops everything, and the next `photon up` continues with the same data. After --install, systemd runs the cloud:
`photon down` stops it.";

const STATUS_EXAMPLES: &str = "Examples:
  photon status
  photon status --wait 1m
  photon status --processes
  photon --context work --output json status

Exits with 5 when a process is not ready or does not answer.";

const CONTEXT_EXAMPLES: &str = "Examples:
  photon context set work --flaredb-endpoint https://db1:7001,https://db2:7001,https://db3:7001 \\
      --chainfire-endpoint https://db1:2379,https://db2:2379,https://db3:2379 \\
      --flashdns-endpoint https://dns1:7201 --ca ca.crt --token-file ada.token \\
      --cert user-ada.crt --key user-ada.key
  photon context update work --flaredb-endpoint https://db1:7001,https://db4:7001,https://db3:7001
  photon context update work --project shop
  photon context use work
  photon context list

`flaredb` and `chainfire` use the current context as well.";

const PKI_EXAMPLES: &str = "Examples:
  photon pki init --dir pki --cluster photon
  photon pki issue --dir pki --service flaredb --node 1 --address db1.example.org --address 192.0.2.1
  photon pki issue --dir pki --user ada
  photon pki token --dir pki --name ada --role viewer
  photon pki token --dir pki --name ada --role viewer --replace
  photon pki revoke --dir pki --name ada
  photon pki sealing-key --dir pki --name 2027";

const CLUSTER_EXAMPLES: &str = "Examples:
  photon cluster members
  photon cluster services
  photon cluster services flaredb
  photon --output json cluster members";

const MIGRATE_EXAMPLES: &str = "Examples:
  photon migrate plan
  photon migrate all
  photon migrate run flashdns
  photon migrate status
  photon migrate complete flashdns";

const DNS_EXAMPLES: &str = "Examples:
  photon dns zone create example.org
  photon dns zone import example.org ./example.org.zone
  photon dns record create example.org www A 192.0.2.1 192.0.2.2
  photon dns record create example.org @ MX \"10 mail.example.net\"
  photon dns record create example.org @ TXT \"v=spf1 mx -all\"
  photon dns record update example.org www A 192.0.2.3 --if-version 7";

const LB_EXAMPLES: &str = "Examples:
  photon lb create web --listen 80 --member 10.0.0.5:8080 --member 10.0.0.6:8080
  photon lb show web
  photon lb member add web 10.0.0.7:8080
  photon lb member drain web 10.0.0.5:8080
  photon lb delete web --cascade";

const NET_EXAMPLES: &str = "Examples:
  photon net create shop --subnet 10.0.0.0/24
  photon net plug --new shop --namespace web
  photon net show shop
  photon net group create web --allow tcp:443
  photon net router create r1 --subnet shop --external office";

const VM_EXAMPLES: &str = "Examples:
  photon vm launch debian web --key ada
  photon vm list
  photon vm exec web -- uptime
  photon vm logs web --follow
  photon vm stop web
  photon vm delete web";

const IMAGE_EXAMPLES: &str = "Examples:
  photon image import debian-13-genericcloud-amd64.qcow2 --name debian
  photon image list
  photon image delete debian";

const PROJECT_EXAMPLES: &str = "Examples:
  photon project create shop
  photon project list
  photon project rename shop store
  photon project show shop
  photon project limit shop --buckets 5000 --access-keys 2000
  photon project delete shop";

const TOKEN_EXAMPLES: &str = "Examples:
  photon token create ci --project shop --role editor > ci.token
  photon token create ada --role admin > ada.token
  photon token create bob --role editor --expires-in 90d --login
  photon token create --join --voter
  photon token list
  photon token revoke ci";

const NODE_EXAMPLES: &str = "Examples:
  photon node add root@10.0.0.2 root@10.0.0.3 --package photon.deb
  photon node replace node-2 root@10.0.0.4 --package photon.deb
  photon node list
  photon node list --service vm
  photon node top
  photon node check node-2
  photon node maintenance node-2
  photon node drain node-2
  photon node remove node-2
  photon node promote node-4

For a host without SSH, `photon token create --join --voter` prints the command that adds it.";

const STORAGE_EXAMPLES: &str = "Examples:
  photon storage key create --comment backups
  photon --output json storage key create
  photon storage object put photo.jpg backups/2026/
  photon storage usage
  photon storage status
  photon storage disk list
  photon storage doctor";

/// PhotonCloud's command line.
#[derive(Debug, Parser)]
#[command(
    name = "photon",
    // Independent of the executable's file name.
    bin_name = "photon",
    version = photon_runtime::version::description(),
    about = "PhotonCloud's command line",
    after_help = EXAMPLES
)]
pub(crate) struct Cli {
    /// Context to use. Default: the current context.
    #[arg(long, global = true, display_order = 900, env = "PHOTON_CONTEXT", value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Project name or ID. Default: PHOTON_PROJECT, else the context's project.
    #[arg(long, global = true, display_order = 900, value_name = "NAME")]
    pub(crate) project: Option<String>,
    /// Ignore the selected project, and list all projects that you can see.
    #[arg(long, global = true, display_order = 900)]
    pub(crate) all_projects: bool,
    /// Output format: table or JSON.
    #[arg(long, short, global = true, display_order = 900, value_enum, default_value_t = Output::Table, env = "PHOTON_OUTPUT")]
    pub(crate) output: Output,
    /// Timeout of each request.
    #[arg(long = "request-timeout", alias = "timeout-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds_within(1..=300), global = true, display_order = 900, default_value = "10s")]
    pub(crate) timeout_s: u64,
    #[command(subcommand)]
    command: Command,
}

impl Cli {
    pub(crate) fn refresh_node_list(&self) {
        if self.command.needs_node_list() {
            // Best effort: if the refresh fails, the cached node list is used.
            block_on(login::refresh(self.context.as_deref())).ok();
        }
    }

    pub(crate) fn is_dns_command(&self) -> bool {
        matches!(&self.command, Command::Dns(command) if !matches!(command, dns::Command::Domain(_)))
    }
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start and supervise all cloud services on this host.
    #[command(after_help = UP_EXAMPLES)]
    Up(Options),
    /// Shut down this node's instances and stop its services.
    Down(photon_up::stop::Down),
    /// Show the logs of this node's services.
    Logs(photon_up::logs::Logs),
    /// Stop this node and remove its systemd units and network state. Keeps data by default.
    Uninstall(photon_up::stop::Uninstall),
    /// Log in to a cloud with a password, its OIDC provider or a token.
    #[command(after_help = login::EXAMPLES)]
    Login(login::Login),
    /// End the session of the current context.
    Logout,
    /// Show the current context's user, roles and project.
    Whoami,
    /// Print a one-time login link for the web console.
    Console,
    /// Check quorum, processes, clocks, disks, certificates, the overlay and backups, and suggest fixes.
    Doctor,
    /// Follow a request from its DNS record to its instances, and name the first break and its fix.
    #[command(after_help = why::EXAMPLES)]
    Why(why::Why),
    /// Accept a warning, or silence a problem for a time.
    #[command(subcommand, after_help = silence::EXAMPLES)]
    Silence(silence::Command),
    /// Show the role, health and readiness problems of every cloud process.
    #[command(after_help = STATUS_EXAMPLES)]
    Status {
        /// How long to wait for all processes to become ready.
        #[arg(long = "wait", alias = "wait-s", value_name = "DURATION")]
        #[arg(value_parser = duration::seconds_within(0..=3_600), default_value = "0s")]
        wait_s: u64,
        /// List every process. Otherwise a cloud of more than seven nodes has a row per node, and rows only for
        /// the processes with problems. JSON always lists every process.
        #[arg(long)]
        processes: bool,
    },
    /// Show ChainFire members and registered services.
    #[command(subcommand, after_help = CLUSTER_EXAMPLES)]
    Cluster(cluster::Command),
    /// Manage DNS zones and records.
    #[command(subcommand, after_help = DNS_EXAMPLES)]
    Dns(dns::Command),
    /// Manage object storage: buckets, objects, access keys and disks.
    #[command(after_help = STORAGE_EXAMPLES)]
    Storage(Box<storage::Storage>),
    /// Manage key-value namespaces in FlareDB, and their records.
    #[command(subcommand, after_help = db::EXAMPLES)]
    Db(db::Command),
    /// Manage load balancers, listeners, pools and members.
    #[command(after_help = LB_EXAMPLES)]
    Lb(Box<lb::Lb>),
    /// Manage networks, subnets, routers and security groups.
    #[command(after_help = NET_EXAMPLES)]
    Net(Box<net::Net>),
    /// Manage instances (virtual machines): launch, inspect, stop and delete.
    #[command(after_help = VM_EXAMPLES)]
    Vm(Box<vm::Vm>),
    /// Manage the Compose applications of project files.
    #[command(subcommand, after_help = app::EXAMPLES)]
    App(app::Command),
    /// Manage instance images.
    #[command(after_help = IMAGE_EXAMPLES)]
    Image(Box<image::Image>),
    /// Manage projects, each with its own buckets, load balancers, networks and instances.
    #[command(subcommand, after_help = PROJECT_EXAMPLES)]
    Project(project::ProjectCommand),
    #[command(flatten)]
    ProjectFile(project_file::Command),
    /// Manage nodes: their state, usage, maintenance and removal.
    #[command(subcommand, after_help = NODE_EXAMPLES)]
    Node(node::Command),
    /// Install a package on all nodes, one at a time, through SSH.
    #[command(after_help = upgrade::EXAMPLES)]
    Upgrade(upgrade::Upgrade),
    /// Send a webhook or mail when a problem begins and ends.
    #[command(subcommand, after_help = notify::EXAMPLES)]
    Notify(notify::Command),
    /// Replace the operator token, the CA and the other secrets that the nodes share.
    #[command(subcommand, after_help = secret::EXAMPLES)]
    Secret(secret::Command),
    /// Show or export the log of changes and refused changes.
    #[command(after_help = audit::EXAMPLES)]
    Audit(Box<audit::Audit>),
    /// Back up the cloud, now or on a schedule.
    #[command(after_help = photon_backup::BACKUP_EXAMPLES)]
    Backup(Box<photon_backup::Backup>),
    /// Restore the cloud from a backup, or rebuild it on a new host.
    #[command(after_help = photon_backup::RESTORE_EXAMPLES)]
    Restore(Box<photon_backup::Restore>),
    /// Manage users and their passwords.
    #[command(subcommand, after_help = user::EXAMPLES)]
    User(user::Command),
    /// Manage the roles of users and OIDC groups.
    #[command(subcommand, after_help = user::role::EXAMPLES)]
    Role(user::role::Command),
    /// List and end the sessions of users.
    #[command(subcommand, after_help = user::session::EXAMPLES)]
    Session(user::session::Command),
    /// Let users log in through an OpenID Connect provider.
    #[command(subcommand, after_help = user::oidc::EXAMPLES)]
    Oidc(user::oidc::Command),
    /// Manage API tokens and node join tokens.
    #[command(subcommand, after_help = TOKEN_EXAMPLES)]
    Token(token::TokenCommand),
    /// Migrate service records from ChainFire to FlareDB online.
    #[command(subcommand, after_help = MIGRATE_EXAMPLES)]
    Migrate(migrate::Command),
    /// Manage contexts: saved endpoints, credentials and projects.
    #[command(subcommand, after_help = CONTEXT_EXAMPLES)]
    Context(context::Command),
    /// Issue certificates and tokens with the cloud's own certificate authority.
    #[command(subcommand, after_help = PKI_EXAMPLES)]
    Pki(pki::PkiCommand),
    /// Print a shell completion script, e.g. `photon completions bash > /etc/bash_completion.d/photon`.
    Completions {
        /// Target shell.
        shell: Shell,
    },
    /// Write man pages to a directory, e.g. `photon man /usr/local/share/man/man1`.
    Man {
        /// Output directory.
        folder: PathBuf,
    },
    /// Run a systemd hook for a unit installed by `photon up --install`.
    #[command(hide = true)]
    Unit(UnitEvent),
    /// Do this host's part of adding, replacing or upgrading a node.
    #[command(hide = true)]
    Host(HostCommand),
}

impl Command {
    fn needs_node_list(&self) -> bool {
        matches!(
            self,
            Command::Status { .. }
                | Command::Doctor
                | Command::Why(_)
                | Command::Silence(_)
                | Command::Console
                | Command::Dns(_)
                | Command::Storage(_)
                | Command::Db(_)
                | Command::Lb(_)
                | Command::Net(_)
                | Command::Vm(_)
                | Command::App(_)
                | Command::Image(_)
                | Command::ProjectFile(_)
                | Command::Node(_)
                | Command::Notify(_)
                | Command::Secret(_)
                | Command::Audit(_)
                | Command::User(_)
                | Command::Role(_)
                | Command::Session(_)
                | Command::Oidc(_)
        )
    }
}

/// Runs the parsed command. [`crate::failure`] turns an error into a message and an exit code.
pub(crate) fn run(cli: Cli, servers: Servers) -> Result<()> {
    match cli.command {
        Command::Up(options) => photon_up::run(&options, servers),
        Command::Down(down) => stop_node(&down, cli.context.as_deref()),
        Command::Logs(logs) => logs.run(),
        Command::Uninstall(uninstall) => Ok(report(uninstall.run()?)?),
        Command::Login(args) => block_on(login::run(args, cli.context.as_deref(), cli.timeout_s)),
        Command::Logout => block_on(user::session::log_out(cli.context.as_deref(), cli.timeout_s)),
        Command::Whoami => block_on(user::session::whoami(cli.context.as_deref(), cli.output, cli.timeout_s)),
        Command::User(command) => {
            block_on(user::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Role(command) => {
            block_on(user::role::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Session(command) => {
            block_on(user::session::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Oidc(command) => {
            block_on(user::oidc::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Console => block_on(console::run(cli.context.as_deref(), cli.output, cli.timeout_s)),
        Command::Doctor => block_on(doctor::run(cli.context.as_deref(), cli.output, cli.timeout_s)),
        Command::Why(args) => block_on(why::run(args, cli.context.as_deref(), cli.output, cli.timeout_s)),
        Command::Silence(command) => {
            block_on(silence::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Status { wait_s, processes } => {
            let wait = Duration::from_secs(wait_s);
            block_on(status::run(cli.context.as_deref(), cli.output, cli.timeout_s, wait, processes))
        }
        Command::Cluster(command) => {
            block_on(cluster::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Dns(command) => {
            block_on(dns::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Storage(command) => {
            block_on(storage::run(*command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Db(command) => block_on(db::run(command, cli.context.as_deref(), cli.output, cli.timeout_s)),
        Command::Lb(lb) => block_on(lb::run(*lb, cli.context.as_deref(), cli.output, cli.timeout_s)),
        Command::Net(net) => block_on(net::run(*net, cli.context.as_deref(), cli.output, cli.timeout_s)),
        Command::Vm(vm) => block_on(vm::run(*vm, cli.context.as_deref(), cli.output, cli.timeout_s)),
        Command::App(command) => {
            block_on(app::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Image(image) => {
            block_on(image::run(*image, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Project(command) => {
            block_on(project::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::ProjectFile(command) => {
            block_on(project_file::dispatch(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Backup(backup) => block_on(photon_backup::run_backup(*backup, servers, cli.output)),
        Command::Restore(restore) => block_on(photon_backup::run_restore(*restore, servers)),
        Command::Node(node::Command::Recover(recover)) => block_on(photon_backup::recover(recover, servers)),
        Command::Node(node::Command::Online(command)) => {
            block_on(node::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Audit(args) => {
            block_on(audit::run(*args, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Notify(command) => {
            block_on(notify::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Token(command) => {
            block_on(token::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Migrate(command) => {
            block_on(migrate::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Context(command) => context::run(command, cli.context.as_deref(), cli.output),
        Command::Secret(command) => {
            block_on(secret::run(command, cli.context.as_deref(), cli.output, cli.timeout_s))
        }
        Command::Pki(command) => pki::run(command),
        Command::Completions { shell } => Ok(completions(shell, convention::documented_command())?),
        Command::Man { folder: dir } => Ok(manual(&dir, convention::documented_command())?),
        Command::Unit(event) => event.run(),
        Command::Host(command) => command.run(servers),
        Command::Upgrade(args) => {
            let cloud = Cloud { context: context::load(cli.context.as_deref())?, timeout_s: cli.timeout_s };
            block_on(upgrade::run(args, cloud))
        }
    }
}

fn stop_node(down: &photon_up::stop::Down, context: Option<&str>) -> Result<()> {
    if let Some((key, context)) = down.departing_key().zip(context::load(context).ok()) {
        block_on(node::announce_shutdown(context, &key))?;
    }
    Ok(report(down.run()?)?)
}

/// Runs a command to completion on a new single-threaded runtime.
pub(crate) fn block_on(future: impl Future<Output = Result<()>>) -> Result<()> {
    // Boxed, so that the scheduler is compiled once for all commands.
    let future: futures::future::LocalBoxFuture<'_, Result<()>> = Box::pin(future);
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("the async runtime did not start")?
        .block_on(future)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        convention::documented_command().debug_assert();
    }

    #[test]
    fn every_command_group_has_examples() {
        let photon = convention::documented_command();
        let groups = photon.get_subcommands().filter(|subcommand| subcommand.has_subcommands());
        for command in groups.chain([&photon]) {
            let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(examples.starts_with("Examples:\n  photon "), "{} has no examples", command.get_name());
        }
    }

    #[test]
    fn dns_examples_quote_multi_word_txt() {
        assert!(DNS_EXAMPLES.contains(" TXT \"v=spf1 mx -all\"\n"));
    }

    #[test]
    fn every_command_has_description() {
        fn visit(command: &clap::Command) {
            assert!(command.get_about().is_some(), "{} has no description", command.get_name());
            command.get_subcommands().filter(|subcommand| subcommand.get_name() != "help").for_each(visit);
        }
        visit(&convention::documented_command());
    }
}
