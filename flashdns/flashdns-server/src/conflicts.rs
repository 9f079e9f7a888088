//! Reports names that two owners use, and approves zones whose project has received their domain.
//!
//! Only an operator's grant, zone or assignment can cause a conflict. Both sides keep serving.

use std::{iter::successors, time::Duration};

use flashdns_core::Name;
use photon_projects::{DomainGrants, Projects, domains::normalize};
use photon_runtime::{
    Condition,
    advice::{Fix, FixKind},
    errors::chain,
};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::{
    clock,
    editor::EditError,
    metadata::settings::{Owner, Settings},
    plan::Author,
    primary::Primary,
    served_zones::ServedZone,
};

const PERIOD: Duration = Duration::from_secs(5);

pub(crate) struct Conflict {
    pub(crate) problem: String,
    pub(crate) fix: Fix,
}

pub(crate) struct ConflictMonitor {
    pub(crate) primary: Primary,
    pub(crate) projects: Projects,
}

impl ConflictMonitor {
    pub(crate) async fn run(self, condition: Condition, shutdown: CancellationToken) {
        shutdown.run_until_cancelled(self.watch(condition)).await;
    }

    async fn watch(&self, condition: Condition) {
        self.primary.editor.store().opened().await;
        loop {
            let grants = self.projects.domains_changed(None).await;
            match self.inspect(&grants).await.as_deref() {
                Ok([]) => condition.ok(),
                Ok([conflict]) => {
                    condition.warn_with_fix(&conflict.problem, conflict.fix.to_string(), conflict.fix.clone())
                }
                Ok([first, rest @ ..]) => {
                    let problem = format!("{} (and {} more)", first.problem, rest.len());
                    condition.warn_with_fix(&problem, first.fix.to_string(), first.fix.clone());
                }
                Err(error) => tracing::warn!(error = %chain(error), "could not check for name conflicts"),
            }
            let _elapsed = timeout(PERIOD, self.projects.domains_changed(Some(&grants))).await;
        }
    }

    pub(crate) async fn inspect(&self, grants: &DomainGrants) -> Result<Vec<Conflict>, EditError> {
        let mut conflicts = Vec::new();
        let mut has_project_zones = false;
        for zone in self.primary.directory.all() {
            if let Some(owner) = &zone.current.settings.owner {
                has_project_zones = true;
                conflicts.extend(self.inspect_zone(grants, &zone, owner).await?);
            }
        }
        if has_project_zones {
            for (project, hosts) in self.primary.editor.host_names().await? {
                let ungranted = hosts.names.keys().filter(|host| grants.owner(host).is_none());
                conflicts.extend(ungranted.filter_map(|host| self.inspect_host(&project, host)));
            }
        }
        // Sort so that all nodes report the same conflict first.
        conflicts.sort_by(|left, right| left.problem.cmp(&right.problem));
        Ok(conflicts)
    }

    async fn inspect_zone(
        &self,
        grants: &DomainGrants,
        zone: &ServedZone,
        owner: &Owner,
    ) -> Result<Option<Conflict>, EditError> {
        let name = normalize(&zone.current.record.name);
        let (reason, fix) = match grants.owner(&name) {
            Some(grant) if grant.project != owner.project => {
                let grantee = self.projects.name(grant.project);
                let fix = FixKind::AssignZone.fix().with("zone", &name).with("project", &grantee);
                (format!("is granted to project {grantee}"), fix)
            }
            _ if owner.is_approved => return Ok(None),
            Some(_) => return self.approve(zone, owner).await.map(|()| None),
            None => match self.enclosing(zone.current.zone.name().parent()) {
                Some(parent_zone) if self.project_of(&parent_zone).as_ref() != Some(&owner.project) => {
                    let fix = FixKind::UnassignZone.fix().with("zone", &name);
                    (format!("hides a part of the zone {parent_zone}"), fix)
                }
                _ => return Ok(None),
            },
        };
        let problem = format!("zone {name} of project {} {reason}", self.projects.name(&owner.project));
        Ok(Some(Conflict { problem, fix }))
    }

    fn inspect_host(&self, project: &str, host: &str) -> Option<Conflict> {
        let zone = self.enclosing(Name::parse(host).ok())?;
        let owner = self.project_of(&zone).filter(|owner| owner != project)?;
        let owner = self.projects.name(&owner);
        let project = self.projects.name(project);
        let suffix = host.strip_prefix("*.").unwrap_or(host);
        Some(Conflict {
            problem: format!("project {project} serves {host}, which is in a zone of project {owner}"),
            fix: FixKind::GrantDomain.fix().with("domain", suffix).with("project", &project),
        })
    }

    async fn approve(&self, zone: &ServedZone, owner: &Owner) -> Result<(), EditError> {
        let author = Author {
            actor: "flashdns".to_owned(),
            comment: "approved by a domain grant".to_owned(),
            at_unix_ms: clock::unix_ms(),
        };
        let change = |settings: &mut Settings| {
            if settings.owner.as_ref() == Some(owner) {
                settings.owner = Some(Owner { is_approved: true, ..owner.clone() });
            }
            Ok(())
        };
        self.primary.editor.change_settings(&zone.name(), &author, change).await.map(drop)
    }

    fn enclosing(&self, name: Option<Name>) -> Option<Name> {
        successors(name, Name::parent).find(|name| self.primary.responder.zone(name).is_some())
    }

    fn project_of(&self, zone: &Name) -> Option<String> {
        self.primary.directory.get(zone)?.project().map(str::to_owned)
    }
}
