//! The `Hosts` service: default networks, tunnels, and FiberLB's member resolution and VIPs.

use futures::stream::BoxStream;
use metadata_store::{Commit, MetadataStore as _, Version, Write, encode};
use photon_runtime::{Action, MemberRole};
use prismnet_proto::{
    hosts::alias_interface,
    v1::{self, hosts_server::Hosts},
};
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use super::{Api, Caller, ResourceRef, members::Attachment};
use crate::{
    devices::probe,
    editor::{
        CloseNewCloud, CreateVip, DeletePort, EditError, Editor, EnsureDefaultNetwork, Standing, Stored,
    },
    metadata::{
        keys::{self, Kind},
        records::{DefaultsRecord, HostRecord, PortRecord},
    },
    spec::{self, InvalidField, quoted},
};

impl Api {
    async fn answer_member_queries(
        &self,
        request: Request<v1::ResolveMembersRequest>,
        attachment: Attachment,
    ) -> Result<Response<v1::ResolveMembersResponse>, Status> {
        let v1::ResolveMembersRequest { project, members } = request.get_ref();
        // LightningSTOR checks the addresses of webhooks. Other queries can attach the nodes to a network.
        let is_bare_address =
            |query: &v1::MemberQuery| query.port.is_empty() && query.subnet.is_empty() && query.protocol == 0;
        let caller = match Caller::admit_storage(&request, project) {
            Ok(caller) if members.iter().all(is_bare_address) => caller,
            _ => Caller::admit_balancer(&request, project, MemberRole::Editor)?,
        };
        let members = self.resolve_all(&caller, members, attachment).await?;
        Ok(Response::new(v1::ResolveMembersResponse { members }))
    }

    /// Parses a load balancer's ID and returns it with its VIP port, if any.
    async fn find_vip(&self, project: &str, balancer: &str) -> Result<(Uuid, Option<PortRecord>), EditError> {
        let id = balancer
            .parse()
            .map_err(|_error| InvalidField::new("load_balancer_id", quoted(balancer), "an id"))?;
        match self.editor.object::<PortRecord>(Kind::Port, project, id).await {
            Err(EditError::Missing { .. }) => Ok((id, None)),
            result => Ok((id, Some(result?.record).filter(|port| port.alias.is_some()))),
        }
    }

    async fn create_vip_port(
        &self,
        caller: &Caller,
        editor: &Editor,
        id: Uuid,
        request: &v1::CreateVipRequest,
    ) -> Result<PortRecord, Status> {
        let alias = request.alias.parse().ok().filter(|alias| alias_interface(*alias).is_some());
        let alias = alias.ok_or_else(|| {
            EditError::from(InvalidField::new(
                "alias",
                quoted(&request.alias),
                "an address in 169.254.128.0/19",
            ))
        })?;
        let address = spec::parse_optional_address("address", &request.address).map_err(EditError::from)?;
        let subnet = self.find_subnet(caller, "", &request.subnet).await?;
        let Stored { record: network, .. } =
            self.find_network(caller, "", &subnet.record.network.to_string()).await?;
        if network.physical.is_some() {
            return Err(Status::not_found(format!(
                "subnet {} is in a physical network; use an address pool there",
                request.subnet
            )));
        }
        let change = CreateVip { id, subnet: &subnet, address, alias };
        let (port, version) = editor.edit(&request.project, &caller.author(), &change).await?;
        self.wait_until_applied(version).await;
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
        let (Some(node), Some(data_plane)) = (self.local_node.clone(), &self.data_plane) else {
            return Ok(Response::new(v1::ProbeOverlayResponse::default()));
        };
        let host = photon_records::read::<HostRecord>(self.editor.store(), &keys::host(&node))
            .await
            .map_err(EditError::from)?;
        let (_, host) = host.ok_or_else(|| Status::unavailable("this node is not registered yet"))?;
        let local_address = host.address;
        let peers: Vec<_> =
            data_plane.plans.borrow().peers.iter().copied().filter(|peer| *peer != local_address).collect();
        let received = probe::exchange(&node, local_address, &peers, data_plane.vxlan_port).await?;
        Ok(Response::new(v1::ProbeOverlayResponse {
            node,
            is_listening: received.is_some(),
            heard: received.into_iter().flatten().collect(),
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
        let defaults = DefaultsRecord { default_networks: request.get_ref().default_networks };
        let value = encode(&defaults).map_err(EditError::from)?;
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
        // Add the rule first: once the network exists, callers do not repeat this request.
        let ResourceRef { project, id: group } =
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
        self.answer_member_queries(request, Attachment::Create).await
    }

    async fn check_members(
        &self,
        request: Request<v1::ResolveMembersRequest>,
    ) -> Result<Response<v1::ResolveMembersResponse>, Status> {
        self.answer_member_queries(request, Attachment::Skip).await
    }

    async fn create_vip(&self, request: Request<v1::CreateVipRequest>) -> Result<Response<v1::Vip>, Status> {
        let message = request.get_ref();
        let caller = Caller::admit_balancer(&request, &message.project, MemberRole::Editor)?;
        let port = match self.find_vip(&message.project, &message.load_balancer_id).await? {
            (_, Some(port)) => port,
            (id, None) => self.create_vip_port(&caller, &self.editor_for(&request)?, id, message).await?,
        };
        let (fixed_ip, alias) = port
            .addresses
            .first()
            .zip(port.alias)
            .ok_or_else(|| Status::internal("the port has no address"))?;
        let address = fixed_ip.address.to_string();
        let alias = alias.to_string();
        Ok(Response::new(v1::Vip {
            address,
            alias,
            subnet_id: fixed_ip.subnet.to_string(),
            network_id: port.network.to_string(),
        }))
    }

    async fn delete_vip(
        &self,
        request: Request<v1::DeleteVipRequest>,
    ) -> Result<Response<v1::DeleteVipResponse>, Status> {
        let v1::DeleteVipRequest { project, load_balancer_id } = request.get_ref();
        let caller = Caller::admit_balancer(&request, project, MemberRole::Editor)?;
        if let (id, Some(_port)) = self.find_vip(project, load_balancer_id).await? {
            let change = DeletePort { id, expected: Version::ABSENT };
            // Only FiberLB and operators may make this call.
            match self.editor.acting(Standing::Forced).edit(project, &caller.author(), &change).await {
                Ok(_) | Err(EditError::Missing { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Response::new(v1::DeleteVipResponse {}))
    }
}
