//! `photon lb pool`: members that share requests, and how they are checked.

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use fiberlb_proto::v1::{
    CreatePoolRequest, DeletePoolRequest, HealthMonitorSpec, LbAlgorithm, ListPoolsRequest, Pool, PoolSpec,
    SessionPersistence, UpdatePoolRequest,
};
use photon_runtime::operator::{Alone, confirm};
use tonic::Code;

use super::{
    Session, all, answer,
    change::{Change, Naming, State, Terms, Wait},
    check::CheckArgs,
    clients::persistence,
    parse,
    rows::PoolRow,
    streams::{Introduction, Speech},
    target::{self, Target},
    tls::Members,
};
use crate::outcome::report;

/// Subcommands for pools.
#[derive(Debug, Subcommand)]
pub(super) enum PoolVerb {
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
        terms: Terms,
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
    protocol: Option<Speech>,
    /// Backend server, as IP:PORT or HOST:PORT, or guests: instance:NAME:PORT, port:NAME:PORT, group:NAME:PORT, ADDRESS:PORT@SUBNET.
    /// Repeatable or comma-separated.
    #[arg(long = "member", value_name = "ADDRESS:PORT", value_parser = Target::parse, value_delimiter = ',')]
    members: Vec<Target>,
    /// Balancing algorithm. Default: round-robin; source-ip-port for UDP.
    #[arg(long, value_enum, ignore_case = true)]
    algorithm: Option<Algorithm>,
    /// Session persistence: by FiberLB cookie (cookie), combined with an application cookie (app-cookie:JSESSIONID), or by client address
    /// (source-ip). Default: none.
    #[arg(long, value_name = "HOW", value_parser = persistence)]
    persistence: Option<SessionPersistence>,
    #[command(flatten)]
    introduction: Introduction,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten, next_help_heading = "Health checks")]
    check: CheckArgs,
    #[command(flatten, next_help_heading = "TLS with members")]
    tls: Members,
}

/// Changes to a pool.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Pool name or ID.
    pool: String,
    /// Balancing algorithm.
    #[arg(long, value_enum, ignore_case = true)]
    algorithm: Option<Algorithm>,
    /// Session persistence: by FiberLB cookie (cookie), combined with an application cookie (app-cookie:JSESSIONID), by client address
    /// (source-ip), or disabled (none).
    #[arg(long, value_name = "HOW", value_parser = persistence)]
    persistence: Option<SessionPersistence>,
    #[command(flatten)]
    introduction: Introduction,
    #[command(flatten)]
    change: Change,
    #[command(flatten, next_help_heading = "Health checks")]
    check: CheckArgs,
    #[command(flatten, next_help_heading = "TLS with members")]
    tls: Members,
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
    /// What the API has for it; without one, it stays as it is.
    pub(super) fn number(wanted: Option<Self>) -> i32 {
        let algorithm = match wanted {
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

/// Carries out a verb on pools.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: PoolVerb, session: &Session) -> Result<()> {
    match verb {
        PoolVerb::Create(wanted) => create(wanted, session).await,
        PoolVerb::List { balancer } => {
            let pools = all_of(session, &balancer).await?.into_iter();
            Ok(session.output.rows(&pools.map(PoolRow::from).collect::<Vec<_>>())?)
        }
        PoolVerb::Update(wanted) => update(wanted, session).await,
        PoolVerb::Delete { pool, yes, terms } => delete(&pool, yes, &terms, session).await,
    }
}

async fn create(wanted: Create, session: &Session) -> Result<()> {
    let Create { balancer, name, protocol, members, algorithm, persistence, check, introduction, tls, wait } =
        wanted;
    parse::once(&members)?;
    let spec = PoolSpec {
        name: Some(name.clone()),
        protocol: Speech::number(protocol),
        lb_algorithm: Algorithm::number(algorithm),
        fail_open: check.fail_open,
        close_on_down: check.close_on_down,
        health_monitor: Some(check.spec()),
        session_persistence: persistence,
        proxy_protocol: introduction.number(),
        tls: tls.spec(),
        ..target::pool(&members)
    };
    let request = CreatePoolRequest { project: session.project(), load_balancer: balancer, spec: Some(spec) };
    let created = session.client.pools().create_pool(session.request(request)).await;
    let created = answer(created, || format!("pool {name} was not created"))?;
    session.until_served(created.version, &wait).await?;
    Ok(session.output.row(&PoolRow::from(created))?)
}

/// The pools of a load balancer; all, if none is named.
///
/// # Errors
/// The call's status.
pub(super) async fn all_of(session: &Session, balancer: &str) -> Result<Vec<Pool>> {
    all(async |page_token| {
        let (project, load_balancer) = (session.project(), balancer.to_owned());
        let request = ListPoolsRequest { project, load_balancer, page_size: 0, page_token };
        let listed = session.client.pools().list_pools(session.request(request)).await;
        let page = answer(listed, || "the pools cannot be listed".to_owned())?;
        Ok((page.pools, page.next_page_token))
    })
    .await
}

async fn update(wanted: Update, session: &Session) -> Result<()> {
    let Update { pool, algorithm, persistence, check, introduction, tls, change } = wanted;
    let Change { naming: Naming { name, description }, state, terms } = change;
    let spec = PoolSpec {
        name,
        description,
        admin_state_up: state.map(State::admin_state_up),
        lb_algorithm: Algorithm::number(algorithm),
        fail_open: check.fail_open,
        close_on_down: check.close_on_down,
        // One that says nothing would begin to check members that nobody wants to be checked.
        health_monitor: Some(check.spec()).filter(|check| *check != HealthMonitorSpec::default()),
        session_persistence: persistence,
        proxy_protocol: introduction.number(),
        tls: tls.spec(),
        ..PoolSpec::default()
    };
    let request = UpdatePoolRequest {
        project: session.project(),
        pool: pool.clone(),
        spec: Some(spec),
        expected_version: terms.if_version,
    };
    let updated = session.client.pools().update_pool(session.request(request)).await;
    let updated = answer(updated, || format!("pool {pool} was not changed"))?;
    session.until_served(updated.version, &terms.wait).await?;
    let balancer = updated.load_balancer_id.clone();
    session.output.row(&PoolRow::from(updated))?;
    session.ensure_read(&balancer, &terms.wait).await
}

async fn delete(pool: &str, yes: bool, terms: &Terms, session: &Session) -> Result<()> {
    confirm(&format!("This deletes pool {pool} with its members."), yes, Alone::Done)?;
    let (project, expected_version) = (session.project(), terms.if_version);
    let request = DeletePoolRequest { project, pool: pool.to_owned(), expected_version };
    let deleted = session.client.pools().delete_pool(session.request(request)).await;
    let is_used = deleted.as_ref().is_err_and(|status| {
        status.code() == Code::FailedPrecondition && status.message().contains("by listener ")
    });
    let deleted = answer(deleted, || match is_used {
        true => {
            let next = session.command(&["listener", "update", "LISTENER", "--pool", "POOL"]);
            format!("pool {pool} was not deleted; give the listener another one: {next}")
        }
        false => format!("pool {pool} was not deleted"),
    })?;
    session.until_served(deleted.version, &terms.wait).await?;
    Ok(report(&format!("deleted {pool}"))?)
}
