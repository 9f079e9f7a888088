//! Looks up a project's PrismNET resources for EC2. This process sees all projects, so every result is filtered.

use std::collections::HashMap;

use prismnet_proto::v1::{self, security_groups_client::SecurityGroupsClient, subnets_client::SubnetsClient};
use tonic::Status;
use uuid::Uuid;

use super::Networks;

/// All pages of a list.
async fn all<T, F: Future<Output = Result<(Vec<T>, String), Status>>>(
    page: impl Fn(String) -> F,
) -> Result<Vec<T>, Status> {
    let (mut all, mut token) = page(String::new()).await?;
    while !token.is_empty() {
        let (more, next) = page(token).await?;
        all.extend(more);
        token = next;
    }
    Ok(all)
}

impl Networks {
    /// The networks that a project's instances can be in, with their address ranges.
    pub(crate) async fn usable(&self, project: &str) -> Result<Vec<(v1::Network, Vec<String>)>, Status> {
        let networks = |page_token| async {
            let request =
                v1::ListNetworksRequest { project: project.to_owned(), page_token, ..Default::default() };
            self.answer(self.networks().list_networks(request).await)
                .map(|page| (page.networks, page.next_page_token))
        };
        let subnets = |page_token| async {
            let request =
                v1::ListSubnetsRequest { project: project.to_owned(), page_token, ..Default::default() };
            self.answer(SubnetsClient::new(self.channel.clone()).list_subnets(request).await)
                .map(|page| (page.subnets, page.next_page_token))
        };
        let mut ranges: HashMap<String, Vec<String>> = HashMap::new();
        for subnet in all(subnets).await? {
            ranges.entry(subnet.network_id).or_default().push(subnet.cidr);
        }
        let usable = all(networks)
            .await?
            .into_iter()
            .filter(|network| network.shared || network.project_id == project);
        Ok(usable
            .map(|network| (ranges.remove(&network.id), network))
            .map(|(ranges, network)| (network, ranges.unwrap_or_default()))
            .collect())
    }

    pub(crate) async fn security_groups(&self, project: &str) -> Result<Vec<v1::SecurityGroup>, Status> {
        let page = |page_token| async {
            let request =
                v1::ListSecurityGroupsRequest { project: project.to_owned(), page_token, page_size: 0 };
            let listed = SecurityGroupsClient::new(self.channel.clone()).list_security_groups(request).await;
            self.answer(listed).map(|page| (page.security_groups, page.next_page_token))
        };
        Ok(all(page).await?.into_iter().filter(|group| group.project_id == project).collect())
    }

    /// The ids of the security groups of a project's ports, by the ports' ids.
    pub(crate) async fn port_groups(&self, project: &str) -> Result<HashMap<String, Vec<String>>, Status> {
        let page = |page_token| async {
            let request =
                v1::ListPortsRequest { project: project.to_owned(), page_token, ..Default::default() };
            self.answer(self.ports().list_ports(request).await).map(|page| (page.ports, page.next_page_token))
        };
        Ok(all(page).await?.into_iter().map(|port| (port.id, port.security_group_ids)).collect())
    }

    /// Replaces the security groups of a port.
    pub(crate) async fn set_groups(
        &self,
        project: &str,
        port: Uuid,
        texts: Vec<String>,
    ) -> Result<(), Status> {
        let spec = Some(v1::PortSpec { security_groups: Some(v1::Texts { texts }), ..Default::default() });
        let request = v1::UpdatePortRequest {
            project: project.to_owned(),
            port: port.to_string(),
            spec,
            expected_version: 0,
        };
        self.answer(self.ports().update_port(request).await).map(drop)
    }
}
