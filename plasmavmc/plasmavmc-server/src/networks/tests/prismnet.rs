//! A PrismNET that only remembers ports, and has no machines.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use prismnet_proto::v1::{
    networks_server::{self, NetworksServer},
    ports_server::{self, PortsServer},
    *,
};
use tokio::{net::TcpListener, task::JoinSet};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};
use uuid::Uuid;

/// When all ports were made, in milliseconds since 1970.
pub(crate) const CREATED: u64 = 1_000;

type Answer<T> = Result<Response<T>, Status>;

#[derive(Debug)]
pub(crate) struct PrismNet {
    networks: Vec<Network>,
    ports: Mutex<BTreeMap<String, Port>>,
}

/// Serves networks of these names. Returns its URL, and what ends it.
pub(crate) async fn serve(names: &[&str]) -> (Arc<PrismNet>, String, JoinSet<()>) {
    let network = |name: &&str| Network {
        id: Uuid::now_v7().to_string(),
        name: (*name).to_owned(),
        mtu: 1_400,
        ..Network::default()
    };
    let networks = names.iter().map(network).collect();
    let server = Arc::new(PrismNet { networks, ports: Mutex::default() });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let api = format!("http://{}", listener.local_addr().unwrap());
    let serve = Server::builder()
        .add_service(NetworksServer::from_arc(Arc::clone(&server)))
        .add_service(PortsServer::from_arc(Arc::clone(&server)));
    let mut serving = JoinSet::new();
    serving.spawn(async move { serve.serve_with_incoming(TcpListenerStream::new(listener)).await.unwrap() });
    (server, api, serving)
}

fn unknown<T>() -> Answer<T> {
    Err(Status::unimplemented("nobody asks for this here"))
}

impl PrismNet {
    pub(crate) fn port(&self, id: &str) -> Option<Port> {
        self.ports.lock().unwrap().get(id).cloned()
    }

    pub(crate) fn count(&self) -> usize {
        self.ports.lock().unwrap().len()
    }

    pub(crate) fn change(&self, id: &str, change: impl FnOnce(&mut Port)) -> Option<Port> {
        let mut ports = self.ports.lock().unwrap();
        let port = ports.get_mut(id)?;
        change(port);
        Some(port.clone())
    }

    fn network(&self, named: &str) -> Result<Network, Status> {
        let found = self.networks.iter().find(|network| network.id == named || network.name == named);
        found.cloned().ok_or_else(|| Status::not_found("there is no such network"))
    }
}

fn found<T>(found: Option<T>) -> Answer<T> {
    found.map(Response::new).ok_or_else(|| Status::not_found("there is no such port"))
}

#[tonic::async_trait]
impl networks_server::Networks for PrismNet {
    async fn get_network(&self, request: Request<GetNetworkRequest>) -> Answer<Network> {
        self.network(&request.into_inner().network).map(Response::new)
    }

    async fn list_networks(&self, _request: Request<ListNetworksRequest>) -> Answer<ListNetworksResponse> {
        let networks = self.networks.clone();
        Ok(Response::new(ListNetworksResponse { networks, ..ListNetworksResponse::default() }))
    }

    async fn create_network(&self, _request: Request<CreateNetworkRequest>) -> Answer<Network> {
        unknown()
    }

    async fn update_network(&self, _request: Request<UpdateNetworkRequest>) -> Answer<Network> {
        unknown()
    }

    async fn delete_network(&self, _request: Request<DeleteNetworkRequest>) -> Answer<DeleteNetworkResponse> {
        unknown()
    }
}

#[tonic::async_trait]
impl ports_server::Ports for PrismNet {
    async fn create_port(&self, request: Request<CreatePortRequest>) -> Answer<Port> {
        let CreatePortRequest { project, network, spec, .. } = request.into_inner();
        let (network, spec) = (self.network(&network)?, spec.unwrap());
        let mut ports = self.ports.lock().unwrap();
        let name = spec.name.unwrap_or_default();
        if ports.values().any(|port| port.name == name) {
            return Err(Status::already_exists("the project already has such a port"));
        }
        let port = Port {
            id: Uuid::now_v7().to_string(),
            project_id: project,
            network_id: network.id,
            name,
            fixed_ips: vec![FixedIp { address: "10.0.0.5".to_owned(), ..FixedIp::default() }],
            device_id: spec.device_id.unwrap_or_default(),
            device_owner: spec.device_owner.unwrap_or_default(),
            dns_name: spec.dns_name.unwrap_or_default(),
            created_unix_ms: CREATED.try_into().unwrap(),
            ..Port::default()
        };
        ports.insert(port.id.clone(), port.clone());
        Ok(Response::new(port))
    }

    async fn get_port(&self, request: Request<GetPortRequest>) -> Answer<Port> {
        found(self.port(&request.into_inner().port))
    }

    async fn list_ports(&self, _request: Request<ListPortsRequest>) -> Answer<ListPortsResponse> {
        let ports = self.ports.lock().unwrap().values().cloned().collect();
        Ok(Response::new(ListPortsResponse { ports, ..ListPortsResponse::default() }))
    }

    async fn update_port(&self, request: Request<UpdatePortRequest>) -> Answer<Port> {
        let UpdatePortRequest { port, spec, .. } = request.into_inner();
        found(self.change(&port, |port| port.device_id = spec.unwrap().device_id.unwrap()))
    }

    async fn delete_port(&self, request: Request<DeletePortRequest>) -> Answer<DeletePortResponse> {
        let gone = self.ports.lock().unwrap().remove(&request.into_inner().port);
        found(gone.map(|_port| DeletePortResponse::default()))
    }

    async fn unplug_port(&self, request: Request<UnplugPortRequest>) -> Answer<Port> {
        found(self.change(&request.into_inner().port, |port| port.binding = None))
    }

    async fn plug_port(&self, request: Request<PlugPortRequest>) -> Answer<Port> {
        let PlugPortRequest { port, binding, .. } = request.into_inner();
        if self.port(&port).is_some_and(|known| known.binding.is_some() && known.binding != binding) {
            return Err(Status::failed_precondition("the port is plugged in somewhere else"));
        }
        found(self.change(&port, |port| port.binding = binding))
    }

    async fn get_port_status(
        &self,
        _request: Request<GetPortStatusRequest>,
    ) -> Answer<GetPortStatusResponse> {
        unknown()
    }
}
