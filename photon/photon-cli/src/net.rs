//! `photon net`: networks, subnets, ports, routers and security groups.
//!
//! A command that changes something waits until every node has applied the change, and shows which nodes are
//! pending. `photon net show` and `photon net port show` print the status that nodes report for a port.
//! `photon net why` explains what blocks traffic, `photon net trace` runs a test packet through the real data
//! path, and `photon net flows` shows flow logs.

mod access;
mod address_group;
mod defaults;
mod encryption;
mod errors;
mod floating_ip;
mod flows;
mod forward;
mod graph;
mod group;
mod network;
pub(crate) mod node;
pub(crate) mod parse;
mod plug;
mod port;
mod router;
pub(crate) mod rule;
mod show;
pub(crate) mod subnet;
mod trace;
pub(crate) mod tunnel;
mod why;

use anyhow::Result;
use clap::{Args, Subcommand};
use photon_runtime::output::Output;
use tonic::{Response, Status};

use crate::{
    connect::{FiberLb, PrismNet},
    service::{
        self, NotApplied, addresses, change, collect_pages, duration::parse_duration, name_or_id, names,
        partial_success_note,
    },
};

const CREATE_EXAMPLES: &str = "Examples:
  photon net create shop --subnet 10.0.0.0/24
  photon net create shop --subnet 10.0.0.0/24 --nat true
  photon net create shop --subnet 10.0.0.0/24,fd00:1::/64 --mtu 1400
  photon net create office --subnet 192.0.2.0/24 --range 192.0.2.200-192.0.2.250 --external --physical office --vlan 7
  photon net create home --lan
  photon net create cameras --lan bond0 --vlan 30 --projects shop
  photon net create tools --subnet 10.1.0.0/24 --shared";

const SUBNET_EXAMPLES: &str = "Examples:
  photon net subnet create shop 10.0.1.0/24
  photon net subnet create shop 10.0.1.0/24 --name printers --gateway none --range 10.0.1.10-10.0.1.99
  photon net subnet create shop fd00:2::/64 --ipv6-mode slaac
  photon net subnet create shop 2001:db8:5::/64 --routed
  photon net subnet update printers --dns 10.0.0.53 --route 10.9.0.0/16=10.0.1.9
  photon net subnet list shop
  photon net subnet delete printers";

const PORT_EXAMPLES: &str = "Examples:
  photon net port create shop --name web-1
  photon net port create shop --name web-2 --address 10.0.0.5 --group web
  photon net port update web-1 --allow-address 10.0.0.100
  photon net port list shop
  photon net port show web-1
  photon net port delete web-1";

const PLUG_EXAMPLES: &str = "Examples:
  photon net plug web-1 --namespace web
  photon net plug web-1 --namespace web --interface eth1 --node node-1
  photon net plug web-2 --tap tap0 --user 1000
  photon net plug --new shop --namespace web";

const GROUP_EXAMPLES: &str = "Examples:
  photon net group create web --allow tcp:80,tcp:443
  photon net group allow web tcp:8000-8100 --from 10.0.0.0/8
  photon net group allow db tcp:5432 --from group:web
  photon net group allow web tcp:80 --from hosts
  photon net group allow web udp:53 --to addresses:office
  photon net group allow web icmp:8 icmpv6:128
  photon net group show web
  photon net group disallow web tcp:80 --from hosts
  photon net group disallow 0198c0de-5ca1-7ab1-9e00-0123456789ab";

const ADDRESS_GROUP_EXAMPLES: &str = "Examples:
  photon net address-group create office 192.0.2.0/24 198.51.100.7
  photon net address-group add office 203.0.113.0/24
  photon net address-group remove office 198.51.100.7
  photon net group allow web tcp:22 --from addresses:office";

const ROUTER_EXAMPLES: &str = "Examples:
  photon net router create r1 --subnet shop --subnet db
  photon net router create r1 --subnet shop --external office
  photon net router connect r1 tools
  photon net router update r1 --route 10.9.0.0/16=10.0.0.9
  photon net router disconnect r1 tools
  photon net router delete r1";

const FLOATING_IP_EXAMPLES: &str = "Examples:
  photon net floating-ip create --port web-1
  photon net floating-ip create --external office
  photon net floating-ip move 192.0.2.10 web-2
  photon net floating-ip list
  photon net floating-ip delete 192.0.2.10";

const WHY_EXAMPLES: &str = "Examples:
  photon net why web-1 db-1 5432
  photon net why web-1 198.51.100.7 udp:53
  photon net why 198.51.100.7 web-1 443
  photon net why hosts web-1 22
  photon net why lb:shop web-1 80
  photon net why web-1 10.0.0.1 icmp";

const TRACE_EXAMPLES: &str = "Examples:
  photon net trace web-1 db-1 5432
  photon net trace web-1 198.51.100.7 udp:53";

const FLOWS_EXAMPLES: &str = "Examples:
  photon net flows
  photon net flows web-1 --since 2h
  photon net flows web-1 --refused --follow";

const GRAPH_EXAMPLES: &str = "Examples:
  photon net graph
  photon net graph --svg networks.svg";

