//! `photon net router`: manages routers, which connect subnets to each other and to external networks.

use anyhow::Result;
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use photon_runtime::{operator::NonInteractive, output::Row};
use prismnet_proto::v1::{
    ConnectSubnetRequest, CreateRouterRequest, DeleteRouterRequest, DisconnectSubnetRequest,
    GetRouterRequest, ListRoutersRequest, Route, Router, RouterInterface, RouterSpec, UpdateRouterRequest,
};
use serde::Serialize;
use tonic::Code;

use super::{
    Session,
    change::{Change, NameArgs, State, Wait, WriteOptions, state},
    check_response, collect_pages, name_or_id,
    names::Names,
    network,
    parse::{self, RouteRow},
    subnet,
};
use crate::{outcome::report, question::confirm, selection::list::ProjectRow};

/// Subcommands for routers.
#[derive(Debug, Subcommand)]
pub(super) enum RouterCommand {
    /// Create a router with its connections.
    Create(Create),
    /// List routers.
    List,
    /// Show a router.
    Show {
        /// Router name or ID.
        router: String,
    },
    /// Connect a subnet to a router.
    Connect {
        /// Router name or ID.
        router: String,
        /// Subnet name or ID. A network's first subnet has the network's name.
        subnet: String,
        /// Existing port to use as the router interface, with its address. Default: a new port with the
        /// subnet's gateway address.
        #[arg(long, value_name = "PORT", default_value = "", hide_default_value = true)]
        port: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Disconnect a subnet from a router.
    Disconnect {
        /// Router name or ID.
        router: String,
        /// Subnet name or ID.
        subnet: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Update a router's external network, routes or name, or enable or disable it.
    Update(Update),
    /// Delete a router that has no connected subnets. Asks for confirmation on a terminal.
    Delete {
        /// Router name or ID.
        router: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        write_options: WriteOptions,
    },
}

/// Specification of a router.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Router name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Subnet to connect (name or ID). Repeatable. A network's first subnet has the network's name.
    #[arg(long = "subnet", value_name = "SUBNET", value_delimiter = ',')]
    subnets: Vec<String>,
    /// Disable SNAT to the router's address: only ports with a floating IP get external access.
    #[arg(long, requires = "external")]
    no_snat: bool,
    /// Description.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    wait: Wait,
}

/// Changes to a router.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Router name or ID.
    router: String,
    /// Whether ports without a floating IP get external access by SNAT to the router's address.
    #[arg(long, value_name = "true|false")]
    snat: Option<bool>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    change: Change,
}

/// Settings of a router.
#[derive(Debug, Args)]
struct Settings {
    /// External network name or ID. An empty string means none.
    #[arg(long, value_name = "NETWORK")]
    external: Option<String>,
    /// The router's external IP. Default: any free address.
    #[arg(long, value_name = "ADDRESS", value_parser = parse::address)]
    external_address: Option<String>,
    /// Static route, e.g. 10.9.0.0/16=10.0.0.9. Replaces the existing routes. Repeatable; an empty string
    /// clears the list.
    #[arg(long = "route", value_name = "CIDR=ADDRESS", value_parser = parse::route, value_delimiter = ',')]
    routes: Vec<Route>,
}

impl Settings {
    fn spec(self) -> RouterSpec {
        RouterSpec {
            external_network: self.external,
            external_address: self.external_address,
            routes: parse::routes(self.routes),
            ..RouterSpec::default()
        }
    }
}

#[derive(Debug, Serialize)]
struct InterfaceRow {
    subnet_id: String,
    port_id: String,
    address: String,
}

/// Output row for a router, with the API's field names.
#[derive(Debug, Serialize)]
struct RouterRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    admin_state_up: bool,
    external_network_id: String,
    /// The external network's name, for table output.
    #[serde(skip)]
    external_network: String,
    external_address: String,
    snat: bool,
    routes: Vec<RouteRow>,
    interfaces: Vec<InterfaceRow>,
    /// The connected subnets' names, for table output.
    #[serde(skip)]
    subnets: String,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

