//! `photon lb`: load balancers, listeners, pools and members.
//!
//! A command that changes something waits until every node has applied the change, and shows which nodes are
//! pending. `photon lb show` prints the status that each node reports for a load balancer.

mod access;
pub(crate) mod acme;
mod acme_ca;
mod address_pool;
mod balancer;
mod certificate;
pub(crate) mod check;
pub(crate) mod client_options;
mod errors;
pub(crate) mod forward;
pub(crate) mod https;
mod listener;
mod lists;
mod logs;
mod member;
mod member_stats;
mod names;
pub(crate) mod node;
mod policy;
mod pool;
mod public_address;
mod rewrite;
mod rows;
mod show;
pub(crate) mod site;
mod stats;
mod tls;
pub(crate) mod transport;
mod usage;

use anyhow::Result;
use clap::{Args, Subcommand};
pub(crate) use photon_client::syntax::{condition, port as parse, target};
use photon_runtime::output::Output;
use tonic::{Response, Status};

use crate::{
    connect::FiberLb,
    service::{self, NotApplied, change, collect_pages, name_or_id, partial_success_note},
    vm::usage::HistoryOptions,
};

const CREATE_EXAMPLES: &str = "Examples:
  photon lb create web --listen 80 --member 10.0.0.5:8080 --member 10.0.0.6:8080
  photon lb create shop --listen 443 --certificate cert.pem --key key.pem --member 10.0.0.5:8080
  photon lb create blog --listen 443 --acme blog.example,www.blog.example --member 10.0.0.6:8080
  photon lb create apps --listen 443 --acme '*.apps.example' --member backend.example:8080 --access-log
  photon lb create api --listen 8000 --member 10.0.0.5:9000 --check http:/health
  photon lb create db --listen 5432/tcp --member 10.0.0.5:5432 --member 10.0.0.6:5432
  photon lb create dns --listen 53/udp,53/tcp --member 10.0.0.5:53
  photon lb create shop --listen 80 --member group:web:80 --dns-name shop.example.org
  photon lb create db --subnet shop --listen 5432/tcp --member instance:db-1:5432
  photon lb create intern --address 10.0.0.100 --listen 80 --member 10.0.0.7:80
  photon lb create blog --address-pool office --listen 80 --member 10.0.0.8:80";

const SITE_EXAMPLES: &str = "Examples:
  photon lb site add shop.example,www.shop.example --member instance:web:8080
  photon lb site add wiki.example --member 10.0.0.5:8080 --certificate cert.pem --key key.pem
  photon lb site add www.example --member bucket:www
  photon lb site add old.example --redirect https://www.example
  photon lb site update shop.example --member instance:web-2:8080 --compression
  photon lb site list
  photon lb site remove shop.example";

const ADDRESS_POOL_EXAMPLES: &str = "Examples:
  photon lb address-pool create office --range 10.0.0.200-10.0.0.220
  photon lb address-pool create public --range 192.0.2.0/28 --announce bgp
  photon lb address-pool list
  photon lb address-pool update office --node node-1 --node node-2
  photon lb address-pool delete office";

const LISTENER_EXAMPLES: &str = "Examples:
  photon lb listener create web 8080 --pool web
  photon lb listener create web 443 --pool web --protocol https --certificate web
  photon lb listener create web 8088 --protocol prometheus
  photon lb listener list web
  photon lb listener update web-8080 --timeout-member-data 5m
  photon lb listener update web-443 --client-authentication mandatory --client-ca people
  photon lb listener delete web-8080";

const POOL_EXAMPLES: &str = "Examples:
  photon lb pool create web next --member 10.0.0.8:8080 --check http:/health
  photon lb pool update web --check-interval 2s --check-fall 2
  photon lb pool update web --tls-ca servers --tls-server-name web.example.org
  photon lb pool list web";

const CERTIFICATE_EXAMPLES: &str = "Examples:
  photon lb certificate create web --certificate cert.pem --key key.pem
  photon lb certificate update web --certificate renewed.pem
  photon lb certificate create blog --acme blog.example,www.blog.example
  photon lb certificate create cdn --acme cdn.example --acme-challenge http-01
  photon lb certificate create nas --acme nas.example --acme-dns-alias acme.shop.example
  photon lb certificate create people --ca people-ca.pem
  photon lb certificate list
  photon lb certificate delete web";

const POLICY_EXAMPLES: &str = "Examples:
  photon lb policy create web --to-https
  photon lb policy create web --split web=90,canary=10
  photon lb policy create web --if 'path starts with /api/' --to-pool api --strip-prefix /api
  photon lb policy create web --if 'host = shop.example' --if 'path starts with /api' --to-pool api
  photon lb policy create web --if 'path starts with /old/' --to-url https://www.example.org/ --code 301
  photon lb policy create web --if 'header User-Agent matches (?i)bot' --reject
  photon lb policy list web";

const ACCESS_EXAMPLES: &str = "Examples:
  photon lb access create shop.example office --path /admin --allow 192.0.2.0/24
  photon lb access create shop.example staff --htpasswd staff.htpasswd
  photon lb access create wiki.example sso --forward-auth authelia --auth-path /api/authz/forward-auth --auth-header Remote-User
  photon lb access update wiki.example sso --except-path /api/webhook
  photon lb access list shop.example
  photon lb access delete shop.example staff";

const ACME_EXAMPLES: &str = "Examples:
  photon lb acme enable --contact ops@example.org
  photon lb acme enable --directory https://ca.example/acme/directory --roots root.pem
  photon lb acme show";

