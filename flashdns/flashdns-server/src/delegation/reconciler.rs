//! The delegation reconciler. It wakes when a served zone changes, and reads the store only if the change
//! concerns a delegation.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use flashdns_core::{Name, RrSet, Zone, rtype};
use futures::future::OptionFuture;
use metadata_store::{StoreError, Version};
use photon_projects::{DomainGrants, Projects};
use photon_runtime::{advice::shell_argument, errors::chain, feature_level::FeatureGate};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    Delegations, Report, may_maintain,
    plan::{RECORDS_MAX, ancestors},
};
use crate::{
    editor::{EditError, Permission, ZoneName},
    metadata::{keys, settings::Settings},
    primary::Primary,
    served_zones::ZoneChanges,
};

const RETRY_AFTER: Duration = Duration::from_secs(10);
const SERVE_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// How often per [`BUDGET_PERIOD`] a project's zones may change the operator's, whose history has no quota.
const PROJECT_WRITES_MAX: u32 = 120;
const BUDGET_PERIOD: Duration = Duration::from_secs(3600);

/// Everything that a delegation depends on, as this node serves it.
#[derive(Debug, PartialEq)]
struct Inputs {
    parent: Name,
    is_parent_signed: bool,
    is_allowed: bool,
    /// The project whose budget the changes use.
    charged_project: Option<String>,
    settings: Option<Arc<Settings>>,
    child_sets: Vec<RrSet>,
    parent_sets: Vec<RrSet>,
}

/// What this node knows about one child.
#[derive(Debug, Default)]
struct Link {
    /// The zones that may hold maintained records of the child.
    parents: BTreeSet<Name>,
    /// The inputs of the last attempt.
    inputs: Option<Inputs>,
}

#[derive(Debug)]
pub(crate) struct DelegationReconciler {
    primary: Primary,
    projects: Projects,
    gate: FeatureGate,
    delegations: Delegations,
    zones: BTreeSet<Name>,
    links: BTreeMap<Name, Link>,
    /// The children whose last attempt failed or was put off.
    pending: BTreeSet<Name>,
    needs_listing: bool,
    /// Stored delegations prove that all nodes have been upgraded, even while one is down.
    has_stored_delegations: bool,
    /// Why no delegation may be written in this pass. The outer `None` means that the gate was not asked yet.
    gate_error: Option<Option<String>>,
    /// The start of each project's budget period, and its writes since.
    budgets: HashMap<String, (Instant, u32)>,
    /// The parents that this pass has changed.
    written: BTreeMap<Name, Version>,
}

fn zone_name(name: &Name) -> ZoneName {
    ZoneName { text: name.to_string(), wire: name.as_wire().to_vec() }
}

impl DelegationReconciler {
    pub(crate) fn new(
        primary: Primary,
        projects: Projects,
        gate: FeatureGate,
        delegations: Delegations,
    ) -> DelegationReconciler {
        DelegationReconciler {
            primary,
            projects,
            gate,
            delegations,
            zones: BTreeSet::new(),
            links: BTreeMap::new(),
            pending: BTreeSet::new(),
            needs_listing: false,
            has_stored_delegations: false,
            gate_error: None,
            budgets: HashMap::new(),
            written: BTreeMap::new(),
        }
    }

    /// Runs until it is dropped. `notify` gets the first problem and its fix whenever they change.
    pub(crate) async fn run(mut self, notify: impl Fn(Option<(String, String)>)) {
        self.primary.editor.store().opened().await;
        let mut grants = self.projects.domains_changed(None).await;
        let mut seen = 0;
        let mut retry_at = None;
        let mut reported = None;
        loop {
            let mut due = BTreeSet::new();
            let retry: OptionFuture<_> = retry_at.map(sleep_until).into();
            tokio::select! {
                () = self.primary.directory.changed_since(seen) => {}
                changed = self.projects.domains_changed(Some(&grants)) => {
                    grants = changed;
                    due.extend(self.links.keys().cloned());
                }
                Some(()) = retry => {
                    retry_at = None;
                    due = std::mem::take(&mut self.pending);
                    due.iter().for_each(|child| self.forget_inputs(child));
                }
            }
            let changes = self.primary.directory.take_changes();
            seen = changes.count;
            self.collect(changes, &mut due).await;
            let started_at = Instant::now();
            let has_read_store = self.reconcile_all(&due, &grants).await;
            self.delegations.processed.send_replace(seen);
            if self.needs_listing || !self.pending.is_empty() {
                retry_at.get_or_insert_with(|| Instant::now() + RETRY_AFTER);
            }
            if has_read_store {
                let problem = self.first_problem();
                if problem != reported {
                    reported.clone_from(&problem);
                    notify(problem);
                }
            } else if !due.is_empty() {
                // A busy zone with many children must not keep a core busy with comparisons.
                sleep(PAUSE_MAX.min(started_at.elapsed() * 10)).await;
            }
        }
    }

