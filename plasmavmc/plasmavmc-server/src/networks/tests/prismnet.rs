//! A fake PrismNET that stores ports in memory and has no nodes.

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

type RpcResult<T> = Result<Response<T>, Status>;

#[derive(Debug)]
pub(crate) struct FakePrismNet {
    networks: Vec<Network>,
    ports: Mutex<BTreeMap<String, Port>>,
}

/// Starts a server with the named networks. Returns the server, its URL and a task set that stops it when
/// dropped.
pub(crate) async fn serve(names: &[&str]) -> (Arc<FakePrismNet>, String, JoinSet<()>) {
    let network = |name: &&str| Network {
        id: Uuid::now_v7().to_string(),
        name: (*name).to_owned(),
        mtu: 1_400,
        ..Network::default()
    };
    let networks = names.iter().map(network).collect();
    let server = Arc::new(FakePrismNet { networks, ports: Mutex::default() });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let api = format!("http://{}", listener.local_addr().unwrap());
    let router = Server::builder()
        .add_service(NetworksServer::from_arc(Arc::clone(&server)))
        .add_service(PortsServer::from_arc(Arc::clone(&server)));
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { router.serve_with_incoming(TcpListenerStream::new(listener)).await.unwrap() });
    (server, api, tasks)
}

fn not_implemented<T>() -> RpcResult<T> {
    Err(Status::unimplemented("not implemented by the fake"))
}

impl FakePrismNet {
    pub(crate) fn port(&self, id: &str) -> Option<Port> {
        self.ports.lock().unwrap().get(id).cloned()
    }

    pub(crate) fn port_count(&self) -> usize {
        self.ports.lock().unwrap().len()
    }

    pub(crate) fn modify_port(&self, id: &str, change: impl FnOnce(&mut Port)) -> Option<Port> {
        let mut ports = self.ports.lock().unwrap();
        let port = ports.get_mut(id)?;
        change(port);
        Some(port.clone())
    }

    fn network(&self, id_or_name: &str) -> Result<Network, Status> {
        let found =
            self.networks.iter().find(|network| network.id == id_or_name || network.name == id_or_name);
        found.cloned().ok_or_else(|| Status::not_found("there is no such network"))
    }
}

fn respond_or_not_found<T>(message: Option<T>) -> RpcResult<T> {
    message.map(Response::new).ok_or_else(|| Status::not_found("there is no such port"))
}

#[tonic::async_trait]
impl networks_server::Networks for FakePrismNet {
    async fn get_network(&self, request: Request<GetNetworkRequest>) -> RpcResult<Network> {
        self.network(&request.into_inner().network).map(Response::new)
    }

    async fn list_networks(&self, _request: Request<ListNetworksRequest>) -> RpcResult<ListNetworksResponse> {
        let networks = self.networks.clone();
        Ok(Response::new(ListNetworksResponse { networks, ..ListNetworksResponse::default() }))
    }

    async fn create_network(&self, _request: Request<CreateNetworkRequest>) -> RpcResult<Network> {
        not_implemented()
    }

    async fn update_network(&self, _request: Request<UpdateNetworkRequest>) -> RpcResult<Network> {
        not_implemented()
    }

    async fn delete_network(
        &self,
        _request: Request<DeleteNetworkRequest>,
    ) -> RpcResult<DeleteNetworkResponse> {
        not_implemented()
    }
}

#[tonic::async_trait]
impl ports_server::Ports for FakePrismNet {
    async fn create_port(&self, request: Request<CreatePortRequest>) -> RpcResult<Port> {
        let CreatePortRequest { project, network, spec, .. } = request.into_inner();
        let network = self.network(&network)?;
        let spec = spec.unwrap();
        let mut ports = self.ports.lock().unwrap();
        let name = spec.name.unwrap_or_default();
        if ports.values().any(|port| port.name == name) {
            return Err(Status::already_exists("the project already has such a port"));
        }
        let port = Port {
            mac_address: spec.mac_address.unwrap_or_default(),
            id: Uuid::now_v7().to_string(),
            project_id: project,
            network_id: network.id,
            name,
            fixed_ips: vec![FixedIp { address: "10.0.0.5".to_owned(), ..FixedIp::default() }],
            device_id: spec.device_id.unwrap_or_default(),
            device_owner: spec.device_owner.unwrap_or_default(),
            dns_name: spec.dns_name.unwrap_or_default(),
            ..Port::default()
        };
        ports.insert(port.id.clone(), port.clone());
        Ok(Response::new(port))
    }

    async fn get_port(&self, request: Request<GetPortRequest>) -> RpcResult<Port> {
        respond_or_not_found(self.port(&request.into_inner().port))
    }

    async fn list_ports(&self, _request: Request<ListPortsRequest>) -> RpcResult<ListPortsResponse> {
        let ports = self.ports.lock().unwrap().values().cloned().collect();
        Ok(Response::new(ListPortsResponse { ports, ..ListPortsResponse::default() }))
    }

    async fn update_port(&self, request: Request<UpdatePortRequest>) -> RpcResult<Port> {
        let UpdatePortRequest { port, spec, .. } = request.into_inner();
        respond_or_not_found(
            self.modify_port(&port, |port| port.device_id = spec.unwrap().device_id.unwrap()),
        )
    }

    async fn delete_port(&self, request: Request<DeletePortRequest>) -> RpcResult<DeletePortResponse> {
        let removed = self.ports.lock().unwrap().remove(&request.into_inner().port);
        respond_or_not_found(removed.map(|_port| DeletePortResponse::default()))
    }

    async fn unplug_port(&self, request: Request<UnplugPortRequest>) -> RpcResult<Port> {
        respond_or_not_found(self.modify_port(&request.into_inner().port, |port| port.binding = None))
    }

    async fn plug_port(&self, request: Request<PlugPortRequest>) -> RpcResult<Port> {
        let PlugPortRequest { port, binding, .. } = request.into_inner();
        if self.port(&port).is_some_and(|existing| existing.binding.is_some() && existing.binding != binding)
        {
            return Err(Status::failed_precondition("the port is plugged in somewhere else"));
        }
        respond_or_not_found(self.modify_port(&port, |port| port.binding = binding))
    }

    async fn get_port_status(
        &self,
        _request: Request<GetPortStatusRequest>,
    ) -> RpcResult<GetPortStatusResponse> {
        not_implemented()
    }
}
