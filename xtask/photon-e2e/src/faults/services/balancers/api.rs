//! Maps workload keys to the load balancers, listeners and members of one FiberLB process. A key is the
//! resource's name, except that a member is identified by an address derived from the key.

use std::{collections::BTreeSet, net::Ipv6Addr};

use fiberlb_proto::v1::{
    CreateListenerRequest, CreateLoadBalancerRequest, CreateMemberRequest, DeleteListenerRequest,
    DeleteLoadBalancerRequest, DeleteMemberRequest, GetListenerRequest, GetLoadBalancerRequest,
    GetMemberRequest, ListListenersRequest, ListLoadBalancersRequest, ListMembersRequest, ListenerSpec,
    LoadBalancerSpec, MemberSpec, UpdateLoadBalancerRequest, listeners_client::ListenersClient,
    load_balancers_client::LoadBalancersClient, members_client::MembersClient,
};
use photon_runtime::client::BearerToken;
use serde_json::Value;
use tonic::{Code, Status, service::interceptor::InterceptedService, transport::Channel};

use super::{
    super::resources::{Api, RecordFacts, Resource, hash_text, label},
    records,
};

/// The name of the load balancer that holds all listeners, and of its pool, which holds all members.
pub(super) const COMMON: &str = "matrix";
const FIRST_PORT: u64 = 10_080;
/// Fewer than the tenants request, to cause contention.
const PORT_COUNT: u64 = 8;
const MEMBER_PORT: u16 = 80;

type Authorized = InterceptedService<Channel, BearerToken>;

/// The resource type that a key refers to.
enum Kind {
    Balancer,
    Listener,
    Member,
}

impl Kind {
    fn from_key(key: &str) -> Self {
        match key.split('/').next() {
            Some("listeners") => Self::Listener,
            Some("members") => Self::Member,
            _ => Self::Balancer,
        }
    }
}

/// The port of the listener for `key`.
fn port(key: &str) -> u32 {
    u32::try_from(FIRST_PORT + hash_text(key) % PORT_COUNT).unwrap_or_default()
}

/// The member address for `key`, derived from its hash.
fn address(key: &str) -> Ipv6Addr {
    Ipv6Addr::from_bits((0xfd00 << 112) | u128::from(hash_text(key)))
}

/// The member's identifier in requests.
fn member(key: &str) -> String {
    format!("[{}]:{MEMBER_PORT}", address(key))
}

/// A client for one process's control API.
#[derive(Clone, Debug)]
pub(in super::super) struct Server {
    channel: Channel,
    token: BearerToken,
}

impl Server {
    pub(super) fn new((channel, token): (Channel, BearerToken)) -> Self {
        Self { channel, token }
    }

    pub(super) fn balancers(&self) -> LoadBalancersClient<Authorized> {
        LoadBalancersClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    fn listeners(&self) -> ListenersClient<Authorized> {
        ListenersClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    fn members(&self) -> MembersClient<Authorized> {
        MembersClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    /// Lists all load balancers. A long run creates more than one page.
    async fn all_balancers(&self) -> Result<Vec<Resource>, Status> {
        let mut balancers = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = ListLoadBalancersRequest { page_token, ..ListLoadBalancersRequest::default() };
            let page = self.balancers().list_load_balancers(request).await?.into_inner();
            balancers.extend(page.load_balancers.into_iter().map(Resource::from));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(balancers);
            }
        }
    }
}

impl Api for Server {
    const KINDS: &'static [&'static str] = &["listeners", "listeners", "listeners", "members"];

    fn read(path: &str, record: &Value) -> RecordFacts {
        records::read(path, record)
    }