    fn forget_inputs(&mut self, child: &Name) {
        if let Some(link) = self.links.get_mut(child) {
            link.inputs = None;
        }
    }

    /// Adds the zones whose delegation the changes may affect to `due`.
    async fn collect(&mut self, changes: ZoneChanges, due: &mut BTreeSet<Name>) {
        for name in changes.names.keys() {
            match self.primary.responder.zone(name) {
                Some(_) => self.zones.insert(name.clone()),
                None => self.zones.remove(name),
            };
        }
        for (name, was_removed) in changes.names {
            // In canonical order, a subtree directly follows its root.
            let subtree = self.zones.range(name.clone()..).take_while(|zone| zone.is_within(&name));
            let affected: Vec<Name> = subtree.chain([&name]).cloned().collect();
            for child in affected {
                if was_removed {
                    self.forget_inputs(&child);
                }
                if self.links.contains_key(&child) || self.primary.responder.parent_zone(&child).is_some() {
                    due.insert(child);
                }
            }
        }
        self.needs_listing |= changes.is_relisted;
        if self.needs_listing {
            self.list_stored(due).await;
        }
    }

    /// Finds the delegations whose child was deleted while this node was not watching.
    async fn list_stored(&mut self, due: &mut BTreeSet<Name>) {
        let stored = match self.primary.editor.delegations(keys::DELEGATIONS).await {
            Ok(stored) => stored,
            Err(error) => {
                return tracing::warn!(error = %chain(&error), "could not list delegations; retrying");
            }
        };
        self.needs_listing = false;
        self.has_stored_delegations = !stored.is_empty();
        for delegation in stored {
            if let (Ok(parent), Ok(child)) = (Name::parse(&delegation.parent), Name::parse(&delegation.child))
            {
                self.links.entry(child).or_default().parents.insert(parent);
            }
        }
        for (child, link) in &mut self.links {
            link.inputs = None;
            due.insert(child.clone());
        }
    }

    /// Returns whether any child needed more than a comparison.
    async fn reconcile_all(&mut self, due: &BTreeSet<Name>, grants: &DomainGrants) -> bool {
        self.gate_error = None;
        let mut has_read_store = false;
        for child in due {
            let inputs = self.inputs(child, grants);
            if inputs.is_none() || self.links.get(child).is_none_or(|link| link.inputs != inputs) {
                has_read_store = true;
                self.reconcile(child, inputs).await;
            }
            tokio::task::consume_budget().await;
        }
        for (parent, version) in std::mem::take(&mut self.written) {
            self.primary.status.wait_for(&zone_name(&parent), version, SERVE_TIMEOUT).await;
        }
        has_read_store
    }

    fn inputs(&self, name: &Name, grants: &DomainGrants) -> Option<Inputs> {
        let Primary { responder, directory, .. } = &self.primary;
        let child = responder.zone(name)?;
        let parent = responder.parent_zone(name)?;
        let settings_of = |name| directory.get(name).map(|zone| Arc::clone(&zone.current.settings));
        let settings = settings_of(name);
        let parent_settings = settings_of(parent.name()).unwrap_or_default();
        let owner = settings.as_ref().and_then(|settings| settings.owner.as_ref());
        let servers = child.rrset(name, rtype::NS)?;
        let hosts = servers.data.iter().take(RECORDS_MAX).filter_map(|data| Name::from_wire(data).ok());
        let hosts: Vec<Name> = hosts.filter(|host| host.is_within(name)).collect();
        let mut child_sets = sets_at(&child, &hosts, &[rtype::A, rtype::AAAA]);
        child_sets.push(servers);
        let mut parent_sets = sets_at(&parent, &hosts, &[rtype::A, rtype::AAAA, rtype::CNAME]);
        let mut path = ancestors(name, parent.name());
        path.push(name.clone());
        parent_sets.extend(sets_at(&parent, &path, &[rtype::NS, rtype::DS, rtype::CNAME, rtype::DNAME]));
        Some(Inputs {
            parent: parent.name().clone(),
            is_parent_signed: parent_settings.dnssec.is_some(),
            is_allowed: may_maintain(parent_settings.owner.as_ref(), owner, &name.to_string(), grants),
            charged_project: owner
                .filter(|_| parent_settings.owner.is_none())
                .map(|owner| owner.project.clone()),
            settings,
            child_sets,
            parent_sets,
        })
    }

