//! Reserves the host names of load balancers against other projects' zones.
//!
//! No commit spans two services. FiberLB claims a name here before it stores the name, and regularly reports
//! all names in use. A claim that it never reports expires.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::{Record, Scan, StoreError, Write};
use photon_projects::domains::normalize;
use photon_records::scan_all;

use super::{
    ATTEMPTS_MAX, EditError, Editor, back_off,
    names::{check_grant, denied, wildcard_covers},
    new_commit,
};
use crate::{
    metadata::{
        decode, keys,
        projects::{Account, HostNames},
    },
    plan,
};

/// Maximum number of host names per project, so that they fit in one record.
pub(crate) const HOST_NAMES_MAX: usize = 2_000;
const CLAIM_LIFETIME_S: u64 = 120;

impl Editor {
    /// The reserved names by project ID.
    pub(crate) async fn host_names(&self) -> Result<BTreeMap<String, HostNames>, EditError> {
        let entry = |record: &Record| Ok((record.key[keys::HOSTS.len()..].to_owned(), decode(record)?));
        Ok(scan_all(&self.store, &Scan::under(keys::HOSTS), entry).await?.into_iter().collect())
    }

    /// Reserves normalized names for a project.
    pub(crate) async fn claim_hosts(
        &self,
        project: &str,
        names: &[String],
        now_s: u64,
    ) -> Result<(), EditError> {
        let _guard = self.project_locks.lock(Some(project)).await;
        for attempt in 1..ATTEMPTS_MAX {
            match self.try_claim(project, names, now_s).await {
                Err(EditError::Store(StoreError::Conflict(_))) => back_off(attempt).await,
                result => return result,
            }
        }
        self.try_claim(project, names, now_s).await
    }

    async fn try_claim(&self, project: &str, names: &[String], now_s: u64) -> Result<(), EditError> {
        let grants = self.grants().await?;
        let key = keys::hosts(project);
        let (mut hosts, version) = self.read::<HostNames>(&key).await?;
        let mut commit = new_commit(Vec::new(), Vec::new());
        for name in names {
            check_grant(&grants, project, name)?;
            if grants.owner(name).is_none() {
                self.fence(name, &mut commit).await?;
                self.check_host(project, name).await?;
                hosts.names.insert(name.clone(), now_s);
            }
        }
        if hosts.names.len() > HOST_NAMES_MAX {
            let message = format!("a project with {HOST_NAMES_MAX} host names needs a domain grant for more");
            return Err(StoreError::NoSpace { what: message }.into());
        }
        plan::replace(&mut commit, key, version, &hosts)?;
        self.commit(commit).await?;
        Ok(())
    }

    /// Rejects a host name that overlaps another project's zone. The operator's zones do not count, since
    /// they may hold any project's host names.
    async fn check_host(&self, project: &str, name: &str) -> Result<(), EditError> {
        let owner = self.enclosing(name).await?.and_then(|zone| zone.owner);
        if owner.is_some_and(|owner| owner.project != project) {
            return Err(denied(name, "is in a zone of another project"));
        }
        if !name.starts_with("*.") {
            return Ok(());
        }
        let entry = |record: &Record| Ok((record.key.clone(), decode::<Account>(record)?));
        for (key, account) in scan_all(&self.store, &Scan::under(keys::ACCOUNTS), entry).await? {
            let is_covered = account.zones.keys().any(|zone| wildcard_covers(name, &normalize(zone)));
            if is_covered && key != keys::account(project) {
                return Err(denied(name, "covers a zone of another project"));
            }
        }
        Ok(())
    }

    /// Replaces the reserved names by those in use, plus recent claims.
    pub(crate) async fn set_hosts(
        &self,
        mut in_use: BTreeMap<String, BTreeSet<String>>,
        now_s: u64,
    ) -> Result<(), EditError> {
        let stored = self.host_names().await?;
        for project in stored.keys() {
            in_use.entry(project.clone()).or_default();
        }
        for (project, names) in in_use {
            if stored.get(&project).map_or(names.is_empty(), |hosts| hosts.names.keys().eq(&names)) {
                continue;
            }
            match self.set_project_hosts(&project, names, now_s).await {
                // A concurrent claim won. The next report corrects this project, so continue with the others.
                Err(EditError::Store(StoreError::Conflict(_))) => {}
                result => result?,
            }
        }
        Ok(())
    }

    async fn set_project_hosts(
        &self,
        project: &str,
        names: BTreeSet<String>,
        now_s: u64,
    ) -> Result<(), EditError> {
        let key = keys::hosts(project);
        let (before, version) = self.read::<HostNames>(&key).await?;
        let mut hosts = before.clone();
        hosts.names.retain(|name, claimed_at_s| {
            names.contains(name) || claimed_at_s.abs_diff(now_s) < CLAIM_LIFETIME_S
        });
        for name in names {
            if hosts.names.len() < HOST_NAMES_MAX {
                hosts.names.entry(name).or_default();
            }
        }
        if hosts != before {
            let compare = plan::compare(key.clone(), version);
            let write = if hosts.names.is_empty() { Write::Delete { key } } else { plan::put(key, &hosts)? };
            self.commit(new_commit(vec![compare], vec![write])).await?;
        }
        Ok(())
    }

    /// Checks that a project may publish the DNS-01 challenge of a normalized host name or wildcard.
    pub(crate) async fn check_acme_domain(&self, project: &str, name: &str) -> Result<(), EditError> {
        let domain = name.strip_prefix("*.").unwrap_or(name);
        let challenge = format!("_acme-challenge.{domain}");
        let grants = self.grants().await?;
        check_grant(&grants, project, domain)?;
        check_grant(&grants, project, &challenge)?;
        let zone = self.enclosing(&challenge).await?;
        let zone = zone.ok_or_else(|| EditError::NoZone { zone: domain.to_owned() })?;
        let is_granted = grants.owner(domain).is_some_and(|grant| !zone.is_below(grant));
        if zone.belongs_to(project) || (zone.owner.is_none() && is_granted) {
            return Ok(());
        }
        Err(denied(name, "needs a DNS challenge in a zone of the operator or of another project"))
    }
}
