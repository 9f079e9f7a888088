//! One of FiberLB's processes. It is asked for load balancers, listeners and members by the keys that the clients' notes have for them: a name, or
//! what a member says of itself, since members are known by their addresses.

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
    super::resources::{Api, Said, Thing, number_of, text},
    records,
};

/// The load balancer of all listeners, and its pool, which has all members.
pub(super) const COMMON: &str = "matrix";
/// The first of the ports that listeners get.
const FIRST_PORT: u64 = 10_080;
/// Fewer than there are listeners wanted.
const PORTS: u64 = 8;
const MEMBER_PORT: u16 = 80;

type Authorized = InterceptedService<Channel, BearerToken>;

/// What a key is for.
enum Kind {
    Balancer,
    Listener,
    Member,
}

impl Kind {
    fn of(key: &str) -> Self {
        match key.split('/').next() {
            Some("listeners") => Self::Listener,
            Some("members") => Self::Member,
            _ => Self::Balancer,
        }
    }
}

/// Where the listener of a key listens.
fn port(key: &str) -> u32 {
    u32::try_from(FIRST_PORT + number_of(key) % PORTS).unwrap_or_default()
}

/// The address of the member of a key. No two keys have the same.
fn address(key: &str) -> Ipv6Addr {
    Ipv6Addr::from_bits((0xfd00 << 112) | u128::from(number_of(key)))
}

/// What a member is called in requests.
fn member(key: &str) -> String {
    format!("[{}]:{MEMBER_PORT}", address(key))
}

/// The control API of a process.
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

    /// All load balancers. A long run leaves more than one page of them.
    async fn all_balancers(&self) -> Result<Vec<Thing>, Status> {
        let (mut balancers, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = ListLoadBalancersRequest { page_token, ..ListLoadBalancersRequest::default() };
            let page = self.balancers().list_load_balancers(request).await?.into_inner();
            balancers.extend(page.load_balancers.into_iter().map(Thing::from));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(balancers);
            }
        }
    }
}

impl Api for Server {
    const KINDS: &'static [&'static str] = &["listeners", "listeners", "listeners", "members"];

    fn read(path: &str, record: &Value) -> Said {
        records::read(path, record)
    }

    async fn get(&self, key: &str) -> Result<Option<Thing>, Status> {
        let found = match Kind::of(key) {
            Kind::Balancer => {
                let load_balancer = key.to_owned();
                let request = GetLoadBalancerRequest { load_balancer, ..GetLoadBalancerRequest::default() };
                self.balancers().get_load_balancer(request).await.map(|found| Thing::from(found.into_inner()))
            }
            Kind::Listener => {
                let request =
                    GetListenerRequest { listener: key.to_owned(), ..GetListenerRequest::default() };
                self.listeners().get_listener(request).await.map(|found| Thing::from(found.into_inner()))
            }
            Kind::Member => {
                let (pool, member) = (COMMON.to_owned(), member(key));
                let request = GetMemberRequest { pool, member, ..GetMemberRequest::default() };
                self.members().get_member(request).await.map(|found| Thing::from(found.into_inner()))
            }
        };
        match found {
            Err(status) if status.code() == Code::NotFound => Ok(None),
            found => found.map(Some),
        }
    }

    async fn create(&self, key: &str, value: &str) -> Result<Thing, Status> {
        let (name, description) = (Some(key.to_owned()), Some(text(key, value)));
        match Kind::of(key) {
            Kind::Balancer => {
                let spec = Some(LoadBalancerSpec { name, description, ..LoadBalancerSpec::default() });
                let request = CreateLoadBalancerRequest { spec, ..CreateLoadBalancerRequest::default() };
                Ok(self.balancers().create_load_balancer(request).await?.into_inner().into())
            }
            Kind::Listener => {
                let protocol_port = Some(port(key));
                let spec = Some(ListenerSpec { name, description, protocol_port, ..ListenerSpec::default() });
                let load_balancer = COMMON.to_owned();
                // The history has one change for each call, so none is taken back.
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

    async fn update(&self, key: &str, version: u64, value: &str) -> Result<Thing, Status> {
        let description = Some(text(key, value));
        let request = UpdateLoadBalancerRequest {
            load_balancer: key.to_owned(),
            spec: Some(LoadBalancerSpec { description, ..LoadBalancerSpec::default() }),
            expected_version: version,
            ..UpdateLoadBalancerRequest::default()
        };
        Ok(self.balancers().update_load_balancer(request).await?.into_inner().into())
    }

    async fn delete(&self, key: &str, version: u64) -> Result<u64, Status> {
        let (named, expected_version) = (key.to_owned(), version);
        match Kind::of(key) {
            Kind::Balancer => {
                let request = DeleteLoadBalancerRequest {
                    load_balancer: named,
                    expected_version,
                    ..DeleteLoadBalancerRequest::default()
                };
                Ok(self.balancers().delete_load_balancer(request).await?.into_inner().version)
            }
            Kind::Listener => {
                let request = DeleteListenerRequest {
                    listener: named,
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

    async fn list(&self) -> Result<BTreeSet<Thing>, Status> {
        let mut things: BTreeSet<Thing> = self.all_balancers().await?.into_iter().collect();
        let listeners = self.listeners().list_listeners(ListListenersRequest::default()).await?;
        things.extend(listeners.into_inner().listeners.into_iter().map(Thing::from));
        let request = ListMembersRequest { pool: COMMON.to_owned(), ..ListMembersRequest::default() };
        let members = self.members().list_members(request).await?;
        things.extend(members.into_inner().members.into_iter().map(Thing::from));
        Ok(things)
    }
}