    /// Updates the current parent first, so that the child is never without a delegation.
    async fn reconcile(&mut self, child: &Name, inputs: Option<Inputs>) {
        let mut former_parents = self.links.remove(child).unwrap_or_default().parents;
        let mut parents = BTreeSet::new();
        let mut report = None;
        self.pending.remove(child);
        if let Some(inputs) = &inputs {
            let parent = &inputs.parent;
            former_parents.remove(parent);
            parents.insert(parent.clone());
            report = self.maintain(parent, child, inputs.charged_project.as_deref()).await;
        }
        for parent in former_parents {
            self.maintain(&parent, child, None).await;
            if self.pending.contains(child) {
                parents.insert(parent);
            }
        }
        if !parents.is_empty() {
            self.links.insert(child.clone(), Link { parents, inputs });
        }
        let mut reports = self.delegations.reports.lock();
        match report {
            Some(report) => reports.insert(child.clone(), report),
            None => reports.remove(child),
        };
    }

    async fn maintain(&mut self, parent: &Name, child: &Name, project: Option<&str>) -> Option<Report> {
        let delay = self.gate_error().await.or_else(|| self.budget_error(project?));
        let permission = delay.as_deref().map_or(Permission::Write, Permission::Later);
        let result = self.primary.editor.maintain_delegation(&zone_name(parent), child, permission).await;
        let problem = match result {
            Ok(outcome) => {
                if delay.is_some() {
                    self.pending.insert(child.clone());
                }
                if let Some(version) = outcome.version {
                    self.written.insert(parent.clone(), version);
                    self.charge(project);
                }
                outcome.is_parent.then_some(outcome.problem)?
            }
            Err(error) => {
                self.pending.insert(child.clone());
                let is_lasting = matches!(
                    error,
                    EditError::Refused(_)
                        | EditError::Store(
                            StoreError::NoSpace { .. }
                                | StoreError::Denied { .. }
                                | StoreError::Corrupt { .. }
                        )
                );
                if !is_lasting {
                    tracing::warn!(zone = %child, error = %chain(&error), "could not check a delegation; retrying");
                    return self.delegations.report(child);
                }
                Some(format!("the delegation could not be updated: {}", chain(&error)))
            }
        };
        let problem = problem.map(|problem| format!("in the parent zone {parent}, {problem}"));
        Some(Report { parent: parent.clone(), problem })
    }

    async fn gate_error(&mut self) -> Option<String> {
        if self.has_stored_delegations {
            return None;
        }
        if self.gate_error.is_none() {
            let result = self.gate.require("maintaining it").await;
            self.gate_error = Some(result.err().map(|status| status.message().to_owned()));
        }
        self.gate_error.clone().flatten()
    }

    fn budget_error(&self, project: &str) -> Option<String> {
        let (since, writes) = self.budgets.get(project)?;
        (*writes >= PROJECT_WRITES_MAX && since.elapsed() < BUDGET_PERIOD).then(|| {
            format!("it follows later, because a project may cause {PROJECT_WRITES_MAX} such changes an hour")
        })
    }

    fn charge(&mut self, project: Option<&str>) {
        self.budgets.retain(|_, (since, _)| since.elapsed() < BUDGET_PERIOD);
        if let Some(project) = project {
            let (_, writes) = self.budgets.entry(project.to_owned()).or_insert_with(|| (Instant::now(), 0));
            *writes += 1;
        }
    }

    fn first_problem(&self) -> Option<(String, String)> {
        let reports = self.delegations.reports.lock();
        let mut problems =
            reports.iter().filter_map(|(child, report)| Some((child, report.problem.as_ref()?)));
        let (child, problem) = problems.next()?;
        let others = match problems.count() {
            0 => String::new(),
            count => format!(" (and {count} more)"),
        };
        let fix = format!("photon dns zone show {}", shell_argument(&child.to_string()));
        Some((format!("zone {child}{others}: {problem}"), fix))
    }
}

fn sets_at(zone: &Zone, names: &[Name], types: &[u16]) -> Vec<RrSet> {
    names.iter().flat_map(|name| types.iter().filter_map(|&rtype| zone.rrset(name, rtype))).collect()
}
