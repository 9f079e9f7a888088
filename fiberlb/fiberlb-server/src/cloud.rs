//! Clients for PrismNET, PlasmaVMC, FlashDNS and LightningSTOR. Proxied requests never wait for these services.

pub(crate) mod instance_members;
pub(crate) mod membership;
pub(crate) mod references;
mod stand_ins;

use std::{
    net::{IpAddr, Ipv4Addr},
    num::NonZeroU32,
    str::FromStr,
};

use flashdns_proto::v1::{
    CheckAcmeChallengeRequest, SetAcmeChallengeRequest, owned_names_client::OwnedNamesClient,
};
use lightningstor_proto::v1::{GetSiteObjectRequest, site_objects_client::SiteObjectsClient};
use photon_addresses::{channel, dns::Publisher};
use photon_records::{Holder, declarations::dry_run};
use photon_runtime::{ConfigError, Context, advice::from_service};
use plasmavmc_proto::v1::{ResolvePortsRequest, ResolvePortsResponse, groups_client::GroupsClient};
use prismnet_proto::{
    hosts::ALIASES,
    v1::{
        CreateVipRequest, DeleteVipRequest, MemberQuery, ResolveMembersRequest, ResolvedMember,
        hosts_client::HostsClient,
    },
};
use tonic::{Code, Response, Status, transport::Channel};
use uuid::Uuid;

use crate::{
    config::Config,
    metadata::{
        keys::Kind,
        networks::{GuestRecord, VipRecord},
    },
};

const SERVICE: &str = "fiberlb";
/// The most members to resolve in one RPC.
const RESOLVE_BATCH_SIZE: usize = 200;

/// Connections to the other services. The default value has none.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cloud {
    pub(crate) networks: Option<Channel>,
    pub(crate) instances: Option<Channel>,
    pub(crate) zones: Option<Channel>,
    pub(crate) storage: Option<Channel>,
    pub(crate) dns: Publisher,
}

impl Cloud {
    pub(crate) fn new(config: &Config, context: &Context) -> Result<Self, ConfigError> {
        let open =
            |key, url: &Option<String>| url.as_deref().map(|url| channel(key, url, context)).transpose();
        Ok(Self {
            networks: open("networks_api", &config.networks_api)?,
            instances: open("instances_api", &config.instances_api)?,
            zones: open("dns_api", &config.dns_api)?,
            storage: open("storage_api", &config.storage_api)?,
            dns: Publisher::new(SERVICE, config.dns_api.as_deref(), context)?,
        })
    }

    pub(crate) fn has_networks(&self) -> bool {
        self.networks.is_some()
    }

    pub(crate) fn ensure_networks(&self) -> Result<(), Status> {
        self.hosts().map(drop)
    }

    fn hosts(&self) -> Result<HostsClient<Channel>, Status> {
        self.networks
            .clone()
            .map(HostsClient::new)
            .ok_or_else(|| Status::failed_precondition("subnets and ports need the setting networks_api"))
    }

    /// Resolves members through PrismNET. Returns one result per query.
    pub(crate) async fn resolve(
        &self,
        project: &str,
        queries: &[MemberQuery],
    ) -> Result<Vec<ResolvedMember>, Status> {
        let mut members = Vec::new();
        for batch in queries.chunks(RESOLVE_BATCH_SIZE) {
            let request = ResolveMembersRequest { project: project.to_owned(), members: batch.to_vec() };
            if dry_run::is_active() {
                members.extend(stand_ins::resolve(self.hosts()?, request).await?);
            } else {
                let result = self.hosts()?.resolve_members(request).await;
                members.extend(into_message("PrismNET", result)?.members);
            }
        }
        Ok(members)
    }

    /// Returns the network ports of an instance or an instance group.
    pub(crate) async fn ports(
        &self,
        project: &str,
        instance: &str,
        group: &str,
    ) -> Result<ResolvePortsResponse, Status> {
        let channel = self.instances.clone().ok_or_else(|| {
            Status::failed_precondition("instances and groups need the setting instances_api")
        })?;
        if let Some(response) = stand_ins::ports(instance, group) {
            return Ok(response);
        }
        let request = ResolvePortsRequest {
            project: project.to_owned(),
            instance: instance.to_owned(),
            group: group.to_owned(),
        };
        into_message("PlasmaVMC", GroupsClient::new(channel).resolve_ports(request).await)
    }

