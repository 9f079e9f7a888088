//! Decides which zones and records a project may create.
//!
//! The longest domain grant owns a name. Outside the grants, the closest zone's owner does, and otherwise the
//! first project that uses the name. A first use proves nothing, so such a zone starts unapproved.

use metadata_store::{Commit, Scan, StoreError};
use photon_projects::{
    DomainGrant, DomainGrants,
    domains::{is_within, normalize, parent, suffixes},
};
use photon_records::scan_keys;

use super::{EditError, Editor, Scope};
use crate::{
    metadata::{keys, projects::Fence, records::RecordSetRecord, settings::Owner},
    plan, text,
};

/// Suffixes reserved for the cloud itself, local hosts and reverse lookups. A project needs a grant for them.
const RESERVED: [&str; 4] = ["internal", "local", "localhost", "arpa"];

/// The closest zone at or above a name.
pub(super) struct EnclosingZone {
    /// The normalized zone name.
    name: String,
    pub(super) owner: Option<Owner>,
}

impl EnclosingZone {
    pub(super) fn belongs_to(&self, project: &str) -> bool {
        self.owner.as_ref().is_some_and(|owner| owner.project == project)
    }

    /// Whether the zone is a longer match than a grant of the same name.
    pub(super) fn is_below(&self, grant: DomainGrant<'_>) -> bool {
        self.name.len() > grant.suffix.len()
    }
}

/// Builds an ownership error. Its message never names the other project.
pub(super) fn denied(name: &str, reason: &str) -> EditError {
    let name = normalize(name);
    let message =
        format!("{name} {reason}; an operator decides who owns a name, with: photon dns domain grant");
    StoreError::Denied { what: message }.into()
}

pub(super) fn check_grant(grants: &DomainGrants, project: &str, name: &str) -> Result<(), EditError> {
    match grants.owner(name) {
        Some(grant) if grant.project != project => Err(denied(name, "is granted to another project")),
        _ => Ok(()),
    }
}

/// Whether a normalized host name is a wildcard whose certificate covers `name`.
pub(super) fn wildcard_covers(host: &str, name: &str) -> bool {
    host.strip_prefix("*.").is_some_and(|base| parent(name) == Some(base))
}

impl Editor {
    pub(crate) async fn grants(&self) -> Result<DomainGrants, EditError> {
        match &self.projects {
            Some(projects) => Ok(projects.current_domains().await?),
            None => Ok(DomainGrants::default()),
        }
    }

    /// Checks the name of a new zone, and returns its owner. `None` stands for the operator.
    pub(super) async fn admit_zone(
        &self,
        zone: &str,
        commit: &mut Commit,
    ) -> Result<Option<Owner>, EditError> {
        let (Scope::Member(project) | Scope::OperatorIn(project)) = &self.scope else { return Ok(None) };
        let name = normalize(zone);
        let grants = self.grants().await?;
        check_grant(&grants, project, &name)?;
        self.fence(&name, commit).await?;
        let is_approved = match (grants.owner(&name), self.enclosing(&name).await?) {
            (_, Some(parent_zone)) if parent_zone.name == name => {
                return Err(EditError::ZoneExists { zone: zone.to_owned() });
            }
            _ if self.member_project().is_none() => true,
            (grant, Some(parent_zone)) if !parent_zone.belongs_to(project) => {
                if grant.is_none_or(|grant| parent_zone.is_below(grant)) {
                    return Err(denied(&name, "is in a zone of the operator or of another project"));
                }
                self.check_grants_below(&grants, project, &name).await?;
                true
            }
            (Some(_), _) => true,
            (None, Some(parent_zone)) => parent_zone.owner.is_some_and(|owner| owner.is_approved),
            (None, None) => {
                self.check_first_use(&grants, project, &name).await?;
                false
            }
        };
        Ok(Some(Owner { project: project.clone(), is_approved }))
    }

    async fn check_first_use(
        &self,
        grants: &DomainGrants,
        project: &str,
        name: &str,
    ) -> Result<(), EditError> {
        if parent(name).is_none() || RESERVED.iter().any(|suffix| is_within(name, suffix)) {
            return Err(denied(name, "is reserved"));
        }
        if grants.below(name).any(|grant| grant.project != project) {
            return Err(denied(name, "contains a domain of another project"));
        }
        if self.contains_foreign_zone(project, name).await? {
            return Err(denied(name, "contains a zone of the operator or of another project"));
        }
        self.check_foreign_hosts(project, name).await
    }

