//! `photon lb listener`: the ports where clients connect.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::{Args, Subcommand};
use fiberlb_proto::v1::{
    CreateListenerRequest, DeleteListenerRequest, ListListenersRequest, Listener, ListenerSpec,
    UpdateListenerRequest,
};
use photon_runtime::operator::{Alone, confirm};

use super::{
    Session, all, answer, called,
    change::{Change, Naming, State, Terms, Wait},
    clients::{Treatment, WebOptions},
    https::{Protocol, Shown},
    parse::{self, Port},
    pool,
    rewrite::RewriteArgs,
    rows::ListenerRow,
    streams::{KernelPath, Proxies},
    tls::Clients,
};
use crate::outcome::report;

/// Subcommands for listeners.
#[derive(Debug, Subcommand)]
pub(super) enum ListenerVerb {
    /// Add a listener to a load balancer.
    Create(Create),
    /// List listeners.
    List {
        /// Filter by load balancer name or ID.
        #[arg(default_value = "", hide_default_value = true)]
        balancer: String,
    },
    /// Update a listener. Open connections are kept.
    Update(Update),
    /// Delete a listener. Asks for confirmation on a terminal.
    Delete {
        /// Listener name or ID.
        listener: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        terms: Terms,
    },
}

/// Specification of a listener.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Load balancer name or ID.
    balancer: String,
    /// Port to listen on, e.g. 8080.
    #[arg(value_name = "PORT[/http|/https|/tcp|/udp]", value_parser = parse::port)]
    port: Port,
    /// Listener protocol. Default: https with a certificate, otherwise http.
    #[arg(long, value_enum, ignore_case = true)]
    protocol: Option<Protocol>,
    /// Listener name. Default: the load balancer name and port, e.g. web-8080.
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    settings: Settings,
}

/// Changes to a listener.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Listener name or ID.
    listener: String,
    #[command(flatten)]
    change: Change,
    #[command(flatten)]
    settings: Settings,
}

/// Settings of a listener. The names are Octavia's.
#[derive(Debug, Args)]
struct Settings {
    /// Default pool name or ID. Without a pool, HTTP clients get 503. An empty string clears it.
    #[arg(long, value_name = "POOL")]
    pool: Option<String>,
    /// Maximum concurrent connections per node; 0: unlimited. Default: 0.
    #[arg(long, value_name = "COUNT")]
    connection_limit: Option<u32>,
    /// Client inactivity timeout in milliseconds. Default: 50000.
    #[arg(long, value_name = "MS")]
    timeout_client_data_ms: Option<u64>,
    /// Member connection timeout in milliseconds. Default: 5000.
    #[arg(long, value_name = "MS")]
    timeout_member_connect_ms: Option<u64>,
    /// Member inactivity timeout in milliseconds. Default: 50000.
    #[arg(long, value_name = "MS")]
    timeout_member_data_ms: Option<u64>,
    /// Balance TCP or UDP in the kernel: members reply through the load balancer (nat), or hold its address and reply directly to clients
    /// (direct). Operators only. Default: none.
    #[arg(long, value_enum, ignore_case = true, value_name = "HOW")]
    kernel_path: Option<KernelPath>,
    /// Log each HTTP request or TCP connection; see `photon lb logs`. Default: false.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    access_log: Option<bool>,
    /// Abort an HTTP/1 request when its client closes or half-closes the connection, e.g. for long polling. Default: false.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    abort_on_close: Option<bool>,
    #[command(flatten, next_help_heading = "Rewrites")]
    rewrite: RewriteArgs,
    #[command(flatten, next_help_heading = "Clients")]
    treatment: Treatment,
    #[command(flatten)]
    web: WebOptions,
    #[command(flatten)]
    proxies: Proxies,
    #[command(flatten, next_help_heading = "HTTPS")]
    shown: Shown,
    #[command(flatten)]
    clients: Clients,
}

impl Settings {
    fn spec(self) -> Result<ListenerSpec> {
        let mut spec = ListenerSpec {
            default_pool: self.pool,
            access_log: self.access_log,
            abort_on_close: self.abort_on_close,
            clear_rewrite: self.rewrite.clear_rewrite,
            rewrite: self.rewrite.spec(),
            connection_limit: self.connection_limit,
            timeout_client_data_ms: self.timeout_client_data_ms,
            timeout_member_connect_ms: self.timeout_member_connect_ms,
            timeout_member_data_ms: self.timeout_member_data_ms,
            proxy_protocol_from: self.proxies.cidrs(),
            tls: self.clients.spec(),
            kernel_path: KernelPath::number(self.kernel_path),
            ..ListenerSpec::default()
        };
        self.treatment.apply(&mut spec);
        self.web.apply(&mut spec);
        self.shown.apply(&mut spec)?;
        Ok(spec)
    }
}

