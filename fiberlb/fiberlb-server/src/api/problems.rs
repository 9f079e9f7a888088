//! Finds what a load balancer lacks although its own records are in order.

use std::collections::BTreeSet;

use super::Api;
use crate::{
    assessment::find_broken_references,
    certificates::CertificateInfo,
    editor::{EditError, Stored},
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

    /// Adds a description of each port, group, bucket or zone that another service no longer has.
    pub(super) async fn find_broken_references(&self, tree: &Tree, problems: &mut Vec<String>) {
        let Stored { project, id, record, .. } = &tree.balancer;
        let pools: Vec<_> = tree.pools.iter().map(|branch| &branch.pool.record).collect();
        let known_count = problems.len();
        let result = find_broken_references(&self.editor.cloud, project, *id, record, &pools, problems).await;
        if problems.len() == known_count {
            problems.extend(self.unserved_dns_names(record).await);
        }
        for address in &record.previous_addresses {
            let place = address.map_or_else(|| "all addresses".to_owned(), |address| address.to_string());
            problems.push(format!("it is also served at {place}, until DNS caches have expired"));
        }
        if let Err(status) = result {
            tracing::debug!(error = status.message(), "could not check the references of a load balancer");
        }
    }
}
