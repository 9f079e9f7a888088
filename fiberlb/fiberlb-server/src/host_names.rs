//! Ownership of host names. Pure.
//!
//! The longest domain grant owns a name. Outside every grant, the project with the oldest resource that uses
//! it does. Uses are derived from load balancers, listeners and certificates, so an upgrade or a restore
//! needs no migration and a deletion frees the name.
//!
//! The editor refuses new conflicts. A conflict from an earlier release or a later grant keeps serving, and
//! is reported.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use photon_projects::{DomainGrants, domains::normalize};
use uuid::Uuid;

use crate::{
    desired_state::DesiredState,
    metadata::{
        handling::{ActionRecord, Comparison, PartRecord},
        keys::Kind,
        records::ListenerRecord,
    },
    spec::is_host_name,
};

/// A resource that uses a host name. IDs are ordered by creation time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NameUse {
    pub(crate) id: Uuid,
    pub(crate) kind: Kind,
    pub(crate) project: String,
    /// The name is in a listener's `host_names`.
    is_explicit: bool,
}

/// Why a project may not use a name. The message does not reveal the other project.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    #[error("belongs to another project by a domain grant")]
    Granted,
    #[error("belongs to another project, which used it first")]
    Used,
}

type Index = BTreeMap<String, BTreeSet<NameUse>>;

/// The host names in use, and the domain grants.
#[derive(Debug, Default)]
pub(crate) struct HostNames {
    by_name: Index,
    /// Uses by parent domain, which groups the names that one wildcard matches.
    by_parent: Index,
    /// The number of names that each project uses.
    counts: BTreeMap<String, u64>,
    /// The projects that use a name or have a grant.
    owners: BTreeSet<String>,
    /// The projects that have a grant or an explicit use.
    explicit_owners: BTreeSet<String>,
    grants: DomainGrants,
}

impl HostNames {
    /// `subject_names` returns the names in an uploaded certificate.
    pub(crate) fn collect(state: &DesiredState, subject_names: &dyn Fn(Uuid) -> Vec<String>) -> Self {
        let grants = state.isolation.grants.clone();
        let owners: BTreeSet<String> = grants.iter().map(|grant| grant.project.to_owned()).collect();
        let mut names = Self { grants, explicit_owners: owners.clone(), owners, ..Self::default() };
        let name_use = |kind, id, owner| NameUse {
            id,
            kind,
            project: state.project_of(owner).to_owned(),
            is_explicit: false,
        };
        for (&id, balancer) in &state.balancers {
            for (name, _) in balancer.dns_names() {
                names.insert(name, name_use(Kind::Balancer, id, id));
            }
        }
        for (&id, certificate) in &state.certificates {
            for host in certificate.acme.iter().flat_map(|acme| &acme.hosts) {
                names.insert(host, name_use(Kind::Certificate, id, id));
            }
        }
        for (&id, listener) in &state.listeners {
            // Names in a private subnet concern no other project.
            if state.balancers.get(&listener.balancer).is_none_or(|balancer| balancer.vip.is_some()) {
                continue;
            }
            let mut hosts = listener.handling.host_names.clone();
            let is_explicit = !hosts.is_empty();
            if !is_explicit {
                let is_uploaded =
                    |id: &Uuid| state.certificates.get(id).is_some_and(|record| record.acme.is_none());
                let certificates = listener.certificates.iter().flat_map(|served| served.all());
                hosts.extend(certificates.filter(is_uploaded).flat_map(subject_names));
                hosts.extend(routed_hosts(listener));
                hosts.retain(|host| is_qualified(host));
            }
            for host in hosts {
                names.insert(
                    &host,
                    NameUse { is_explicit, ..name_use(Kind::Listener, id, listener.balancer) },
                );
            }
        }
        names
    }

    fn insert(&mut self, name: &str, name_use: NameUse) {
        let name = normalize(name);
        // An older checkpoint lacks some projects, and no project owns a top-level domain by using it.
        if name_use.project.is_empty() || (name.starts_with('*') && !is_qualified(&name)) {
            return;
        }
        if !self.uses_of(&name).any(|other| other.project == name_use.project) {
            *self.counts.entry(name_use.project.clone()).or_default() += 1;
        }
        self.owners.insert(name_use.project.clone());
        if name_use.is_explicit {
            self.explicit_owners.insert(name_use.project.clone());
        }
        self.by_parent.entry(parent(&name).to_owned()).or_default().insert(name_use.clone());
        self.by_name.entry(name).or_default().insert(name_use);
    }

    /// All uses, ordered by name and ID.
    pub(crate) fn uses(&self) -> impl Iterator<Item = (&str, &NameUse)> {
        self.by_name
            .iter()
            .flat_map(|(name, uses)| uses.iter().map(move |name_use| (name.as_str(), name_use)))
    }

    pub(crate) fn count(&self) -> u64 {
        self.by_name.len() as u64
    }

    pub(crate) fn count_of(&self, project: &str) -> u64 {
        self.counts.get(project).copied().unwrap_or_default()
    }

