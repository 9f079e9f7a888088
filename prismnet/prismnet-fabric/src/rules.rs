//! Security group rules.

use std::collections::BTreeSet;

use uuid::Uuid;

use crate::{Fabric, Family, Remote, Rule, flows::RuleQuery, routing::ActivePort};

impl Fabric {
    /// Returns the lowest ID among the port's rules that allow the queried traffic.
    pub(crate) fn matching_rule(&self, active: ActivePort<'_>, query: &RuleQuery) -> Option<Uuid> {
        let peer = self.resolve_port(active.network, query.remote);
        let peer_groups = peer.and_then(|peer| peer.port.groups.as_ref());
        let groups = active.port.groups.iter().flatten().filter_map(|id| self.groups.get(id));
        let rules = groups.flat_map(|group| &group.rules).filter(|rule| rule.allows(query, peer_groups));
        rules.map(|rule| rule.id).min()
    }
}

impl Rule {
    fn allows(&self, query: &RuleQuery, peer_groups: Option<&BTreeSet<Uuid>>) -> bool {
        self.direction == query.direction
            && self.family == Family::of(query.remote)
            && match self.protocol {
                Some(protocol) => protocol == query.protocol && self.ports.contains(&query.port),
                None => self.ports == (0..=u16::MAX),
            }
            && match &self.remote {
                Remote::Prefixes(prefixes) => prefixes.iter().any(|prefix| prefix.contains(&query.remote)),
                Remote::Group(group) => peer_groups.is_some_and(|groups| groups.contains(group)),
            }
    }
}