const MEMBER_EXAMPLES: &str = "Examples:
  photon lb member add web 10.0.0.7:8080
  photon lb member add web instance:web-3:80 port:web-4:80 10.0.0.7:80@shop group:web:80
  photon lb member stats web
  photon lb member drain web 10.0.0.5:8080 --until-idle
  photon lb member update web 10.0.0.5:8080 --weight 1
  photon lb member remove web 10.0.0.5:8080";

/// Subcommands for load balancing.
#[derive(Debug, Args)]
pub(crate) struct Lb {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a load balancer with its members, and wait until every node serves it.
    #[command(after_help = CREATE_EXAMPLES)]
    Create(balancer::Create),
    /// List load balancers.
    List,
    /// Show which members receive traffic on each node, and why others do not.
    Show {
        /// Load balancer name or ID.
        name: String,
    },
    /// Show connections, requests and bytes per listener, summed over all nodes.
    Stats {
        /// Load balancer name or ID.
        name: String,
    },
    /// Show connections, requests, errors and bytes over the last hour, day, week or month.
    #[command(after_help = usage::EXAMPLES)]
    Usage {
        /// Load balancer name or ID.
        name: String,
        #[command(flatten)]
        options: HistoryOptions,
    },
    /// Show the access log, merged from all nodes. Enable it with `photon lb create --access-log` or
    /// `photon lb listener update --access-log`.
    Logs(logs::Logs),
    /// Rename, enable or disable a load balancer, or set its description.
    Update(balancer::Update),
    /// Delete a load balancer. Asks for confirmation on a terminal.
    Delete(balancer::Delete),
    /// Manage HTTPS sites, which share ports 80 and 443 with other sites and projects.
    #[command(subcommand, after_help = SITE_EXAMPLES)]
    Site(site::SiteCommand),
    /// List the host names in use, and the resources that use them.
    Names {
        /// Show only uses of names that belong to another project.
        #[arg(long)]
        conflicts: bool,
    },
    /// Manage listeners (frontend ports).
    #[command(subcommand, after_help = LISTENER_EXAMPLES)]
    Listener(listener::ListenerCommand),
    /// Manage pools (groups of backend members).
    #[command(subcommand, after_help = POOL_EXAMPLES)]
    Pool(pool::PoolCommand),
    /// Manage L7 policies, which route requests to another pool, redirect or reject them.
    #[command(subcommand, after_help = POLICY_EXAMPLES)]
    Policy(policy::PolicyCommand),
    /// Protect sites, hosts or paths by client address, basic auth or forward auth.
    #[command(subcommand, after_help = ACCESS_EXAMPLES)]
    Access(access::AccessCommand),
    /// Choose the CA that issues certificates automatically.
    #[command(subcommand, after_help = ACME_EXAMPLES)]
    Acme(acme_ca::AcmeCommand),
    /// Manage pool members (backend servers).
    #[command(subcommand, after_help = MEMBER_EXAMPLES)]
    Member(member::MemberCommand),
    /// Manage HTTPS certificates, and CAs for verifying clients and members.
    #[command(subcommand, after_help = CERTIFICATE_EXAMPLES)]
    Certificate(certificate::CertificateCommand),
    /// Manage pools of virtual IPs that fail over between nodes.
    #[command(subcommand, after_help = ADDRESS_POOL_EXAMPLES)]
    AddressPool(address_pool::AddressPoolCommand),
    /// Choose what managed DNS names resolve to when the cloud is behind NAT.
    #[command(subcommand, after_help = public_address::EXAMPLES)]
    PublicAddress(public_address::PublicAddressCommand),
    /// The released form of `photon node`.
    #[command(subcommand, alias = "machine", hide = true)]
    Node(node::NodeCommand),
}

/// The client, project and output format shared by all subcommands.
type Session = service::Session<FiberLb>;

/// Runs a `photon lb` subcommand.
pub(crate) async fn run(lb: Lb, context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let session = Session::new(FiberLb::connect(context, timeout_s)?, output);
    match lb.command {
        Command::Create(args) => balancer::create(args, &session).await,
        Command::List => balancer::list(&session).await,
        Command::Show { name } => show::run(&name, &session).await,
        Command::Stats { name } => stats::run(&name, &session).await,
        Command::Usage { name, options } => usage::run(&name, &options, &session).await,
        Command::Logs(options) => logs::run(options, &session).await,
        Command::Update(args) => balancer::update(args, &session).await,
        Command::Delete(args) => balancer::delete(args, &session).await,
        Command::Site(command) => site::run(command, &session).await,
        Command::Names { conflicts } => names::list(conflicts, &session).await,
        Command::Listener(command) => listener::run(command, &session).await,
        Command::Pool(command) => pool::run(command, &session).await,
        Command::Policy(command) => policy::run(command, &session).await,
        Command::Access(command) => access::run(command, &session).await,
        Command::Acme(command) => acme_ca::run(command, &session).await,
        Command::Member(command) => member::run(command, &session).await,
        Command::Certificate(command) => certificate::run(command, &session).await,
        Command::AddressPool(command) => {
            Box::pin(address_pool::ensure_no_floating_ip(&command, context)).await?;
            address_pool::run(command, &session).await
        }
        Command::PublicAddress(command) => public_address::run(command, &session).await,
        Command::Node(command) => node::run(command, &session).await,
    }
}

/// Unwraps an RPC response. An error is rewritten in the CLI's terms and gets `error_context` as its context.
pub(crate) fn check_response<T>(
    result: Result<Response<T>, Status>,
    error_context: impl FnOnce() -> String,
) -> Result<T> {
    errors::TRANSLATION.check_response(result, error_context)
}
