//! Asks FlashDNS, PrismNET and PlasmaVMC with the caller's token, so that they apply the caller's project and
//! role. A failed call makes a step unknown.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use flashdns_proto::v1::{FindAddressesRequest, FindAddressesResponse, lookups_client::LookupsClient};
use futures::future::join;
use plasmavmc_proto::v1::{GetInstanceRequest, instances_client::InstancesClient};
use prismnet_proto::v1::{
    GetPortRequest, ListFloatingIpsRequest, WhyRequest, explanations_client::ExplanationsClient,
    floating_ips_client::FloatingIpsClient, ports_client::PortsClient,
};
use tokio::time::timeout;
use tonic::{
    Code, Request, Response, Status,
    metadata::{AsciiMetadataValue, MetadataMap},
    transport::Channel,
};
use uuid::Uuid;

use super::{
    dns::{Resolution, Source},
    members::{self, Backend},
    step::{Layer, Step},
};
use crate::{cloud::Cloud, metadata::networks::HostRecord, resolver};

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const AUTHORIZATION: &str = "authorization";
const INSTANCE_PORT_OWNER: &str = "compute:plasmavmc";
const TCP: u32 = 6;

pub(crate) struct Services<'a> {
    cloud: &'a Cloud,
    credential: Option<AsciiMetadataValue>,
}

impl<'a> Services<'a> {
    pub(crate) fn new(cloud: &'a Cloud, metadata: &MetadataMap) -> Self {
        Self { cloud, credential: metadata.get(AUTHORIZATION).cloned() }
    }

    fn request<T>(&self, message: T) -> Result<Request<T>, String> {
        let credential = self.credential.clone().ok_or("this step needs a caller with a token")?;
        let mut request = Request::new(message);
        request.metadata_mut().insert(AUTHORIZATION, credential);
        Ok(request)
    }

    /// Looks a host up in the cloud's zones, and outside them with the node's resolver.
    pub(super) async fn resolve(&self, project: &str, host: &str) -> Resolution {
        let answer = match self.find_addresses(host).await {
            Ok(answer) => answer,
            Err(reason) => return Resolution { addresses: Vec::new(), source: Source::Unavailable(reason) },
        };
        if !answer.zone.is_empty() || !answer.error.is_empty() {
            let addresses = answer.addresses.iter().filter_map(|address| address.parse().ok()).collect();
            return Resolution { addresses, source: Source::Zone(answer) };
        }
        let name = answer.name.trim_end_matches('.').to_owned();
        let record = HostRecord { name, port: 0, is_restricted: true, template: None };
        let addresses = match timeout(CALL_TIMEOUT, resolver::resolve(project, &record)).await {
            Ok(Ok(addresses)) => addresses.iter().map(SocketAddr::ip).collect(),
            _ => Vec::new(),
        };
        Resolution { addresses, source: Source::Resolver(record.name) }
    }

    async fn find_addresses(&self, host: &str) -> Result<FindAddressesResponse, String> {
        let name = host.to_owned();
        let Some(channel) = self.cloud.zones.clone() else {
            return Ok(FindAddressesResponse { name, ..Default::default() });
        };
        let request = self.request(FindAddressesRequest { name })?;
        call("FlashDNS", LookupsClient::new(channel).find_addresses(request)).await
    }

    fn networks(&self) -> Result<Channel, &'static str> {
        self.cloud.networks.clone().ok_or("FiberLB lacks the setting networks_api")
    }

    /// The floating IPs of one project or of all, by port.
    pub(super) async fn floating_ips(&self, project: Option<&str>) -> Result<BTreeMap<Uuid, IpAddr>, String> {
        let mut client = FloatingIpsClient::new(self.networks()?);
        let project = project.unwrap_or_default().to_owned();
        let mut message = ListFloatingIpsRequest { project, ..Default::default() };
        let mut by_port = BTreeMap::new();
        loop {
            let request = self.request(message.clone())?;
            let page = call("PrismNET", client.list_floating_ips(request)).await?;
            for entry in page.floating_ips {
                by_port.extend(entry.port_id.parse::<Uuid>().ok().zip(entry.address.parse::<IpAddr>().ok()));
            }
            if page.next_page_token.is_empty() {
                return Ok(by_port);
            }
            message.page_token = page.next_page_token;
        }
    }

    /// Fills in the network and the instance of a member in a subnet.
    pub(super) async fn inspect(&self, project: &str, backend: &mut Backend<'_>) {
        let port = backend.record.guest.and_then(|guest| guest.port);
        let (network, instance) =
            join(self.network(project, backend.address, port), self.instance(project, port)).await;
        backend.network = Some(network.unwrap_or_else(|reason| Layer::SecurityGroup.unknown(reason)));
        backend.instance = instance.unwrap_or_else(|reason| Some(Layer::Instance.unknown(reason)));
    }

    async fn network(&self, project: &str, address: SocketAddr, port: Option<Uuid>) -> Result<Step, String> {
        let request = self.request(WhyRequest {
            project: project.to_owned(),
            from: "hosts".to_owned(),
            to: port.map_or_else(|| address.ip().to_string(), |port| port.to_string()),
            protocol: TCP,
            port: address.port().into(),
        })?;
        let answer = call("PrismNET", ExplanationsClient::new(self.networks()?).why(request)).await?;
        Ok(members::network_step(project, address, &answer))
    }

    /// Returns `None` if the member follows no instance's port.
    async fn instance(&self, project: &str, port: Option<Uuid>) -> Result<Option<Step>, String> {
        let Some(port) = port else { return Ok(None) };
        let request = self.request(GetPortRequest { project: project.to_owned(), port: port.to_string() })?;
        let port = call("PrismNET", PortsClient::new(self.networks()?).get_port(request)).await?;
        if port.device_owner != INSTANCE_PORT_OWNER {
            return Ok(None);
        }
        let channel = self.cloud.instances.clone().ok_or("FiberLB lacks the setting instances_api")?;
        let message = GetInstanceRequest {
            project: project.to_owned(),
            instance: port.device_id,
            ..Default::default()
        };
        let request = self.request(message)?;
        let instance = call("PlasmaVMC", InstancesClient::new(channel).get_instance(request)).await?;
        Ok(Some(members::instance_step(&instance)))
    }
}

async fn call<T>(
    service: &str,
    response: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, String> {
    match timeout(CALL_TIMEOUT, response).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) if status.code() == Code::Unimplemented => {
            Err(format!("{service} runs an older version"))
        }
        Ok(Err(status)) => Err(format!("could not ask {service}: {}", status.message())),
        Err(_elapsed) => Err(format!("{service} did not answer within {CALL_TIMEOUT:?}")),
    }
}
