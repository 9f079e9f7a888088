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

/// What a client says of an interface: its subnet, its port, or both. What is not said is empty.
struct Named {
    subnet: String,
    port: String,
}

fn named(body: &[u8]) -> Result<Named, Fault> {
    let mut fields = Fields::whole("interface", body)?;
    let subnet = fields.text("subnet_id")?.unwrap_or_default();
    let port = fields.text("port_id")?.unwrap_or_default();
    if subnet.is_empty() && port.is_empty() {
        return Err(Fault::invalid("Bad router request: Either subnet_id or port_id must be specified."));
    }
    Ok(Named { subnet, port })
}

fn missing(router: &Router, Named { subnet, port }: &Named) -> Fault {
    let what = format!("Interface {subnet}{port} of router {}", router.id);
    Fault::missing("RouterInterfaceNotFound", &what)
}

/// The interface that is meant.
fn find<'a>(router: &'a Router, named: &Named) -> Result<&'a RouterInterface, Fault> {
    let is_meant = |interface: &&RouterInterface| {
        [(&named.subnet, &interface.subnet_id), (&named.port, &interface.port_id)]
            .iter()
            .all(|(named, own)| named.is_empty() || named == own)
    };
    router.interfaces.iter().find(is_meant).ok_or_else(|| missing(router, named))
}

async fn answer(call: &Call<'_>, router: &Router, interface: &RouterInterface) -> Result<Answer, Fault> {
    let subnet = Subnet::find(call, interface.subnet_id.clone()).await?;
    let shown = json!({
        "id": router.id,
        "tenant_id": router.project_id,
        "project_id": router.project_id,
        "port_id": interface.port_id,
        "network_id": subnet.network_id,
        "subnet_id": interface.subnet_id,
        "subnet_ids": [interface.subnet_id],
    });
    Ok(Answer(StatusCode::OK, shown))
}

/// `/add_router_interface`
pub(in crate::api::neutron) async fn connect(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &visit)?;
    let (router, Named { mut subnet, port }) = (call.find::<Router>(&id).await?, named(&body)?);
    if subnet.is_empty() {
        let fixed_ips = call.find::<Port>(&port).await?.fixed_ips;
        let missing = || Fault::invalid("Bad router request: Port has no address in any subnet.");
        subnet = fixed_ips.into_iter().next().ok_or_else(missing)?.subnet_id;
    }
    let request =
        ConnectSubnetRequest { project: String::new(), router: router.id, subnet: subnet.clone(), port };
    let router = call.api.connect_subnet(call.visit.request(request)).await?.into_inner();
    answer(&call, &router, find(&router, &Named { subnet, port: String::new() })?).await
}

/// `/remove_router_interface`
pub(in crate::api::neutron) async fn disconnect(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &visit)?;
    let router = call.find::<Router>(&id).await?;
    let interface = find(&router, &named(&body)?)?;
    let answer = answer(&call, &router, interface).await?;
    let request = DisconnectSubnetRequest {
        project: String::new(),
        router: router.id.clone(),
        subnet: interface.subnet_id.clone(),
    };
    call.api.disconnect_subnet(call.visit.request(request)).await?;
    Ok(answer)
}

/// Routes as a request about a router has them.
fn told(body: &[u8]) -> Result<Vec<Value>, Fault> {
    match Fields::read(Router::ONE, body)?.take(ROUTES) {
        Some(Value::Array(routes)) => Ok(routes),
        other => Err(Fault::value(ROUTES, &other.unwrap_or_default().to_string(), "It must be a list.")),
    }
}

fn now(router: &Router) -> Vec<Value> {
    routes(&router.routes).as_array().cloned().unwrap_or_default()
}

/// `/add_extraroutes`: those that are there already stay.
pub(in crate::api::neutron) async fn route(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let (call, told) = (Call::new(&neutron, &visit)?, told(&body)?);
    let change = |router: &Router| {
        let mut routes = now(router);
        routes.extend(told.iter().filter(|route| !now(router).contains(route)).cloned());
        json!({ ROUTES: routes })
    };
    call.answer(call.amend::<Router>(&id, change).await?).await
}

/// `/remove_extraroutes`: those that are not there are gone already.
pub(in crate::api::neutron) async fn unroute(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let (call, told) = (Call::new(&neutron, &visit)?, told(&body)?);
    let change = |router: &Router| {
        let kept = now(router).into_iter().filter(|route| !told.contains(route));
        json!({ ROUTES: kept.collect::<Vec<_>>() })
    };
    call.answer(call.amend::<Router>(&id, change).await?).await
}