    async fn get(&self, key: &str) -> Result<Option<Resource>, Status> {
        let response = match Kind::from_key(key) {
            Kind::Balancer => {
                let load_balancer = key.to_owned();
                let request = GetLoadBalancerRequest { load_balancer, ..GetLoadBalancerRequest::default() };
                self.balancers()
                    .get_load_balancer(request)
                    .await
                    .map(|response| Resource::from(response.into_inner()))
            }
            Kind::Listener => {
                let request =
                    GetListenerRequest { listener: key.to_owned(), ..GetListenerRequest::default() };
                self.listeners()
                    .get_listener(request)
                    .await
                    .map(|response| Resource::from(response.into_inner()))
            }
            Kind::Member => {
                let pool = COMMON.to_owned();
                let member = member(key);
                let request = GetMemberRequest { pool, member, ..GetMemberRequest::default() };
                self.members().get_member(request).await.map(|response| Resource::from(response.into_inner()))
            }
        };
        match response {
            Err(status) if status.code() == Code::NotFound => Ok(None),
            response => response.map(Some),
        }
    }

    async fn create(&self, key: &str, value: &str) -> Result<Resource, Status> {
        let name = Some(key.to_owned());
        let description = Some(label(key, value));
        match Kind::from_key(key) {
            Kind::Balancer => {
                let spec = Some(LoadBalancerSpec { name, description, ..LoadBalancerSpec::default() });
                let request = CreateLoadBalancerRequest { spec, ..CreateLoadBalancerRequest::default() };
                Ok(self.balancers().create_load_balancer(request).await?.into_inner().into())
            }
            Kind::Listener => {
                let protocol_port = Some(port(key));
                let spec = Some(ListenerSpec { name, description, protocol_port, ..ListenerSpec::default() });
                let load_balancer = COMMON.to_owned();
                // `no_wait` prevents a rollback, so each call causes exactly one change in the history.
                let request =
                    CreateListenerRequest { load_balancer, spec, no_wait: true, ..Default::default() };
                Ok(self.listeners().create_listener(request).await?.into_inner().into())
            }
            Kind::Member => {
                let spec = Some(MemberSpec {
                    name: description,
                    address: Some(address(key).to_string()),
                    protocol_port: Some(MEMBER_PORT.into()),
                    ..MemberSpec::default()
                });
                let pool = COMMON.to_owned();
                let request = CreateMemberRequest { pool, spec, ..CreateMemberRequest::default() };
                Ok(self.members().create_member(request).await?.into_inner().into())
            }
        }
    }

    async fn update(&self, key: &str, version: u64, value: &str) -> Result<Resource, Status> {
        let description = Some(label(key, value));
        let request = UpdateLoadBalancerRequest {
            load_balancer: key.to_owned(),
            spec: Some(LoadBalancerSpec { description, ..LoadBalancerSpec::default() }),
            expected_version: version,
            ..UpdateLoadBalancerRequest::default()
        };
        Ok(self.balancers().update_load_balancer(request).await?.into_inner().into())
    }

    async fn delete(&self, key: &str, version: u64) -> Result<u64, Status> {
        let name = key.to_owned();
        let expected_version = version;
        match Kind::from_key(key) {
            Kind::Balancer => {
                let request = DeleteLoadBalancerRequest {
                    load_balancer: name,
                    expected_version,
                    ..DeleteLoadBalancerRequest::default()
                };
                Ok(self.balancers().delete_load_balancer(request).await?.into_inner().version)
            }
            Kind::Listener => {
                let request = DeleteListenerRequest {
                    listener: name,
                    expected_version,
                    ..DeleteListenerRequest::default()
                };
                Ok(self.listeners().delete_listener(request).await?.into_inner().version)
            }
            Kind::Member => {
                let request = DeleteMemberRequest {
                    pool: COMMON.to_owned(),
                    member: member(key),
                    expected_version,
                    ..DeleteMemberRequest::default()
                };
                Ok(self.members().delete_member(request).await?.into_inner().version)
            }
        }
    }

    async fn list(&self) -> Result<BTreeSet<Resource>, Status> {
        let mut resources: BTreeSet<Resource> = self.all_balancers().await?.into_iter().collect();
        let listeners = self.listeners().list_listeners(ListListenersRequest::default()).await?;
        resources.extend(listeners.into_inner().listeners.into_iter().map(Resource::from));
        let request = ListMembersRequest { pool: COMMON.to_owned(), ..ListMembersRequest::default() };
        let members = self.members().list_members(request).await?;
        resources.extend(members.into_inner().members.into_iter().map(Resource::from));
        Ok(resources)
    }
}
