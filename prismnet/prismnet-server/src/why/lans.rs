//! Explains traffic that fails because a LAN guest uses an address that it may not.

use uuid::Uuid;

use super::{Blocker, Diagnosis, QueryEndpoint, QueryLabels, ReachabilityQuery, TenantView};
use crate::refusals;

impl TenantView {
    /// Returns `None` unless an endpoint's guest has only a refused IPv4 address, or the query is for one.
    pub(super) fn diagnose_refusal(&self, query: &ReachabilityQuery) -> Option<Diagnosis> {
        let ReachabilityQuery { from, to, traffic } = *query;
        let port_of = |endpoint| match endpoint {
            QueryEndpoint::Port(id) => Some(id),
            QueryEndpoint::Address(address) => {
                self.find_port_by_address(address, None).ok()?.map(|(id, _)| id)
            }
            QueryEndpoint::Host => None,
        };
        let refusal_of = |id: Uuid| {
            let port = self.desired.port(id)?;
            Some((id, port, refusals::find(id, port, &self.nodes)?))
        };
        let is_ipv6 = |endpoint| matches!(endpoint, QueryEndpoint::Address(address) if address.is_ipv6());
        let ports: Vec<Uuid> = [from, to].into_iter().filter_map(port_of).collect();
        let (id, port, refusal) = match ports.is_empty() {
            true => {
                let mut all = self.project_ports.iter().copied().filter_map(refusal_of);
                all.find(|(_, _, refusal)| to == QueryEndpoint::Address(refusal.address))?
            }
            false if is_ipv6(from) || is_ipv6(to) => return None,
            false => ports.into_iter().filter_map(refusal_of).find(|(_, _, refusal)| refusal.is_blocking)?,
        };
        let label = |endpoint| match endpoint {
            QueryEndpoint::Port(id) => self.port_name(id),
            QueryEndpoint::Address(address) => address.to_string(),
            QueryEndpoint::Host => "host".to_owned(),
        };
        let (reason, fix) = refusals::explain(refusal, &self.port_name(id), port);
        Some(QueryLabels { from: label(from), to: label(to), traffic }.stopped(Blocker::new(reason, fix)))
    }
}