    /// Creates a load balancer's VIP in a subnet. Returns its alias address and its record.
    pub(crate) async fn create_vip(
        &self,
        request: CreateVipRequest,
        name: &str,
    ) -> Result<(IpAddr, VipRecord), Status> {
        if dry_run::skips("the load balancer's address in the subnet") {
            return Ok((parse(&request.alias)?, stand_ins::vip(&request)));
        }
        let holder = Holder::new(SERVICE, Kind::Balancer.display_name(), &request.load_balancer_id, name);
        let request = holder.owning(true).request(request);
        let vip = into_message("PrismNET", self.hosts()?.create_vip(request).await)?;
        Ok((
            parse(&vip.alias)?,
            VipRecord {
                address: parse(&vip.address)?,
                subnet: parse(&vip.subnet_id)?,
                network: parse(&vip.network_id)?,
            },
        ))
    }

    /// Checks that a project has a bucket.
    pub(crate) async fn check_bucket(&self, project: &str, bucket: &str) -> Result<(), Status> {
        let channel = self.storage.clone();
        let channel =
            channel.ok_or_else(|| Status::failed_precondition("buckets need the setting storage_api"))?;
        let request = GetSiteObjectRequest {
            project_id: project.to_owned(),
            bucket: bucket.to_owned(),
            ..GetSiteObjectRequest::default()
        };
        into_message("LightningSTOR", SiteObjectsClient::new(channel).get_site_object(request).await)
            .map(drop)
    }

    fn owned_names(&self) -> Result<OwnedNamesClient<Channel>, Status> {
        self.zones
            .clone()
            .map(OwnedNamesClient::new)
            .ok_or_else(|| Status::failed_precondition("DNS-01 challenges need the setting dns_api"))
    }

    /// Checks that a zone can hold a domain's DNS-01 records.
    pub(crate) async fn check_acme_challenge(&self, domain: &str) -> Result<(), Status> {
        let request = CheckAcmeChallengeRequest {
            owner: SERVICE.to_owned(),
            domain: domain.trim_start_matches("*.").to_owned(),
        };
        match into_message("FlashDNS", self.owned_names()?.check_acme_challenge(request).await) {
            // Release 0.4 has only a method that can also change the zone.
            Err(status) if status.code() == Code::Unimplemented => {
                if !dry_run::skips("whether a zone can hold the DNS challenge") {
                    self.set_acme_challenge(domain, "", false).await?;
                }
                Ok(())
            }
            result => result.map(drop),
        }
    }

    /// Adds or removes a DNS-01 record; with an empty value, only checks that a zone holds it. Returns
    /// whether that zone has secondaries.
    pub(crate) async fn set_acme_challenge(
        &self,
        domain: &str,
        value: &str,
        remove: bool,
    ) -> Result<bool, Status> {
        let request = SetAcmeChallengeRequest {
            owner: SERVICE.to_owned(),
            domain: domain.trim_start_matches("*.").to_owned(),
            value: value.to_owned(),
            remove,
        };
        let result = self.owned_names()?.set_acme_challenge(request).await;
        Ok(into_message("FlashDNS", result)?.has_secondaries)
    }

    pub(crate) async fn delete_vip(&self, project: &str, balancer: Uuid) -> Result<(), Status> {
        if stand_ins::defers_vip_deletion(project, balancer) {
            return Ok(());
        }
        let request =
            DeleteVipRequest { project: project.to_owned(), load_balancer_id: balancer.to_string() };
        into_message("PrismNET", self.hosts()?.delete_vip(request).await).map(drop)
    }
}

pub(crate) fn random_alias() -> IpAddr {
    Ipv4Addr::from_bits(rand::random_range(ALIASES.start().to_bits()..=ALIASES.end().to_bits())).into()
}

/// Returns a member's placement in a PrismNET network, or `None` if it is outside all of them.
pub(crate) fn guest(member: &ResolvedMember) -> Option<GuestRecord> {
    let interface = NonZeroU32::new(member.interface)?;
    let subnet = member.subnet_id.parse().ok()?;
    Some(GuestRecord { interface, subnet, port: member.port_id.parse().ok(), group: None })
}

pub(crate) fn parse<T: FromStr>(text: &str) -> Result<T, Status> {
    text.parse().map_err(|_error| Status::internal(format!("invalid value from another service: {text:?}")))
}

/// Extracts the response message, or prefixes the error with the service's name.
fn into_message<T>(service: &str, result: Result<Response<T>, Status>) -> Result<T, Status> {
    result.map(Response::into_inner).map_err(|status| from_service(service, &status))
}
