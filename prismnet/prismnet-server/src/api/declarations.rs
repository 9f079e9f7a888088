//! The resources and methods that project files use. See [`photon_records::declarations`].

use std::sync::Arc;

use photon_records::declarations::{
    self, Assessor, Lister, Listing, ResourceKind, Schema, v1::ListResourcesRequest,
};
use photon_runtime::{Action, GrpcServer};
use tonic::{Request, Status};

use super::{Api, Caller, interruptions::PortAssessor};
use crate::{
    editor::EditError,
    metadata::{NAMESPACE, keys},
};

const NETWORK: ResourceKind =
    ResourceKind::new("network", keys::NETWORKS, &["CreateNetwork", "UpdateNetwork"]);
const SUBNET: ResourceKind = ResourceKind::new("subnet", keys::SUBNETS, &["CreateSubnet", "UpdateSubnet"]);
const PORT: ResourceKind = ResourceKind::new("port", keys::PORTS, &["CreatePort", "UpdatePort"]);
const ROUTER: ResourceKind = ResourceKind::new("router", keys::ROUTERS, &["CreateRouter", "UpdateRouter"]);
const SECURITY_GROUP: ResourceKind =
    ResourceKind::new("security_group", keys::GROUPS, &["CreateSecurityGroup", "UpdateSecurityGroup"]);
const ADDRESS_GROUP: ResourceKind =
    ResourceKind::new("address_group", keys::ADDRESS_GROUPS, &["CreateAddressGroup", "UpdateAddressGroup"]);
const FLOATING_IP: ResourceKind =
    ResourceKind::new("floating_ip", keys::FLOATING_IPS, &["CreateFloatingIp", "UpdateFloatingIp"]);
const KINDS: &[ResourceKind] = &[NETWORK, SUBNET, PORT, ROUTER, SECURITY_GROUP, ADDRESS_GROUP, FLOATING_IP];

const METHODS: &[(&str, &[&str])] = &[
    ("Networks", &["CreateNetwork", "GetNetwork", "ListNetworks", "UpdateNetwork", "DeleteNetwork"]),
    ("Subnets", &["CreateSubnet", "GetSubnet", "ListSubnets", "UpdateSubnet", "DeleteSubnet"]),
    ("Ports", &["CreatePort", "GetPort", "ListPorts", "UpdatePort", "DeletePort", "PlugPort", "UnplugPort"]),
    (
        "Routers",
        &[
            "CreateRouter",
            "GetRouter",
            "ListRouters",
            "UpdateRouter",
            "DeleteRouter",
            "ConnectSubnet",
            "DisconnectSubnet",
        ],
    ),
    (
        "SecurityGroups",
        &[
            "CreateSecurityGroup",
            "GetSecurityGroup",
            "ListSecurityGroups",
            "UpdateSecurityGroup",
            "DeleteSecurityGroup",
            "AddRules",
            "ListRules",
            "DeleteRule",
        ],
    ),
    (
        "AddressGroups",
        &[
            "CreateAddressGroup",
            "GetAddressGroup",
            "ListAddressGroups",
            "UpdateAddressGroup",
            "DeleteAddressGroup",
        ],
    ),
    (
        "FloatingIps",
        &["CreateFloatingIp", "GetFloatingIp", "ListFloatingIps", "UpdateFloatingIp", "DeleteFloatingIp"],
    ),
    ("Hosts", &["EnsureDefaultNetwork"]),
];

impl Api {
    /// Adds declared calls and dry runs to the control API.
    pub(crate) fn serve_declarations(self: Arc<Self>, server: GrpcServer) -> GrpcServer {
        let store = self.editor.store().clone();
        declarations::serve(server, Schema::new(NAMESPACE, KINDS, METHODS), store, self)
    }
}

#[tonic::async_trait]
impl Lister for Api {
    fn assessor(self: Arc<Self>, request: &Request<()>) -> Result<Option<Box<dyn Assessor>>, Status> {
        let caller = Caller::admit(request, Action::Read)?;
        Ok(Some(Box::new(PortAssessor { api: self, caller })))
    }

    async fn list_resources(&self, request: Request<ListResourcesRequest>) -> Result<Listing, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let project = self.projects.resolve(&caller, &request.get_ref().project).await?;
        let mut listing = Listing::new(caller.allow(Action::Write, &project).is_ok());
        for kind in KINDS {
            listing.scan(self.editor.store(), kind, &project).await.map_err(EditError::from)?;
        }
        Ok(listing)
    }
}
