//! Finds what a load balancer lacks although its own records are in order.

use std::collections::BTreeSet;

use tonic::Code;

use super::Api;
use crate::{
    certificates::CertificateInfo,
    editor::EditError,
    host_names::covers,
    metadata::{keys::Kind, records::CertificateRecord},
    status::Tree,
};

impl Api {
    /// Describes the host names of HTTPS listeners that none of their certificates covers or is ordered for.
    pub(super) async fn uncovered_names(&self, tree: &Tree) -> Result<Vec<String>, EditError> {
        let mut uncovered = BTreeSet::new();
        for listener in
            tree.listeners.iter().filter(|listener| !listener.record.handling.host_names.is_empty())
        {
            let Some(served) = &listener.record.certificates else { continue };
            let mut names = Vec::new();
            for id in served.all() {
                match self.editor.object::<CertificateRecord>(Kind::Certificate, &listener.project, id).await
                {
                    Ok(stored) => {
                        names.extend(CertificateInfo::from_pem(&stored.record.chain).dns_names);
                        names.extend(stored.record.acme.into_iter().flat_map(|acme| acme.hosts));
                    }
                    Err(EditError::NotFound { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            let hosts = listener.record.handling.host_names.iter();
            uncovered.extend(hosts.filter(|host| !names.iter().any(|name| covers(name, host))));
        }
        let describe =
            |host| format!("no certificate covers {host}, so clients will refuse it; use one that does");
        Ok(uncovered.into_iter().map(describe).collect())
    }

    /// Adds a description of each port, group or zone that another service no longer has.
    pub(super) async fn find_broken_references(&self, tree: &Tree, problems: &mut Vec<String>) {
        let cloud = &self.editor.cloud;
        let balancer = &tree.balancer;
        let project = balancer.project.as_str();
        if let Some(vip) = balancer.record.vip
            && cloud.is_port_missing(project, balancer.id).await
        {
            problems.push(format!(
                "the port of {} has been deleted; create the load balancer again",
                vip.address
            ));
        }
        for (name, is_restricted) in balancer.record.dns_names() {
            if let Err(status) = cloud.dns.check_for(name, is_restricted.then_some(project)).await
                && matches!(status.code(), Code::NotFound | Code::AlreadyExists | Code::PermissionDenied)
            {
                problems.push(format!("the DNS name {name} is not published: {}", status.message()));
            }
        }
        for group in tree.pools.iter().flat_map(|branch| &branch.pool.record.groups) {
            let result = cloud.ports(project, "", &group.id.to_string()).await;
            if result.is_err_and(|status| status.code() == Code::NotFound) {
                let member = format!("group:{}:{}", group.name, group.port);
                problems
                    .push(format!("the placement group of {member} has been deleted; remove that member"));
            }
        }
    }
}
