//! The `Hosts` service: default networks, tunnels, and what FiberLB asks.

use futures::stream::BoxStream;
use metadata_store::{Commit, MetadataStore as _, Version, Write, encode};
use photon_runtime::{Action, MemberRole};
use prismnet_proto::{
    hosts::alias_interface,
    v1::{self, hosts_server::Hosts},
};
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use super::{Api, Caller, Place};
use crate::{
    devices::probe,
    editor::{CloseNewCloud, CreateVip, DeletePort, EditError, EnsureDefaultNetwork, Stored},
    metadata::{
        keys::{self, Kind},
        records::{DefaultsRecord, HostRecord, PortRecord},
    },
    spec::{self, Invalid, quoted},
};

impl Api {
    /// The id of a load balancer, and its port if it has one.
    async fn vip(&self, project: &str, balancer: &str) -> Result<(Uuid, Option<PortRecord>), EditError> {
        let id =
            balancer.parse().map_err(|_error| Invalid::new("load_balancer_id", quoted(balancer), "an id"))?;
        match self.editor.object::<PortRecord>(Kind::Port, project, id).await {
            Err(EditError::Missing { .. }) => Ok((id, None)),
            found => Ok((id, Some(found?.record).filter(|port| port.alias.is_some()))),
        }
    }

    async fn new_vip(
        &self,
        caller: &Caller,
        id: Uuid,
        wanted: &v1::CreateVipRequest,
    ) -> Result<PortRecord, Status> {
        let alias = wanted.alias.parse().ok().filter(|alias| alias_interface(*alias).is_some());
        let alias = alias.ok_or_else(|| {
            EditError::from(Invalid::new("alias", quoted(&wanted.alias), "an address in 169.254.128.0/19"))
        })?;
        let address = spec::given_address("address", &wanted.address).map_err(EditError::from)?;
        let subnet = self.subnet(caller, "", &wanted.subnet).await?;
        let Stored { record: network, .. } =
            self.network(caller, "", &subnet.record.network.to_string()).await?;
        if network.physical.is_some() {
            return Err(Status::not_found(format!(
                "subnet {} is in a physical network; use an address pool there",
                wanted.subnet
            )));
        }
        let (port, version) = self
            .editor
            .edit(&wanted.project, &caller.author(), &CreateVip { id, subnet: &subnet, address, alias })
            .await?;
        self.until_applied(version).await;
        Ok(port)
    }
}

#[tonic::async_trait]
impl Hosts for Api {
    type OpenTunnelStream = BoxStream<'static, Result<v1::OpenTunnelResponse, Status>>;

    async fn probe_overlay(
        &self,
        request: Request<v1::ProbeOverlayRequest>,
    ) -> Result<Response<v1::ProbeOverlayResponse>, Status> {
        Caller::admit_operator(&request, Action::Read)?;
        let (Some(node), Some(witness)) = (self.machine.clone(), &self.witness) else {
            return Ok(Response::new(v1::ProbeOverlayResponse::default()));
        };
        let host = photon_records::read::<HostRecord>(self.editor.store(), &keys::host(&node))
            .await
            .map_err(EditError::from)?;
        let own = host.ok_or_else(|| Status::unavailable("this node is not registered yet"))?.1.address;
        let peers: Vec<_> =
            witness.plans.borrow().machines.iter().copied().filter(|peer| *peer != own).collect();
        let heard = probe::exchange(&node, own, &peers, witness.vxlan_port).await?;
        Ok(Response::new(v1::ProbeOverlayResponse {
            node,
            is_listening: heard.is_some(),
            heard: heard.into_iter().flatten().collect(),
        }))
    }

    async fn get_defaults(
        &self,
        request: Request<v1::GetDefaultsRequest>,
    ) -> Result<Response<v1::Defaults>, Status> {
        Caller::admit(&request, Action::Read)?;
        let DefaultsRecord { default_networks } = self.editor.defaults().await.map_err(EditError::from)?;
        Ok(Response::new(v1::Defaults { default_networks }))
    }

    async fn set_defaults(&self, request: Request<v1::Defaults>) -> Result<Response<v1::Defaults>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        // `photon up` calls this in a new cloud, whose load balancers may come before any network.
        self.editor.edit(caller.project(), &caller.author(), &CloseNewCloud).await?;
        let value = encode(&DefaultsRecord { default_networks: request.get_ref().default_networks })
            .map_err(EditError::from)?;
        let writes = vec![Write::Put { key: keys::DEFAULTS.to_owned(), value }];
        self.editor.store().commit(Commit { writes, ..Commit::default() }).await.map_err(EditError::from)?;
        Ok(Response::new(request.into_inner()))
    }

    async fn ensure_default_network(
        &self,
        request: Request<v1::EnsureDefaultNetworkRequest>,
    ) -> Result<Response<v1::EnsureDefaultNetworkResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        self.projects.resolve(&caller, &request.get_ref().project).await?;
        if !self.editor.defaults().await.map_err(EditError::from)?.default_networks {
            return Err(Status::failed_precondition("this cloud has no default networks"));
        }
        // The rule comes first: nobody asks again once the network is there.
        let Place { project, id: group } =
            self.find_group(&caller, &request.get_ref().project, "default").await?;
        self.editor.allow_ssh(&project, &caller.author(), group).await?;
        let (id, _) = self.editor.edit(&project, &caller.author(), &EnsureDefaultNetwork).await?;
        Ok(Response::new(v1::EnsureDefaultNetworkResponse { network_id: id.to_string() }))
    }

    async fn open_tunnel(
        &self,
        request: Request<Streaming<v1::OpenTunnelRequest>>,
    ) -> Result<Response<Self::OpenTunnelStream>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        self.tunnel(&caller, request.into_inner()).await.map(Response::new)
    }

    async fn resolve_members(
        &self,
        request: Request<v1::ResolveMembersRequest>,
    ) -> Result<Response<v1::ResolveMembersResponse>, Status> {
        let caller = Caller::admit_balancer(&request, &request.get_ref().project, MemberRole::Editor)?;
        Ok(Response::new(v1::ResolveMembersResponse {
            members: self.resolve_all(&caller, &request.get_ref().members).await?,
        }))
    }

    async fn create_vip(&self, request: Request<v1::CreateVipRequest>) -> Result<Response<v1::Vip>, Status> {
        let wanted = request.get_ref();
        let caller = Caller::admit_balancer(&request, &wanted.project, MemberRole::Editor)?;
        let port = match self.vip(&wanted.project, &wanted.load_balancer_id).await? {
            (_, Some(port)) => port,
            (id, None) => self.new_vip(&caller, id, wanted).await?,
        };
        let (own, alias) = port
            .addresses
            .first()
            .zip(port.alias)
            .ok_or_else(|| Status::internal("the port has no address"))?;
        let (address, alias) = (own.address.to_string(), alias.to_string());
        Ok(Response::new(v1::Vip {
            address,
            alias,
            subnet_id: own.subnet.to_string(),
            network_id: port.network.to_string(),
        }))
    }

    async fn delete_vip(
        &self,
        request: Request<v1::DeleteVipRequest>,
    ) -> Result<Response<v1::DeleteVipResponse>, Status> {
        let v1::DeleteVipRequest { project, load_balancer_id } = request.get_ref();
        let caller = Caller::admit_balancer(&request, project, MemberRole::Editor)?;
        if let (id, Some(_port)) = self.vip(project, load_balancer_id).await? {
            self.editor
                .edit(project, &caller.author(), &DeletePort { id, expected: Version::ABSENT })
                .await?;
        }
        Ok(Response::new(v1::DeleteVipResponse {}))
    }
}