/// Subcommands for networks.
#[derive(Debug, Args)]
pub(crate) struct Net {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a network with its subnets.
    #[command(after_help = CREATE_EXAMPLES)]
    Create(network::Create),
    /// List networks.
    List,
    /// Show the status of a network's ports on each node, with failure reasons.
    Show {
        /// Network name or ID.
        network: String,
    },
    /// Check reachability between ports and name the rule, route or missing resource that blocks it. Sends no
    /// packets.
    #[command(after_help = WHY_EXAMPLES)]
    Why(why::Why),
    /// Trace a test packet through the real data path and show each decision. Delivers nothing and changes no
    /// state. Operators only.
    #[command(after_help = TRACE_EXAMPLES)]
    Trace(trace::Trace),
    /// Show flow logs: allowed flows with their matching rules, and denied traffic.
    #[command(after_help = FLOWS_EXAMPLES)]
    Flows(flows::Flows),
    /// Draw the network topology.
    #[command(after_help = GRAPH_EXAMPLES)]
    Graph(graph::Graph),
    /// Update a network's name, description or settings, or enable or disable it.
    Update(network::Update),
    /// Delete a network and its subnets. It must have no ports. Asks for confirmation on a terminal.
    Delete(network::Delete),
    /// Manage subnets.
    #[command(subcommand, after_help = SUBNET_EXAMPLES)]
    Subnet(subnet::SubnetCommand),
    /// Manage ports (virtual network interfaces).
    #[command(subcommand, after_help = PORT_EXAMPLES)]
    Port(port::PortCommand),
    /// Attach a port to a network namespace or virtual machine, and wait until it is active on every node.
    /// Operators only.
    #[command(after_help = PLUG_EXAMPLES)]
    Plug(plug::Plug),
    /// Detach a port. It keeps its addresses. Operators only.
    Unplug(plug::Unplug),
    /// Tunnel stdin and stdout to a guest's TCP port through the API. Its security groups must allow `hosts`.
    Connect(tunnel::Connect),
    /// Show whether projects get a default network. Operators can change that.
    Defaults(defaults::Options),
    /// Control guests' access to the nodes and their other networks. Operators only.
    #[command(subcommand, after_help = access::EXAMPLES)]
    Access(access::Command),
    /// Manage security groups and their rules.
    #[command(subcommand, after_help = GROUP_EXAMPLES)]
    Group(group::GroupCommand),
    /// Manage address groups (named address sets for rules).
    #[command(subcommand, after_help = ADDRESS_GROUP_EXAMPLES)]
    AddressGroup(address_group::AddressGroupCommand),
    /// Manage routers, which connect subnets to each other and to external networks.
    #[command(subcommand, after_help = ROUTER_EXAMPLES)]
    Router(router::RouterCommand),
    /// Manage floating IPs (external addresses that can move between ports).
    #[command(subcommand, after_help = FLOATING_IP_EXAMPLES)]
    FloatingIp(floating_ip::FloatingIpCommand),
    /// Forward ports of a node's address to a guest on it, which sees the client's address. Operators only.
    #[command(subcommand, after_help = forward::EXAMPLES)]
    Forward(forward::Command),
    /// Encrypt guest traffic between nodes with WireGuard. Operators only.
    #[command(subcommand, after_help = encryption::EXAMPLES)]
    Encryption(encryption::Command),
    /// The released form of `photon node`.
    #[command(subcommand, alias = "machine", hide = true)]
    Node(node::NodeCommand),
}

/// The client, project and output format shared by all subcommands.
type Session = service::Session<PrismNet>;

/// Runs a `photon net` subcommand.
pub(crate) async fn run(net: Net, context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let session = Session::new(PrismNet::connect(context, timeout_s)?, output);
    match net.command {
        Command::Create(args) => network::create(args, &session).await,
        Command::List => network::list(&session).await,
        Command::Show { network } => show::network(&network, &session).await,
        Command::Why(args) => why::run(args, &session, || FiberLb::connect(context, timeout_s)).await,
        Command::Connect(args) => tunnel::run(args, &session).await,
        Command::Defaults(args) => defaults::run(args, &session).await,
        Command::Access(command) => access::run(command, &session).await,
        Command::Trace(args) => trace::run(args, &session).await,
        Command::Flows(args) => flows::run(args, &session).await,
        Command::Graph(args) => graph::run(args, &session).await,
        Command::Update(args) => network::update(args, &session).await,
        Command::Delete(args) => network::delete(args, &session).await,
        Command::Subnet(command) => subnet::run(command, &session).await,
        Command::Port(command) => port::run(command, &session).await,
        Command::Plug(args) => plug::plug(args, &session).await,
        Command::Unplug(args) => plug::unplug(args, &session).await,
        Command::Group(command) => group::run(command, &session).await,
        Command::AddressGroup(command) => address_group::run(command, &session).await,
        Command::Router(command) => router::run(command, &session).await,
        Command::FloatingIp(command) => floating_ip::run(command, &session).await,
        Command::Forward(command) => forward::run(command, &session).await,
        Command::Encryption(command) => encryption::run(command, &session).await,
        Command::Node(command) => node::run(command, &session).await,
    }
}

/// Unwraps an RPC response. An error is rewritten in the CLI's terms and gets `error_context` as its context.
fn check_response<T>(
    result: Result<Response<T>, Status>,
    error_context: impl FnOnce() -> String,
) -> Result<T> {
    errors::TRANSLATION.check_response(result, error_context)
}
