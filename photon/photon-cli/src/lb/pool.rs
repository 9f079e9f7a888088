//! `photon lb pool`: pools of members, and their health checks.

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use fiberlb_proto::v1::{
    CreatePoolRequest, DeletePoolRequest, HealthMonitorSpec, LbAlgorithm, ListPoolsRequest, Pool, PoolSpec,
    SessionPersistence, UpdatePoolRequest,
};
use photon_runtime::operator::NonInteractive;

use super::{
    Session,
    change::{Change, NameArgs, State, Wait, WriteOptions},
    check::CheckArgs,
    check_response,
    client_options::persistence,
    collect_pages, parse,
    rows::PoolRow,
    target::{self, Target},
    tls::PoolTlsArgs,
    transport::{BackendProtocol, ProxyProtocolArgs},
};
use crate::{outcome::report, question::confirm};

/// Subcommands for pools.
#[derive(Debug, Subcommand)]
pub(super) enum PoolCommand {
    /// Create a pool with its members. Attach it with `photon lb listener update`.
    Create(Create),
    /// List pools.
    List {
        /// Filter by load balancer name or ID.
        #[arg(default_value = "", hide_default_value = true)]
        balancer: String,
    },
    /// Update a pool's algorithm, health checks or backend connection settings.
    Update(Update),
    /// Delete a pool and its members. It must not be used by a listener. Asks for confirmation on a terminal.
    Delete {
        /// Pool name or ID.
        pool: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        write_options: WriteOptions,
    },
}

/// Specification of a pool.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Load balancer name or ID.
    balancer: String,
    /// Pool name.
    name: String,
    /// Backend protocol. HTTP listeners need http or h2; UDP listeners need udp. Default: http.
    #[arg(long, value_enum, ignore_case = true)]
    protocol: Option<BackendProtocol>,
    /// Backend server, as IP:PORT or HOST:PORT, or guests: instance:NAME:PORT, port:NAME:PORT,
    /// group:NAME:PORT, ADDRESS:PORT@SUBNET. Repeatable or comma-separated.
    #[arg(long = "member", value_name = "ADDRESS:PORT", value_parser = Target::parse, value_delimiter = ',')]
    members: Vec<Target>,
    /// Balancing algorithm. Default: round-robin; source-ip-port for UDP.
    #[arg(long, value_enum, ignore_case = true)]
    algorithm: Option<Algorithm>,
    /// Session persistence: by FiberLB cookie (cookie), combined with an application cookie
    /// (app-cookie:JSESSIONID), or by client address (source-ip). Default: none.
    #[arg(long, value_name = "MODE", value_parser = persistence)]
    persistence: Option<SessionPersistence>,
    #[command(flatten)]
    proxy_protocol: ProxyProtocolArgs,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten, next_help_heading = "Health checks")]
    check: CheckArgs,
    #[command(flatten, next_help_heading = "TLS with members")]
    tls: PoolTlsArgs,
}

/// Changes to a pool.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Pool name or ID.
    pool: String,
    /// Backend protocol. It can change only between http and h2.
    #[arg(long, value_enum, ignore_case = true, hide_possible_values = true)]
    protocol: Option<BackendProtocol>,
    /// Balancing algorithm.
    #[arg(long, value_enum, ignore_case = true)]
    algorithm: Option<Algorithm>,
    /// Session persistence: by FiberLB cookie (cookie), combined with an application cookie
    /// (app-cookie:JSESSIONID), by client address (source-ip), or disabled (none).
    #[arg(long, value_name = "MODE", value_parser = persistence)]
    persistence: Option<SessionPersistence>,
    #[command(flatten)]
    proxy_protocol: ProxyProtocolArgs,
    #[command(flatten)]
    change: Change,
    #[command(flatten, next_help_heading = "Health checks")]
    check: CheckArgs,
    #[command(flatten, next_help_heading = "TLS with members")]
    tls: PoolTlsArgs,
}

/// Balancing algorithm. All are weighted. The API's spelling is also accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Algorithm {
    /// Each member in turn.
    #[value(alias = "round_robin")]
    RoundRobin,
    /// The least loaded member.
    #[value(alias = "least_connections")]
    LeastConnections,
    /// The same member for all requests from one address.
    #[value(alias = "source_ip")]
    SourceIp,
    /// The same member for all requests of one connection.
    #[value(alias = "source_ip_port")]
    SourceIpPort,
    /// The less loaded of two random members.
    #[value(alias = "two_random")]
    TwoRandom,
}