impl RouterRow {
    fn new(router: Router, networks: &Names, subnets: &Names) -> Self {
        let interface = |RouterInterface { subnet_id, port_id, address }: RouterInterface| InterfaceRow {
            subnet_id,
            port_id,
            address,
        };
        let external_network = match router.external_network_id.as_str() {
            "" => "none".to_owned(),
            id => networks.name_or_id(id),
        };
        Self {
            external_network,
            subnets: subnets.join_names(router.interfaces.iter().map(|interface| &interface.subnet_id)),
            id: router.id,
            project_id: router.project_id,
            name: router.name,
            description: router.description,
            admin_state_up: router.admin_state_up,
            external_network_id: router.external_network_id,
            external_address: router.external_address,
            snat: router.snat,
            routes: router.routes.into_iter().map(RouteRow::from).collect(),
            interfaces: router.interfaces.into_iter().map(interface).collect(),
            version: router.version,
            created_unix_ms: router.created_unix_ms,
            updated_unix_ms: router.updated_unix_ms,
            updated_by: router.updated_by,
        }
    }
}

impl ProjectRow for RouterRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for RouterRow {
    const COLUMNS: &'static [&'static str] =
        &["ROUTER", "SUBNETS", "EXTERNAL NETWORK", "EXTERNAL ADDRESS", "ROUTES", "STATE", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        vec![
            name_or_id(&self.name, &self.id),
            self.subnets.clone(),
            self.external_network.clone(),
            self.external_address.clone(),
            parse::format_routes(&self.routes),
            state(self.admin_state_up),
            self.description.clone(),
        ]
    }
}

/// Runs a `photon net router` subcommand.
pub(super) async fn run(command: RouterCommand, session: &Session) -> Result<()> {
    let mut routers = session.client.routers();
    match command {
        RouterCommand::Create(args) => create(args, session).await,
        RouterCommand::List => {
            let rows = rows(list_all(session).await?, session).await?;
            session.print_list(&rows).await
        }
        RouterCommand::Show { router } => {
            let request = GetRouterRequest { project: session.project(), router: router.clone() };
            let response = routers.get_router(session.request(request)).await;
            print(check_response(response, || format!("router {router} cannot be shown"))?, session).await
        }
        RouterCommand::Connect { router, subnet, port, wait } => {
            let project = session.project();
            let router_id = router.clone();
            let subnet_id = subnet.clone();
            let request = ConnectSubnetRequest { project, router: router_id, subnet: subnet_id, port };
            session.announce("Routers/ConnectSubnet", &request).await;
            let response = routers.connect_subnet(session.request(request)).await;
            let is_gateway_in_use =
                response.as_ref().is_err_and(|status| status.code() == Code::AlreadyExists);
            let error_context = || match is_gateway_in_use {
                true => {
                    let hint = session.command(&["router", "connect", &router, &subnet, "--port", "PORT"]);
                    format!(
                        "subnet {subnet} was not connected; let the router take over the gateway's port: {hint}"
                    )
                }
                false => format!("subnet {subnet} was not connected to router {router}"),
            };
            wait_and_print(check_response(response, error_context)?, &wait, session).await
        }
        RouterCommand::Disconnect { router, subnet, wait } => {
            let project = session.project();
            let router_id = router.clone();
            let subnet_id = subnet.clone();
            let request = DisconnectSubnetRequest { project, router: router_id, subnet: subnet_id };
            session.announce("Routers/DisconnectSubnet", &request).await;
            let response = routers.disconnect_subnet(session.request(request)).await;
            let error_context = || format!("subnet {subnet} was not disconnected from router {router}");
            wait_and_print(check_response(response, error_context)?, &wait, session).await
        }
        RouterCommand::Update(args) => update(args, session).await,
        RouterCommand::Delete { router, yes, write_options } => {
            delete(&router, yes, &write_options, session).await
        }
    }
}

