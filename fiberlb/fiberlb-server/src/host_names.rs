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
    sync::Arc,
};

use photon_projects::{DomainGrants, domains::normalize};
use uuid::Uuid;

use crate::{
    desired_state::DesiredState,
    maps::MultiMap,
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

/// The normalized names of one resource.
type ResourceNames = BTreeMap<String, NameUse>;

/// Returns the names in an uploaded certificate.
type SubjectNames<'a> = &'a dyn Fn(Uuid) -> Vec<String>;

/// The names that a load balancer, certificate or listener uses.
pub(crate) fn names_of(state: &DesiredState, id: Uuid, subject_names: SubjectNames<'_>) -> ResourceNames {
    let name_use =
        |kind, owner| NameUse { id, kind, project: state.project_of(owner).to_owned(), is_explicit: false };
    if let Some(balancer) = state.balancers.get(&id) {
        return normalized(balancer.dns_names().map(|(name, _)| name), &name_use(Kind::Balancer, id));
    }
    if let Some(acme) = state.certificates.get(&id).and_then(|certificate| certificate.acme.as_ref()) {
        return normalized(&acme.hosts, &name_use(Kind::Certificate, id));
    }
    // Names in a private subnet concern no other project.
    let is_public = |listener: &&ListenerRecord| {
        state.balancers.get(&listener.balancer).is_some_and(|balancer| balancer.vip.is_none())
    };
    let Some(listener) = state.listeners.get(&id).filter(is_public) else { return ResourceNames::new() };
    let mut hosts = listener.handling.host_names.clone();
    let is_explicit = !hosts.is_empty();
    if !is_explicit {
        let is_uploaded = |id: &Uuid| state.certificates.get(id).is_some_and(|record| record.acme.is_none());
        let certificates = listener.certificates.iter().flat_map(|served| served.all());
        hosts.extend(certificates.filter(is_uploaded).flat_map(subject_names));
        hosts.extend(routed_hosts(listener));
        hosts.retain(|host| is_qualified(host));
    }
    normalized(hosts, &NameUse { is_explicit, ..name_use(Kind::Listener, listener.balancer) })
}

fn normalized(names: impl IntoIterator<Item = impl AsRef<str>>, name_use: &NameUse) -> ResourceNames {
    // An older checkpoint lacks some projects, and no project owns a top-level domain by using it.
    let can_own =
        |name: &String| !name_use.project.is_empty() && (!name.starts_with('*') || is_qualified(name));
    let names = names.into_iter().map(|name| normalize(name.as_ref()));
    names.filter(can_own).map(|name| (name, name_use.clone())).collect()
}

/// The host names in use, and the domain grants. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct HostNames {
    by_name: MultiMap<String, NameUse>,
    /// Uses by parent domain, which groups the names that one wildcard matches.
    by_parent: MultiMap<String, NameUse>,
    /// The names that each project uses.
    by_project: MultiMap<String, String>,
    /// Each project's listeners that have explicit uses.
    explicit_users: MultiMap<String, Uuid>,
    grants: Arc<DomainGrants>,
}

impl HostNames {
    pub(crate) fn collect(state: &DesiredState, subject_names: SubjectNames<'_>) -> Self {
        let mut names = Self::default();
        names.set_grants(state.isolation.grants.clone());
        for id in state.balancers.keys().chain(state.certificates.keys()).chain(state.listeners.keys()) {
            names.set(&names_of(state, *id, subject_names), true);
        }
        names
    }

    pub(crate) fn set_grants(&mut self, grants: DomainGrants) {
        self.grants = Arc::new(grants);
    }

    /// Replaces all names of one resource.
    pub(crate) fn replace(&mut self, old: &ResourceNames, new: &ResourceNames) {
        self.set(old, false);
        self.set(new, true);
    }

    fn set(&mut self, names: &ResourceNames, is_present: bool) {
        for (name, name_use) in names {
            let project = &name_use.project;
            self.by_name.set(name.clone(), name_use.clone(), is_present);
            self.by_parent.set(parent(name).to_owned(), name_use.clone(), is_present);
            let is_used = self.uses_of(name).any(|other| other.project == *project);
            self.by_project.set(project.clone(), name.clone(), is_used);
            if name_use.is_explicit {
                self.explicit_users.set(project.clone(), name_use.id, is_present);
            }
        }
    }

    /// All uses, ordered by name and ID.
    pub(crate) fn uses(&self) -> impl Iterator<Item = (&str, &NameUse)> {
        self.by_name.iter().map(|(name, name_use)| (name.as_str(), name_use))
    }

    /// The names of each project.
    pub(crate) fn by_project(&self) -> BTreeMap<String, BTreeSet<String>> {
        let names = |project: &String| (project.clone(), self.by_project.get(project).cloned().collect());
        self.by_project.keys().map(names).collect()
    }

    pub(crate) fn count(&self) -> u64 {
        self.by_name.keys().len() as u64
    }

    pub(crate) fn count_of(&self, project: &str) -> u64 {
        self.by_project.count(project) as u64
    }

    /// The uses of exactly this normalized name.
    pub(crate) fn uses_of(&self, name: &str) -> impl Iterator<Item = &NameUse> + use<'_> {
        self.by_name.get(name)
    }

    pub(crate) fn contains(&self, name: &str, name_use: &NameUse) -> bool {
        self.uses_of(name).any(|other| other == name_use)
    }

    /// The uses of a name, and of the wildcard that matches it.
    fn covering(&self, name: &str) -> impl Iterator<Item = &NameUse> {
        self.uses_of(name).chain(self.uses_of(&wildcard_for(name)))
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
        let matched = name.strip_prefix("*.").map(|domain| self.by_parent.get(domain));
        let mut overlapping = self.covering(name).chain(matched.into_iter().flatten());
        let has_priority =
            |other: &NameUse| other.project != project && first_own.is_none_or(|own| other.id < own);
        overlapping.any(has_priority).then_some(Conflict::Used)
    }

    /// A name that a project uses but does not own. `checked` is an earlier state without such a name, which
    /// limits the search to the changes.
    pub(crate) fn find_conflict(&self, checked: &Self) -> Option<String> {
        let has_conflict = |name: &String| {
            self.uses_of(name).any(|name_use| self.conflict(&name_use.project, name).is_some())
        };
        let changed = self.by_name.changed_since(&checked.by_name);
        if self.grants != checked.grants || changed.iter().any(|name| name.starts_with('*')) {
            return self.by_name.keys().find(|name| has_conflict(name)).cloned();
        }
        let mut affected: BTreeSet<String> = changed.iter().map(|name| wildcard_for(name)).collect();
        affected.extend(changed);
        affected.into_iter().find(has_conflict)
    }

    /// Whether [`Self::may_serve`] can be false for a project.
    pub(crate) fn restricts(&self, project: &str, checks_owners: bool) -> bool {
        let has_other_user = match checks_owners {
            true => self.by_project.keys().any(|user| user != project),
            false => self.explicit_users.keys().any(|user| user != project),
        };
        has_other_user || self.grants.iter().any(|grant| grant.project != project)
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

fn wildcard_for(name: &str) -> String {
    ["*.", parent(name)].concat()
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
        let mut names = HostNames { grants: Arc::new(grants), ..HostNames::default() };
        for (age, &(name, project)) in (0..).zip(uses) {
            let id = Uuid::from_u128(age);
            let name_use =
                NameUse { id, kind: Kind::Certificate, project: project.to_owned(), is_explicit: false };
            names.set(&normalized([name], &name_use), true);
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
