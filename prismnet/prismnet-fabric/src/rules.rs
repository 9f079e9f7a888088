//! Security group rules.

use std::collections::BTreeSet;

use uuid::Uuid;

use crate::{Fabric, Family, Remote, Rule, flows::Question, routing::Party};

impl Fabric {
    /// The first rule, by its id, with which a port's security groups allow something.
    pub(crate) fn rule(&self, party: Party<'_>, question: &Question) -> Option<Uuid> {
        let other = self.known(party.network, question.other).and_then(|other| other.port.groups.as_ref());
        let groups = party.port.groups.iter().flatten().filter_map(|id| self.groups.get(id));
        let rules = groups.flat_map(|group| &group.rules).filter(|rule| rule.allows(question, other));
        rules.map(|rule| rule.id).min()
    }
}

impl Rule {
    /// `other`: the security groups that the other end is in.
    fn allows(&self, question: &Question, other: Option<&BTreeSet<Uuid>>) -> bool {
        self.direction == question.direction
            && self.family == Family::of(question.other)
            && match self.protocol {
                Some(protocol) => protocol == question.protocol && self.ports.contains(&question.port),
                None => self.ports == (0..=u16::MAX),
            }
            && match &self.remote {
                Remote::Prefixes(prefixes) => prefixes.iter().any(|prefix| prefix.contains(&question.other)),
                Remote::Group(group) => other.is_some_and(|groups| groups.contains(group)),
            }
    }
}