impl Algorithm {
    /// Returns the protobuf value. `None` maps to `Unspecified`, which leaves the setting unchanged.
    pub(super) fn to_proto(choice: Option<Self>) -> i32 {
        let algorithm = match choice {
            None => LbAlgorithm::Unspecified,
            Some(Self::RoundRobin) => LbAlgorithm::RoundRobin,
            Some(Self::LeastConnections) => LbAlgorithm::LeastConnections,
            Some(Self::SourceIp) => LbAlgorithm::SourceIp,
            Some(Self::SourceIpPort) => LbAlgorithm::SourceIpPort,
            Some(Self::TwoRandom) => LbAlgorithm::TwoRandom,
        };
        algorithm.into()
    }
}

/// Runs a `photon lb pool` subcommand.
pub(super) async fn run(command: PoolCommand, session: &Session) -> Result<()> {
    match command {
        PoolCommand::Create(args) => create(args, session).await,
        PoolCommand::List { balancer } => {
            let pools = list_all(session, &balancer).await?.into_iter();
            session.print_list(&pools.map(PoolRow::from).collect::<Vec<_>>()).await
        }
        PoolCommand::Update(args) => update(args, session).await,
        PoolCommand::Delete { pool, yes, write_options } => delete(&pool, yes, &write_options, session).await,
    }
}

async fn create(args: Create, session: &Session) -> Result<()> {
    let Create {
        balancer,
        name,
        protocol,
        members,
        algorithm,
        persistence,
        check,
        proxy_protocol,
        tls,
        wait,
    } = args;
    parse::ensure_unique(&members)?;
    let spec = PoolSpec {
        name: Some(name.clone()),
        protocol: BackendProtocol::to_proto(protocol),
        lb_algorithm: Algorithm::to_proto(algorithm),
        fail_open: check.fail_open,
        close_on_down: check.close_on_down,
        health_monitor: Some(check.spec()),
        session_persistence: persistence,
        proxy_protocol: proxy_protocol.to_proto(),
        tls: tls.spec(),
        ..target::pool(&members)
    };
    let request = CreatePoolRequest { project: session.project(), load_balancer: balancer, spec: Some(spec) };
    let response = session.client.pools().create_pool(session.request(request)).await;
    let pool = check_response(response, || format!("pool {name} was not created"))?;
    session.wait_until_applied(pool.version, &wait).await?;
    Ok(session.output.row(&PoolRow::from(pool))?)
}

/// Lists a load balancer's pools, or all pools if `balancer` is empty.
pub(super) async fn list_all(session: &Session, balancer: &str) -> Result<Vec<Pool>> {
    collect_pages(async |page_token| {
        let project = session.project();
        let load_balancer = balancer.to_owned();
        let request = ListPoolsRequest { project, load_balancer, page_size: 0, page_token };
        let response = session.client.pools().list_pools(session.request(request)).await;
        let page = check_response(response, || "the pools cannot be listed".to_owned())?;
        Ok((page.pools, page.next_page_token))
    })
    .await
}

async fn update(args: Update, session: &Session) -> Result<()> {
    let Update { pool, protocol, algorithm, persistence, check, proxy_protocol, tls, change } = args;
    let Change { naming: NameArgs { name, description }, state, write_options } = change;
    let spec = PoolSpec {
        name,
        description,
        admin_state_up: state.map(State::admin_state_up),
        protocol: BackendProtocol::to_proto(protocol),
        lb_algorithm: Algorithm::to_proto(algorithm),
        fail_open: check.fail_open,
        close_on_down: check.close_on_down,
        // Omit an empty spec: it would enable health checks on a pool that has none.
        health_monitor: Some(check.spec()).filter(|check| *check != HealthMonitorSpec::default()),
        session_persistence: persistence,
        proxy_protocol: proxy_protocol.to_proto(),
        tls: tls.spec(),
        ..PoolSpec::default()
    };
    let request = UpdatePoolRequest {
        project: session.project(),
        pool: pool.clone(),
        spec: Some(spec),
        expected_version: write_options.if_version,
    };
    session.announce("Pools/UpdatePool", &request).await;
    let response = session.client.pools().update_pool(session.request(request)).await;
    let pool = check_response(response, || format!("pool {pool} was not changed"))?;
    session.wait_until_applied(pool.version, &write_options.wait).await?;
    let balancer = pool.load_balancer_id.clone();
    session.output.row(&PoolRow::from(pool))?;
    session.ensure_nodes_support(&balancer, &write_options.wait).await
}

async fn delete(pool: &str, yes: bool, write_options: &WriteOptions, session: &Session) -> Result<()> {
    confirm(&format!("This deletes pool {pool} with its members."), yes, NonInteractive::Done)?;
    let project = session.project();
    let expected_version = write_options.if_version;
    let request = DeletePoolRequest { project, pool: pool.to_owned(), expected_version };
    let response = session.client.pools().delete_pool(session.request(request)).await;
    let response = check_response(response, || format!("pool {pool} was not deleted"))?;
    session.wait_until_applied(response.version, &write_options.wait).await?;
    Ok(report(&format!("deleted {pool}"))?)
}