    /// The uses of exactly this normalized name.
    pub(crate) fn uses_of(&self, name: &str) -> impl Iterator<Item = &NameUse> + use<'_> {
        self.by_name.get(name).into_iter().flatten()
    }

    pub(crate) fn contains(&self, name: &str, name_use: &NameUse) -> bool {
        self.by_name.get(name).is_some_and(|uses| uses.contains(name_use))
    }

    /// The uses of a name, and of the wildcard that matches it.
    fn covering(&self, name: &str) -> impl Iterator<Item = &NameUse> {
        let wildcard = self.by_name.get(&["*.", parent(name)].concat());
        self.by_name.get(name).into_iter().chain(wildcard).flatten()
    }

    /// Why a normalized name does not belong to a project.
    pub(crate) fn conflict(&self, project: &str, name: &str) -> Option<Conflict> {
        if self.grants.conflict(project, name).is_some() {
            return Some(Conflict::Granted);
        }
        if self.grants.owner(name).is_some() {
            return None;
        }
        let first_own = self.covering(name).filter(|own| own.project == project).map(|own| own.id).min();
        let matched = name.strip_prefix("*.").and_then(|domain| self.by_parent.get(domain));
        let mut overlapping = self.covering(name).chain(matched.into_iter().flatten());
        let has_priority =
            |other: &NameUse| other.project != project && first_own.is_none_or(|own| other.id < own);
        overlapping.any(has_priority).then_some(Conflict::Used)
    }

    /// Whether [`Self::may_serve`] can be false for a project.
    pub(crate) fn restricts(&self, project: &str, checks_owners: bool) -> bool {
        let owners = if checks_owners { &self.owners } else { &self.explicit_owners };
        owners.iter().any(|owner| owner != project)
    }

    /// Whether a project's default listener may serve a normalized name.
    pub(crate) fn may_serve(&self, project: &str, host: &str, checks_owners: bool) -> bool {
        let mut is_foreign = false;
        for name_use in self.covering(host) {
            if name_use.project == project {
                return true;
            }
            is_foreign |= checks_owners || name_use.is_explicit;
        }
        self.grants.owner(host).map_or(!is_foreign, |grant| grant.project == project)
    }
}

/// The name without its first label.
pub(crate) fn parent(name: &str) -> &str {
    name.split_once('.').map_or("", |(_, parent)| parent)
}

/// Whether a name or wildcard, as in a certificate, covers a normalized host name.
pub(crate) fn covers(pattern: &str, host: &str) -> bool {
    pattern.eq_ignore_ascii_case(host)
        || pattern.strip_prefix("*.").is_some_and(|domain| domain.eq_ignore_ascii_case(parent(host)))
}

/// Excludes addresses and names such as `localhost`, which many certificates contain.
fn is_qualified(name: &str) -> bool {
    let domain = name.strip_prefix("*.").unwrap_or(name);
    domain.contains('.') && is_host_name(domain) && domain.parse::<IpAddr>().is_err()
}

/// The names that a listener's policies route or redirect with `host = NAME`.
pub(crate) fn routed_hosts(listener: &ListenerRecord) -> BTreeSet<String> {
    let policies = listener.handling.policies.iter().filter(|policy| policy.action != ActionRecord::Reject);
    policies
        .flat_map(|policy| &policy.rules)
        .filter(|rule| {
            rule.part == PartRecord::HostName && rule.comparison == Comparison::EqualTo && !rule.is_inverted
        })
        .map(|rule| normalize(crate::handling::host_name(&rule.value)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both lists hold names with their projects. Earlier uses are older.
    fn names(uses: &[(&str, &str)], grants: &[(&str, &str)]) -> HostNames {
        let grants =
            grants.iter().map(|&(suffix, project)| (suffix.to_owned(), project.to_owned())).collect();
        let mut names = HostNames { grants, ..HostNames::default() };
        for (age, &(name, project)) in (0..).zip(uses) {
            let id = Uuid::from_u128(age);
            names.insert(
                name,
                NameUse { id, kind: Kind::Certificate, project: project.to_owned(), is_explicit: false },
            );
        }
        names
    }

    #[test]
    fn first_use_owns_names_and_wildcards() {
        let names = names(&[("WWW.one.example.", "a"), ("*.two.example", "a"), ("*.example", "a")], &[]);
        for name in ["www.one.example", "*.one.example", "x.two.example", "*.two.example"] {
            assert_eq!(names.conflict("b", name), Some(Conflict::Used), "{name}");
            assert_eq!(names.conflict("a", name), None, "{name}");
        }
        for name in ["api.one.example", "two.example", "y.x.two.example"] {
            assert_eq!(names.conflict("b", name), None, "{name}");
        }
    }

    #[test]
    fn longest_grant_overrides_first_use() {
        let names = names(&[("www.one.example", "b")], &[("one.example", "a"), ("b.one.example", "b")]);
        assert_eq!(names.conflict("a", "www.one.example"), None);
        assert_eq!(names.conflict("b", "www.one.example"), Some(Conflict::Granted));
        assert_eq!(names.conflict("b", "x.b.one.example"), None);
        assert_eq!(names.conflict("a", "*.one.example"), Some(Conflict::Granted));
        assert!(!names.may_serve("b", "api.one.example", false));
    }

    #[test]
    fn existing_conflict_keeps_serving() {
        let names = names(&[("one.example", "a"), ("one.example", "b")], &[]);
        assert_eq!(names.conflict("a", "one.example"), None);
        assert_eq!(names.conflict("b", "one.example"), Some(Conflict::Used));
        assert!(names.may_serve("b", "one.example", true));
        assert!(!names.may_serve("c", "one.example", true));
        assert!(names.may_serve("c", "one.example", false));
    }
}
