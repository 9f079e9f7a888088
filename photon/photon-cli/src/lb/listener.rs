//! `photon lb listener`: the ports where clients connect.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::{Args, Subcommand};
use fiberlb_proto::v1::{
    CreateListenerRequest, DeleteListenerRequest, GetListenerRequest, ListListenersRequest, Listener,
    ListenerSpec, UpdateListenerRequest,
};
use photon_runtime::operator::NonInteractive;

use super::{
    Session,
    change::{Change, NameArgs, State, Wait, WriteOptions},
    check_response,
    client_options::{ClientOptions, WebOptions},
    collect_pages,
    https::{ListenerCertificates, Protocol},
    lists::report_dropped,
    name_or_id,
    parse::{self, Port},
    pool,
    rewrite::RewriteArgs,
    rows::ListenerRow,
    tls::ListenerTlsArgs,
    transport::{KernelPath, Proxies},
};
use crate::{convention::duration, outcome::report, question::confirm, storage::parse_size};

/// Subcommands for listeners.
#[derive(Debug, Subcommand)]
pub(super) enum ListenerCommand {
    /// Add a listener to a load balancer. A site's settings replace the defaults.
    Create(Create),
    /// List listeners.
    List {
        /// Filter by load balancer name or ID.
        #[arg(default_value = "", hide_default_value = true)]
        balancer: String,
    },
    /// Update a listener. Open connections are kept, unless their clients must be verified again.
    Update(Update),
    /// Delete a listener. Asks for confirmation on a terminal.
    Delete {
        /// Listener name or ID.
        listener: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        write_options: WriteOptions,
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
    /// Client inactivity timeout. Default: 50s.
    #[arg(long = "timeout-client-data", alias = "timeout-client-data-ms", value_name = "DURATION")]
    #[arg(value_parser = duration::milliseconds)]
    timeout_client_data_ms: Option<u64>,
    /// How long an HTTP client may pause once its response has begun; 0: as --timeout-client-data. Default: 0.
    #[arg(long = "timeout-client-pause", value_name = "DURATION", value_parser = duration::milliseconds)]
    timeout_client_pause_ms: Option<u64>,
    /// Member connection timeout. Default: 5s.
    #[arg(long = "timeout-member-connect", alias = "timeout-member-connect-ms", value_name = "DURATION")]
    #[arg(value_parser = duration::milliseconds)]
    timeout_member_connect_ms: Option<u64>,
    /// Member inactivity timeout. Default: 50s.
    #[arg(long = "timeout-member-data", alias = "timeout-member-data-ms", value_name = "DURATION")]
    #[arg(value_parser = duration::milliseconds)]
    timeout_member_data_ms: Option<u64>,
    /// Inactivity timeout of WebSockets and event streams. Default: 1h.
    #[arg(long = "timeout-tunnel", alias = "timeout-tunnel-ms", value_name = "DURATION")]
    #[arg(value_parser = duration::milliseconds)]
    timeout_tunnel_ms: Option<u64>,
    /// Maximum size of a request body, e.g. 10MiB; 0: unlimited. Larger requests get 413. Default: 0.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    request_body_limit: Option<u64>,
    /// Compress text with zstd or gzip. Default: false.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    compression: Option<bool>,
    /// Balance TCP or UDP in the kernel: members reply through the load balancer (nat), or hold its address
    /// and reply directly to clients (direct). Operators only. Default: none.
    #[arg(long, value_enum, ignore_case = true, value_name = "MODE")]
    kernel_path: Option<KernelPath>,
    /// Log each HTTP request or TCP connection; see `photon lb logs`. Default: false.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    access_log: Option<bool>,
    /// Abort an HTTP/1 request when its client closes or half-closes the connection, e.g. for long polling.
    /// Default: false.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    abort_on_close: Option<bool>,
    #[command(flatten, next_help_heading = "Rewrites")]
    rewrite: RewriteArgs,
    #[command(flatten, next_help_heading = "Clients")]
    client_options: ClientOptions,
    #[command(flatten)]
    web: WebOptions,
    #[command(flatten)]
    proxies: Proxies,
    #[command(flatten, next_help_heading = "HTTPS")]
    certificates: ListenerCertificates,
    #[command(flatten)]
    client_tls: ListenerTlsArgs,
}

impl Settings {
    /// Fails if the server would silently ignore an option.
    async fn ensure_supported(&self, session: &Session) -> Result<()> {
        if self.timeout_tunnel_ms.is_some() || self.request_body_limit.is_some() {
            session.ensure_server_knows("a body limit or a tunnel timeout").await?;
        }
        if self.compression.is_some() || self.timeout_client_pause_ms.is_some() {
            session.ensure_knows_site_settings("compression or a pause timeout").await?;
        }
        self.web.ensure_supported(session).await
    }

