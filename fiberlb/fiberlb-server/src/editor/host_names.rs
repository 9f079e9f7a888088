//! Refuses changes that use another project's host name.
//!
//! The check runs once, after a change is decided. Every checked change rewrites one shared record, so two
//! projects cannot take a name concurrently. A plan that includes that record's last change decides without reading
//! all resources. It may still list deleted ones, so only the store can refuse a change.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use metadata_store::{StoreError, Version};
use photon_projects::DomainGrants;
use photon_records::{UseRecord, declarations::dry_run};
use tokio::time::timeout;
use tonic::{Code, Status};
use uuid::Uuid;

use super::{EditError, Editor, Stored, transaction::Transaction};
use crate::{
    certificates::CertificateInfo,
    desired_state::DesiredState,
    host_names::{Conflict, HostNames, routed_hosts},
    metadata::{
        acme::AcmeRecord,
        keys::{self, Kind},
        records::ListenerRecord,
    },
    plan::Plan,
};

/// How long a change waits for the plan to catch up, before it reads the store instead.
const PLAN_TIMEOUT: Duration = Duration::from_millis(250);

fn collect(state: &DesiredState) -> HostNames {
    let subject_names =
        |id| state.certificates.get(&id).map(|record| CertificateInfo::from_pem(&record.chain).dns_names);
    HostNames::collect(state, &|id| subject_names(id).unwrap_or_default())
}

fn conflict_error(name: &str, conflict: Conflict) -> EditError {
    let message =
        format!("the host name {name} {conflict}; an operator can assign it with `photon dns domain grant`");
    EditError::Service(Code::AlreadyExists, message)
}

impl Editor {
    pub(crate) async fn grants(&self) -> Result<DomainGrants, StoreError> {
        match &self.projects {
            Some(projects) => projects.current_domains().await,
            None => Ok(DomainGrants::default()),
        }
    }

    /// Returns a plan of at least `version`, unless this process has no data plane or its plan lags.
    pub(super) async fn plan_at(&self, version: Version) -> Option<Arc<Plan>> {
        // No plan has the changes of a dry run.
        let mut plans = self.plans.clone().filter(|_| !dry_run::is_active())?;
        let current = plans.wait_for(|plan| plan.version >= version && plan.version > Version::ABSENT);
        let plan = timeout(PLAN_TIMEOUT, current).await.ok()?.ok()?;
        Some(Arc::clone(&plan))
    }

    /// Reads the resources that can use host names, of one project or of all.
    pub(super) async fn name_users(&self, project: Option<&str>) -> Result<DesiredState, StoreError> {
        let mut state = DesiredState::default();
        for balancer in self.scan_all(&keys::all(Kind::Balancer, project), Stored::read).await? {
            state.projects.insert(balancer.id, balancer.project);
            state.balancers.insert(balancer.id, balancer.record);
        }
        for listener in self.scan_all(&keys::all(Kind::Listener, project), Stored::read).await? {
            state.listeners.insert(listener.id, listener.record);
        }
        for certificate in self.scan_all(&keys::all(Kind::Certificate, project), Stored::read).await? {
            state.projects.insert(certificate.id, certificate.project);
            state.certificates.insert(certificate.id, Arc::new(certificate.record));
        }
        Ok(state)
    }

    /// The names that one project or all projects use.
    pub(crate) async fn host_names(&self, project: Option<&str>) -> Result<HostNames, StoreError> {
        let mut state = self.name_users(project).await?;
        state.isolation.grants = self.grants().await?;
        Ok(collect(&state))
    }

    /// Checks names against the grants and against FlashDNS's zones.
    async fn claim_hosts(&self, project: &str, mut names: Vec<String>) -> Result<(), EditError> {
        let grants = self.grants().await?;
        if let Some(name) = names.iter().find(|name| grants.conflict(project, name).is_some()) {
            return Err(conflict_error(name, Conflict::Granted));
        }
        names.retain(|name| grants.owner(name).is_none());
        if !names.is_empty() && !dry_run::skips("whether a host name is in another project's zone") {
            self.cloud.dns.claim_hosts(project, &names).await?;
        }
        Ok(())
    }

    /// Stops orders and renewals for names that the operator has given to another project.
    pub(crate) async fn authorize_order(&self, project: &str, acme: &AcmeRecord) -> Result<(), EditError> {
        self.claim_hosts(project, acme.hosts.clone()).await
    }

    /// Checks that FlashDNS can publish a certificate's DNS-01 records. FiberLB writes them with its own
    /// credentials, so the zones must be the project's unless an operator requested the certificate.
    pub(crate) async fn authorize_dns01(&self, project: &str, acme: &AcmeRecord) -> Result<(), Status> {
        let is_restricted = if acme.uses_dns() { acme.is_restricted } else { !acme.is_by_operator };
        for domain in acme.dns_domains() {
            let excuse = |refusal| dry_run::excuse_dns_name(domain, refusal).map(drop);
            if is_restricted {
                self.cloud.dns.check_dns01(project, domain).await.or_else(excuse)?;
            }
            self.cloud.check_acme_challenge(domain).await.or_else(excuse)?;
        }
        Ok(())
    }
}

impl Transaction<'_, '_> {
    /// Schedules the check for a listener whose names may have changed.
    pub(super) fn track_listener(
        &mut self,
        id: Uuid,
        before: Option<&ListenerRecord>,
        after: &ListenerRecord,
    ) {
        let sources = |listener: &ListenerRecord| {
            let certificates: Vec<Uuid> =
                listener.certificates.iter().flat_map(|served| served.all()).collect();
            (listener.handling.host_names.clone(), certificates, routed_hosts(listener))
        };
        if before.map(sources).unwrap_or_default() != sources(after) {
            self.name_users.push((Kind::Listener, id));
            self.name_users.push((Kind::Balancer, after.balancer));
            let certificates = after.certificates.iter().flat_map(|served| served.all());
            self.name_users.extend(certificates.map(|id| (Kind::Certificate, id)));
        }
    }