    pub(super) async fn check_foreign_hosts(&self, project: &str, name: &str) -> Result<(), EditError> {
        // An underscored name such as `_acme-challenge.www` applies to the host above it (RFC 8552).
        let subject = suffixes(name).find(|suffix| !suffix.starts_with('_')).unwrap_or(name);
        for (other_project, hosts) in self.host_names().await? {
            let overlaps = |host: &String| is_within(host, subject) || wildcard_covers(host, subject);
            if other_project != project && hosts.names.keys().any(overlaps) {
                return Err(denied(name, "contains a host name of another project"));
            }
        }
        Ok(())
    }

    async fn contains_foreign_zone(&self, project: &str, name: &str) -> Result<bool, EditError> {
        let key_of = |name: &str| text::zone_name(name).map(|name| name.key()).unwrap_or_default();
        let key_suffix = key_of(name).replace(keys::ZONES, ".");
        let all_keys = scan_keys(&self.store, Scan::under(keys::ZONES)).await?;
        let own_keys: Vec<String> =
            self.account(project).await?.zones.keys().map(|name| key_of(name)).collect();
        Ok(all_keys.iter().any(|key| key.ends_with(&key_suffix) && !own_keys.contains(key)))
    }

    /// Refuses a member's record sets that would answer for names in another project's grant.
    pub(crate) async fn check_records(&self, zone: &str, sets: &[&RecordSetRecord]) -> Result<(), EditError> {
        let Some(project) =
            self.member_project().or_else(|| self.restored_project()).filter(|_| !sets.is_empty())
        else {
            return Ok(());
        };
        let grants = self.grants().await?;
        let has_foreign_grants = grants.below(zone).any(|grant| grant.project != project);
        for set in sets {
            check_grant(&grants, project, &set.name)?;
            let is_delegation = set.rtype == "NS" && !set.name.eq_ignore_ascii_case(zone);
            let redirected_subtree = (is_delegation || set.rtype == "DNAME").then_some(set.name.as_str());
            if has_foreign_grants && let Some(subtree) = set.name.strip_prefix("*.").or(redirected_subtree) {
                self.check_grants_below(&grants, project, subtree).await?;
            }
        }
        Ok(())
    }

    /// Refuses to answer for a whole subtree, unless other projects' grants in it have their own zones.
    async fn check_grants_below(
        &self,
        grants: &DomainGrants,
        project: &str,
        name: &str,
    ) -> Result<(), EditError> {
        let foreign: Vec<_> = grants.below(name).filter(|grant| grant.project != project).collect();
        for grant in foreign {
            if !self.enclosing(grant.suffix).await?.is_some_and(|zone| zone.belongs_to(grant.project)) {
                return Err(denied(name, "contains a domain of another project that has no zone of its own"));
            }
        }
        Ok(())
    }

    /// The closest zone of any owner that contains a normalized name.
    pub(super) async fn enclosing(&self, name: &str) -> Result<Option<EnclosingZone>, EditError> {
        let candidates: Vec<_> = suffixes(name).filter_map(|suffix| text::zone_name(suffix).ok()).collect();
        for candidate in candidates {
            if let Some(stored) = self.find_any(&candidate).await? {
                let owner = self.owner(&stored.zone).await?;
                return Ok(Some(EnclosingZone { name: normalize(&candidate.text), owner }));
            }
        }
        Ok(None)
    }

    /// Makes a commit conflict with any overlapping first use from now on. Call it before the checks.
    pub(super) async fn fence(&self, name: &str, commit: &mut Commit) -> Result<(), EditError> {
        // Names that overlap have the same last two labels, since top-level domains are reserved.
        let domain = suffixes(name).filter(|suffix| parent(suffix).is_some()).last().unwrap_or(name);
        let key = keys::fence(domain);
        if !commit.compares.iter().any(|compare| compare.key == key) {
            let (fence, version) = self.read::<Fence>(&key).await?;
            plan::replace(commit, key, version, &fence)?;
        }
        Ok(())
    }
}
