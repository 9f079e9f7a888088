//! Router actions that add and remove interfaces and routes.

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use photon_projects::openstack::Answer;
use prismnet_proto::v1::{
    ConnectSubnetRequest, DisconnectSubnetRequest, Port, Router, RouterInterface, Subnet,
    routers_server::Routers as _,
};
use serde_json::{Value, json};

use crate::api::neutron::{
    Neutron,
    fault::Fault,
    fields::Fields,
    request::RequestContext,
    resource::{Call, Resource as _},
    views::routes,
};

const ROUTES: &str = "routes";

/// Identifies a router interface by its subnet, its port or both. An omitted ID is empty.
struct InterfaceSelector {
    subnet: String,
    port: String,
}

fn parse_selector(body: &[u8]) -> Result<InterfaceSelector, Fault> {
    let mut fields = Fields::whole("interface", body)?;
    let subnet = fields.text("subnet_id")?.unwrap_or_default();
    let port = fields.text("port_id")?.unwrap_or_default();
    if subnet.is_empty() && port.is_empty() {
        return Err(Fault::invalid("Bad router request: Either subnet_id or port_id must be specified."));
    }
    Ok(InterfaceSelector { subnet, port })
}

fn interface_not_found(router: &Router, InterfaceSelector { subnet, port }: &InterfaceSelector) -> Fault {
    let subject = format!("Interface {subnet}{port} of router {}", router.id);
    Fault::not_found("RouterInterfaceNotFound", &subject)
}

fn find_interface<'a>(
    router: &'a Router,
    selector: &InterfaceSelector,
) -> Result<&'a RouterInterface, Fault> {
    let is_match = |interface: &&RouterInterface| {
        [(&selector.subnet, &interface.subnet_id), (&selector.port, &interface.port_id)]
            .iter()
            .all(|(requested, actual)| requested.is_empty() || requested == actual)
    };
    router.interfaces.iter().find(is_match).ok_or_else(|| interface_not_found(router, selector))
}

async fn interface_response(
    call: &Call<'_>,
    router: &Router,
    interface: &RouterInterface,
) -> Result<Answer, Fault> {
    let subnet = Subnet::find(call, interface.subnet_id.clone()).await?;
    let body = json!({
        "id": router.id,
        "tenant_id": router.project_id,
        "project_id": router.project_id,
        "port_id": interface.port_id,
        "network_id": subnet.network_id,
        "subnet_id": interface.subnet_id,
        "subnet_ids": [interface.subnet_id],
    });
    Ok(Answer(StatusCode::OK, body))
}

/// `/add_router_interface`
pub(in crate::api::neutron) async fn add_interface(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &context)?;
    let router = call.find::<Router>(&id).await?;
    let InterfaceSelector { mut subnet, port } = parse_selector(&body)?;
    if subnet.is_empty() {
        let fixed_ips = call.find::<Port>(&port).await?.fixed_ips;
        let missing = || Fault::invalid("Bad router request: Port has no address in any subnet.");
        subnet = fixed_ips.into_iter().next().ok_or_else(missing)?.subnet_id;
    }
    let request =
        ConnectSubnetRequest { project: String::new(), router: router.id, subnet: subnet.clone(), port };
    let router = call.api.connect_subnet(call.context.request(request)).await?.into_inner();
    let interface = find_interface(&router, &InterfaceSelector { subnet, port: String::new() })?;
    interface_response(&call, &router, interface).await
}

/// `/remove_router_interface`
pub(in crate::api::neutron) async fn remove_interface(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &context)?;
    let router = call.find::<Router>(&id).await?;
    let interface = find_interface(&router, &parse_selector(&body)?)?;
    let response = interface_response(&call, &router, interface).await?;
    let request = DisconnectSubnetRequest {
        project: String::new(),
        router: router.id.clone(),
        subnet: interface.subnet_id.clone(),
    };
    call.api.disconnect_subnet(call.context.request(request)).await?;
    Ok(response)
}

fn parse_route_list(body: &[u8]) -> Result<Vec<Value>, Fault> {
    match Fields::read(Router::SINGULAR, body)?.take(ROUTES) {
        Some(Value::Array(routes)) => Ok(routes),
        other => {
            Err(Fault::invalid_value(ROUTES, &other.unwrap_or_default().to_string(), "It must be a list."))
        }
    }
}

fn current_routes(router: &Router) -> Vec<Value> {
    routes(&router.routes).as_array().cloned().unwrap_or_default()
}

/// `/add_extraroutes`. Routes that already exist are ignored.
pub(in crate::api::neutron) async fn add_extra_routes(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &context)?;
    let requested = parse_route_list(&body)?;
    let change = |router: &Router| {
        let mut routes = current_routes(router);
        routes.extend(requested.iter().filter(|route| !current_routes(router).contains(route)).cloned());
        json!({ ROUTES: routes })
    };
    call.respond(call.read_modify_write::<Router>(&id, change).await?).await
}

/// `/remove_extraroutes`. Routes that do not exist are ignored.
pub(in crate::api::neutron) async fn remove_extra_routes(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &context)?;
    let requested = parse_route_list(&body)?;
    let change = |router: &Router| {
        let remaining = current_routes(router).into_iter().filter(|route| !requested.contains(route));
        json!({ ROUTES: remaining.collect::<Vec<_>>() })
    };
    call.respond(call.read_modify_write::<Router>(&id, change).await?).await
}