    pub(super) async fn check_host_names(&mut self) -> Result<(), EditError> {
        if self.name_users.is_empty() {
            return Ok(());
        }
        let lock = self.records.read::<UseRecord>(keys::HOST_NAMES).await?;
        let version = lock.map(|(version, _)| version).unwrap_or_default();
        self.records.replace(keys::HOST_NAMES.to_owned(), version, &UseRecord::default())?;
        if let Some(added) = self.names_added_to_plan(version).await? {
            return self.editor.claim_hosts(self.project, added).await;
        }

        let mut state = self.editor.name_users(Some(self.project)).await?;
        let before = collect(&state);
        self.apply_writes(&mut state)?;
        ensure_unambiguous(&state)?;
        let after = collect(&state);
        if after.count() > before.count() {
            self.check_name_budget(after.count()).await?;
        }
        let mut added: BTreeSet<String> = self.orders.concat().into_iter().collect();
        for (name, name_use) in after.uses() {
            if !before.contains(name, name_use) {
                added.insert(name.to_owned());
            }
        }
        if added.is_empty() {
            return Ok(());
        }
        let all_names = self.editor.host_names(None).await?;
        for name in &added {
            if let Some(conflict) = all_names.conflict(self.project, name) {
                return Err(conflict_error(name, conflict));
            }
        }
        self.editor.claim_hosts(self.project, added.into_iter().collect()).await
    }

    /// Returns the names that the change adds, if a plan of at least `version` shows that it may.
    async fn names_added_to_plan(&mut self, version: Version) -> Result<Option<Vec<String>>, EditError> {
        let Some(plan) = self.editor.plan_at(version).await else { return Ok(None) };
        let changed = self.changed_name_users().await?;
        // An uploaded certificate gives its names to listeners that the change does not touch.
        let is_upload =
            changed.listeners.is_empty() && changed.certificates.values().any(|record| record.acme.is_none());
        let is_private = changed.balancers.values().any(|balancer| balancer.vip.is_some());
        if is_private
            || is_upload
            || plan.source.isolation.grants != self.editor.grants().await?
            || ensure_unambiguous(&changed).is_err()
            || is_served_already(&plan, &changed)
        {
            return Ok(None);
        }
        let names = &plan.host_names;
        let mut added: BTreeSet<String> = self.orders.concat().into_iter().collect();
        let after = collect(&changed);
        let new_uses = after.uses().filter(|(name, name_use)| !names.contains(name, name_use));
        added.extend(new_uses.map(|(name, _)| name.to_owned()));
        let count = names.count_of(self.project) + added.len() as u64;
        let is_allowed = added.iter().all(|name| names.conflict(self.project, name).is_none())
            && self.check_name_budget(count).await.is_ok();
        Ok(is_allowed.then(|| added.into_iter().collect()))
    }

    /// The resources whose names the change may alter, as they will be.
    async fn changed_name_users(&self) -> Result<DesiredState, StoreError> {
        let mut state = DesiredState::default();
        for &(kind, id) in &self.name_users {
            let key = keys::object(kind, self.project, id);
            match kind {
                Kind::Balancer => {
                    state.balancers.extend(self.current(&key).await?.map(|record| (id, record)))
                }
                Kind::Listener => {
                    state.listeners.extend(self.current(&key).await?.map(|record| (id, record)))
                }
                Kind::Certificate => {
                    state.certificates.extend(self.current(&key).await?.map(|record| (id, Arc::new(record))));
                }
                Kind::Pool | Kind::Member => {}
            }
            state.projects.insert(id, self.project.to_owned());
        }
        Ok(state)
    }

    fn apply_writes(&self, state: &mut DesiredState) -> Result<(), StoreError> {
        for &(kind, id) in &self.name_users {
            let key = keys::object(kind, self.project, id);
            state.projects.insert(id, self.project.to_owned());
            match kind {
                Kind::Balancer => {
                    state.balancers.extend(self.records.written(&key)?.map(|record| (id, record)))
                }
                Kind::Listener => {
                    state.listeners.extend(self.records.written(&key)?.map(|record| (id, record)))
                }
                Kind::Certificate => state
                    .certificates
                    .extend(self.records.written(&key)?.map(|record| (id, Arc::new(record)))),
                Kind::Pool | Kind::Member => {}
            }
        }
        Ok(())
    }
}

/// Whether a listener that the change leaves alone has a name and port of a changed one.
fn is_served_already(plan: &Plan, changed: &DesiredState) -> bool {
    changed.listeners.values().any(|listener| {
        let uses = listener.handling.host_names.iter().flat_map(|name| plan.host_names.uses_of(name));
        let others = uses.filter(|name_use| !changed.listeners.contains_key(&name_use.id));
        others
            .filter_map(|other| plan.source.listeners.get(&other.id))
            .any(|other| other.port == listener.port)
    })
}

/// Refuses two listeners of one project with the same name on the same address and port.
fn ensure_unambiguous(state: &DesiredState) -> Result<(), EditError> {
    let mut served = BTreeSet::new();
    for listener in state.listeners.values() {
        let Some(balancer) = state.balancers.get(&listener.balancer) else { continue };
        for name in &listener.handling.host_names {
            if !served.insert((balancer.address, listener.port, name)) {
                let message = format!("the project already serves {name} on port {}", listener.port);
                return Err(EditError::Service(Code::AlreadyExists, message));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