/// Lists the project's routers.
pub(super) async fn list_all(session: &Session) -> Result<Vec<Router>> {
    collect_pages(async |page_token| {
        let request = ListRoutersRequest { project: session.project(), page_size: 0, page_token };
        let response = session.client.routers().list_routers(session.request(request)).await;
        let page = check_response(response, || "the routers cannot be listed".to_owned())?;
        Ok((page.routers, page.next_page_token))
    })
    .await
}

/// Builds router rows, resolving network and subnet names.
async fn rows(routers: Vec<Router>, session: &Session) -> Result<Vec<RouterRow>> {
    let networks = network::names(session).await?;
    let subnets = subnet::names(session).await?;
    Ok(routers.into_iter().map(|router| RouterRow::new(router, &networks, &subnets)).collect())
}

async fn print(router: Router, session: &Session) -> Result<()> {
    let router_rows = rows(vec![router], session).await?;
    router_rows.iter().try_for_each(|row| Ok(session.output.row(row)?))
}

/// Waits until all nodes have applied a change, then prints the router.
async fn wait_and_print(router: Router, wait: &Wait, session: &Session) -> Result<()> {
    session.wait_until_applied(router.version, wait).await?;
    print(router, session).await
}

async fn create(args: Create, session: &Session) -> Result<()> {
    let Create { name, subnets, no_snat, description, settings, wait } = args;
    let snat = no_snat.then_some(false);
    let spec = RouterSpec { name: Some(name.clone()), description, snat, ..settings.spec() };
    let request = CreateRouterRequest { project: session.project(), spec: Some(spec), subnets };
    session.announce("Routers/CreateRouter", &request).await;
    let response = session.client.routers().create_router(session.request(request)).await;
    let router = check_response(response, || format!("router {name} was not created"))?;
    wait_and_print(router, &wait, session).await
}

async fn update(Update { router, snat, settings, change }: Update, session: &Session) -> Result<()> {
    let Change { naming: NameArgs { name, description }, state, write_options } = change;
    let admin_state_up = state.map(State::admin_state_up);
    let request = UpdateRouterRequest {
        project: session.project(),
        router: router.clone(),
        spec: Some(RouterSpec { name, description, admin_state_up, snat, ..settings.spec() }),
        expected_version: write_options.if_version,
    };
    session.announce("Routers/UpdateRouter", &request).await;
    let response = session.client.routers().update_router(session.request(request)).await;
    let updated_router = check_response(response, || format!("router {router} was not changed"))?;
    wait_and_print(updated_router, &write_options.wait, session).await
}

async fn delete(router: &str, yes: bool, write_options: &WriteOptions, session: &Session) -> Result<()> {
    confirm(&format!("This deletes router {router}."), yes, NonInteractive::Done)?;
    let project = session.project();
    let expected_version = write_options.if_version;
    let request = DeleteRouterRequest { project, router: router.to_owned(), expected_version };
    let response = session.client.routers().delete_router(session.request(request)).await;
    let is_used = response.as_ref().is_err_and(|status| status.code() == Code::FailedPrecondition);
    let response = check_response(response, || match is_used {
        true => {
            let hint = session.command(&["router", "disconnect", router, "SUBNET"]);
            format!("router {router} was not deleted; disconnect its subnets first: {hint}")
        }
        false => format!("router {router} was not deleted"),
    })?;
    session.wait_until_applied(response.version, &write_options.wait).await?;
    Ok(report(&format!("deleted {router}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_subnets_and_routes() {
        let interface =
            |subnet: &str| RouterInterface { subnet_id: subnet.to_owned(), ..RouterInterface::default() };
        let router = Router {
            name: "r1".to_owned(),
            interfaces: vec![interface("a"), interface("b")],
            routes: vec![parse::route("10.9.0.0/16=10.0.0.9").unwrap()],
            admin_state_up: true,
            ..Router::default()
        };
        let subnets = [("a".to_owned(), "shop".to_owned())].into_iter().collect();
        let cells = RouterRow::new(router, &Names::default(), &subnets).cells();
        assert_eq!(cells[..6], ["r1", "shop, b", "none", "", "10.9.0.0/16=10.0.0.9", "on"]);
    }
}