/// Carries out a verb on listeners.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: ListenerVerb, session: &Session) -> Result<()> {
    match verb {
        ListenerVerb::Create(wanted) => create(wanted, session).await,
        ListenerVerb::List { balancer } => {
            let listeners = all_of(session, &balancer).await?;
            Ok(session.output.rows(&rows(listeners, &balancer, session).await?)?)
        }
        ListenerVerb::Update(wanted) => update(wanted, session).await,
        ListenerVerb::Delete { listener, yes, terms } => {
            confirm(&format!("This deletes listener {listener}."), yes, Alone::Done)?;
            let (project, expected_version) = (session.project(), terms.if_version);
            let request = DeleteListenerRequest { project, listener: listener.clone(), expected_version };
            let deleted = session.client.listeners().delete_listener(session.request(request)).await;
            let deleted = answer(deleted, || format!("listener {listener} was not deleted"))?;
            session.until_served(deleted.version, &terms.wait).await?;
            Ok(report(&format!("deleted {listener}"))?)
        }
    }
}

/// The listeners of a load balancer; of all, if none is named.
///
/// # Errors
/// The call's status.
pub(super) async fn all_of(session: &Session, balancer: &str) -> Result<Vec<Listener>> {
    all(async |page_token| {
        let (project, load_balancer) = (session.project(), balancer.to_owned());
        let request = ListListenersRequest { project, load_balancer, page_size: 0, page_token };
        let listed = session.client.listeners().list_listeners(session.request(request)).await;
        let page = answer(listed, || "the listeners cannot be listed".to_owned())?;
        Ok((page.listeners, page.next_page_token))
    })
    .await
}

/// Rows with the names of the pools, which are those of this load balancer; of all, if none is named.
async fn rows(listeners: Vec<Listener>, balancer: &str, session: &Session) -> Result<Vec<ListenerRow>> {
    let pools = pool::all_of(session, balancer).await?.into_iter();
    let names: BTreeMap<String, String> = pools.map(|pool| (pool.id, pool.name)).collect();
    let row = |listener: Listener| {
        let mut row = ListenerRow::from(listener);
        if let Some(name) = names.get(&row.default_pool_id) {
            row.pool = called(name, &row.default_pool_id);
        }
        row
    };
    Ok(listeners.into_iter().map(row).collect())
}

/// Shows a listener after a change.
async fn show(listener: Listener, session: &Session) -> Result<()> {
    let balancer = listener.load_balancer_id.clone();
    let rows = rows(vec![listener], &balancer, session).await?;
    rows.iter().try_for_each(|row| Ok(session.output.row(row)?))
}

async fn create(wanted: Create, session: &Session) -> Result<()> {
    let Create { balancer, port, protocol, name, settings, wait } = wanted;
    settings.web.ensure_supported(session).await?;
    let usual = settings.shown.is_any().then_some(Protocol::Https);
    let port = Port { protocol: protocol.or(port.protocol).or(usual), ..port };
    let spec = ListenerSpec {
        name: Some(name.unwrap_or_else(|| port.listener(&balancer))),
        protocol: Protocol::number(port.protocol),
        protocol_port: Some(port.number.into()),
        ..settings.spec()?
    };
    let (project, load_balancer) = (session.project(), balancer.clone());
    let request = CreateListenerRequest { project, load_balancer, spec: Some(spec), no_wait: wait.no_wait };
    let created = session.client.listeners().create_listener(session.request(request)).await;
    let created = answer(created, || format!("could not add port {port} to load balancer {balancer}"))?;
    session.until_served(created.version, &wait).await?;
    let (balancer, id) = (created.load_balancer_id.clone(), created.id.clone());
    show(created, session).await?;
    if wait.no_wait { Ok(()) } else { session.ensure_reached(&balancer, &id).await }
}

async fn update(Update { listener, settings, change }: Update, session: &Session) -> Result<()> {
    let Change { naming: Naming { name, description }, state, terms } = change;
    settings.web.ensure_supported(session).await?;
    let admin_state_up = state.map(State::admin_state_up);
    let spec = ListenerSpec { name, description, admin_state_up, ..settings.spec()? };
    let request = UpdateListenerRequest {
        project: session.project(),
        listener: listener.clone(),
        spec: Some(spec),
        expected_version: terms.if_version,
    };
    let updated = session.client.listeners().update_listener(session.request(request)).await;
    let updated = answer(updated, || format!("listener {listener} was not changed"))?;
    session.until_served(updated.version, &terms.wait).await?;
    let (balancer, id) = (updated.load_balancer_id.clone(), updated.id.clone());
    show(updated, session).await?;
    if state == Some(State::On) && !terms.wait.no_wait {
        session.ensure_reached(&balancer, &id).await?;
    }
    session.ensure_read(&balancer, &terms.wait).await
}