    fn spec(self) -> Result<ListenerSpec> {
        let mut spec = ListenerSpec {
            default_pool: self.pool,
            access_log: self.access_log,
            abort_on_close: self.abort_on_close,
            clear_rewrite: self.rewrite.clear_rewrite,
            rewrite: self.rewrite.spec(),
            connection_limit: self.connection_limit,
            timeout_client_data_ms: self.timeout_client_data_ms,
            timeout_client_pause_ms: self.timeout_client_pause_ms,
            compression: self.compression,
            timeout_member_connect_ms: self.timeout_member_connect_ms,
            timeout_member_data_ms: self.timeout_member_data_ms,
            timeout_tunnel_ms: self.timeout_tunnel_ms,
            request_body_limit: self.request_body_limit,
            proxy_protocol_from: self.proxies.cidrs(),
            tls: self.client_tls.spec(),
            kernel_path: KernelPath::to_proto(self.kernel_path),
            ..ListenerSpec::default()
        };
        self.client_options.apply(&mut spec);
        self.web.apply(&mut spec);
        self.certificates.apply(&mut spec)?;
        Ok(spec)
    }
}

/// Runs a `photon lb listener` subcommand.
pub(super) async fn run(command: ListenerCommand, session: &Session) -> Result<()> {
    match command {
        ListenerCommand::Create(args) => create(args, session).await,
        ListenerCommand::List { balancer } => {
            let listeners = list_all(session, &balancer).await?;
            session.print_list(&rows(listeners, &balancer, session).await?).await
        }
        ListenerCommand::Update(args) => update(args, session).await,
        ListenerCommand::Delete { listener, yes, write_options } => {
            let project = session.project();
            let expected_version = write_options.if_version;
            let request = DeleteListenerRequest { project, listener: listener.clone(), expected_version };
            session.announce("Listeners/DeleteListener", &request).await;
            confirm(&format!("This deletes listener {listener}."), yes, NonInteractive::Done)?;
            let response = session.client.listeners().delete_listener(session.request(request)).await;
            let response = check_response(response, || format!("listener {listener} was not deleted"))?;
            session.wait_until_applied(response.version, &write_options.wait).await?;
            Ok(report(&format!("deleted {listener}"))?)
        }
    }
}

/// Lists a load balancer's listeners, or all listeners if `balancer` is empty.
pub(super) async fn list_all(session: &Session, balancer: &str) -> Result<Vec<Listener>> {
    collect_pages(async |page_token| {
        let project = session.project();
        let load_balancer = balancer.to_owned();
        let request = ListListenersRequest { project, load_balancer, page_size: 0, page_token };
        let response = session.client.listeners().list_listeners(session.request(request)).await;
        let page = check_response(response, || "the listeners cannot be listed".to_owned())?;
        Ok((page.listeners, page.next_page_token))
    })
    .await
}

/// Converts listeners to rows, resolving pool names within `balancer` (or all load balancers if it is empty).
async fn rows(listeners: Vec<Listener>, balancer: &str, session: &Session) -> Result<Vec<ListenerRow>> {
    let pools = pool::list_all(session, balancer).await?.into_iter();
    let names: BTreeMap<String, String> = pools.map(|pool| (pool.id, pool.name)).collect();
    let row = |listener: Listener| {
        let mut row = ListenerRow::from(listener);
        if let Some(name) = names.get(&row.default_pool_id) {
            row.pool = name_or_id(name, &row.default_pool_id);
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

async fn create(args: Create, session: &Session) -> Result<()> {
    let Create { balancer, port, protocol, name, settings, wait } = args;
    settings.ensure_supported(session).await?;
    let default_protocol = settings.certificates.has_default().then_some(Protocol::Https);
    let port = Port { protocol: protocol.or(port.protocol).or(default_protocol), ..port };
    let spec = ListenerSpec {
        name: Some(name.unwrap_or_else(|| port.listener_name(&balancer))),
        protocol: Protocol::to_proto(port.protocol),
        protocol_port: Some(port.number.into()),
        ..settings.spec()?
    };
    let project = session.project();
    let load_balancer = balancer.clone();
    let request = CreateListenerRequest { project, load_balancer, spec: Some(spec), no_wait: wait.no_wait };
    let response = session.client.listeners().create_listener(session.request(request)).await;
    let listener =
        check_response(response, || format!("could not add port {port} to load balancer {balancer}"))?;
    session.wait_until_applied(listener.version, &wait).await?;
    let balancer = listener.load_balancer_id.clone();
    let id = listener.id.clone();
    super::access::report_missing_rules(&listener, session).await;
    show(listener, session).await?;
    if wait.no_wait { Ok(()) } else { session.ensure_listener_served(&balancer, &id).await }
}

async fn update(Update { listener, mut settings, change }: Update, session: &Session) -> Result<()> {
    let Change { naming: NameArgs { name, description }, state, write_options } = change;
    settings.ensure_supported(session).await?;
    let error_context = || format!("listener {listener} was not changed");
    let request = GetListenerRequest { project: session.project(), listener: listener.clone() };
    let response = session.client.listeners().get_listener(session.request(request)).await;
    let before = check_response(response, error_context)?;
    // The complete list is sent, so a concurrent change to it must not be overwritten.
    let expected_version = match write_options.if_version {
        0 if settings.certificates.edits_sni() => before.version,
        version => version,
    };
    settings.certificates.merge(&before, session).await?;
    let admin_state_up = state.map(State::admin_state_up);
    let spec = ListenerSpec { name, description, admin_state_up, ..settings.spec()? };
    let request = UpdateListenerRequest {
        project: session.project(),
        listener: listener.clone(),
        spec: Some(spec),
        expected_version,
    };
    session.announce("Listeners/UpdateListener", &request).await;
    let response = session.client.listeners().update_listener(session.request(request)).await;
    let listener = check_response(response, error_context)?;
    report_dropped("--host", &before.host_names, &listener.host_names);
    report_dropped("--allow", &before.allowed_cidrs, &listener.allowed_cidrs);
    report_dropped("--trusted-proxy", &before.trusted_proxies, &listener.trusted_proxies);
    report_dropped("--proxy-protocol-from", &before.proxy_protocol_from, &listener.proxy_protocol_from);
    session.wait_until_applied(listener.version, &write_options.wait).await?;
    let balancer = listener.load_balancer_id.clone();
    let id = listener.id.clone();
    show(listener, session).await?;
    if state == Some(State::On) && !write_options.wait.no_wait {
        session.ensure_listener_served(&balancer, &id).await?;
    }
    session.ensure_nodes_support(&balancer, &write_options.wait).await
}
