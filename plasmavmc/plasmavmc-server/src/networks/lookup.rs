//! Looks up a project's PrismNET resources for EC2. This process sees all projects, so every result is
//! filtered.

use std::collections::HashMap;

use prismnet_proto::v1::{self, security_groups_client::SecurityGroupsClient, subnets_client::SubnetsClient};
use tonic::Status;
use uuid::Uuid;

use super::Networks;

async fn fetch_all_pages<T, F: Future<Output = Result<(Vec<T>, String), Status>>>(
    fetch_page: impl Fn(String) -> F,
) -> Result<Vec<T>, Status> {
    let (mut items, mut token) = fetch_page(String::new()).await?;
    while !token.is_empty() {
        let (page_items, next_token) = fetch_page(token).await?;
        items.extend(page_items);
        token = next_token;
    }
    Ok(items)
}

impl Networks {
    /// Returns the networks that a project's instances can use, with their CIDRs.
    pub(crate) async fn usable_networks(
        &self,
        project: &str,
    ) -> Result<Vec<(v1::Network, Vec<String>)>, Status> {
        let networks = |page_token| async {
            let request =
                v1::ListNetworksRequest { project: project.to_owned(), page_token, ..Default::default() };
            self.map_response(self.networks().list_networks(request).await)
                .map(|page| (page.networks, page.next_page_token))
        };
        let subnets = |page_token| async {
            let request =
                v1::ListSubnetsRequest { project: project.to_owned(), page_token, ..Default::default() };
            self.map_response(SubnetsClient::new(self.channel.clone()).list_subnets(request).await)
                .map(|page| (page.subnets, page.next_page_token))
        };
        let mut ranges: HashMap<String, Vec<String>> = HashMap::new();
        for subnet in fetch_all_pages(subnets).await? {
            ranges.entry(subnet.network_id).or_default().push(subnet.cidr);
        }
        let usable = fetch_all_pages(networks)
            .await?
            .into_iter()
            .filter(|network| network.shared || network.project_id == project);
        let with_ranges = usable.map(|network| {
            let cidrs = ranges.remove(&network.id).unwrap_or_default();
            (network, cidrs)
        });
        Ok(with_ranges.collect())
    }

    pub(crate) async fn security_groups(&self, project: &str) -> Result<Vec<v1::SecurityGroup>, Status> {
        let page = |page_token| async {
            let request =
                v1::ListSecurityGroupsRequest { project: project.to_owned(), page_token, page_size: 0 };
            let response =
                SecurityGroupsClient::new(self.channel.clone()).list_security_groups(request).await;
            self.map_response(response).map(|page| (page.security_groups, page.next_page_token))
        };
        Ok(fetch_all_pages(page).await?.into_iter().filter(|group| group.project_id == project).collect())
    }

    /// Returns the security group IDs of each port in a project, by port ID.
    pub(crate) async fn port_groups(&self, project: &str) -> Result<HashMap<String, Vec<String>>, Status> {
        Ok(self
            .list_ports(project)
            .await?
            .into_iter()
            .map(|port| (port.id, port.security_group_ids))
            .collect())
    }

    pub(super) async fn list_floating_ips(&self, project: &str) -> Result<Vec<v1::FloatingIp>, Status> {
        let page = |page_token| async {
            let request =
                v1::ListFloatingIpsRequest { project: project.to_owned(), page_token, page_size: 0 };
            self.map_response(self.floating_ips().list_floating_ips(request).await)
                .map(|page| (page.floating_ips, page.next_page_token))
        };
        fetch_all_pages(page).await
    }

    pub(super) async fn list_ports(&self, project: &str) -> Result<Vec<v1::Port>, Status> {
        let page = |page_token| async {
            let request =
                v1::ListPortsRequest { project: project.to_owned(), page_token, ..Default::default() };
            self.map_response(self.ports().list_ports(request).await)
                .map(|page| (page.ports, page.next_page_token))
        };
        fetch_all_pages(page).await
    }

    /// Replaces the security groups of a port.
    pub(crate) async fn set_groups(
        &self,
        project: &str,
        port: Uuid,
        groups: Vec<String>,
    ) -> Result<(), Status> {
        let spec =
            Some(v1::PortSpec { security_groups: Some(v1::Texts { texts: groups }), ..Default::default() });
        let request = v1::UpdatePortRequest {
            project: project.to_owned(),
            port: port.to_string(),
            spec,
            expected_version: 0,
        };
        self.map_response(self.ports().update_port(request).await).map(drop)
    }
}
