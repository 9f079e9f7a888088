//! The publisher: puts compiled zones into the catalog, after signing those that have DNSSEC.
//!
//! Signing runs on blocking threads, one job per zone, and covers all changes since the last job. Until it
//! succeeds, the previous version is served: a zone is never served partly signed. If there is no previous
//! version, queries get SERVFAIL, so that resolvers try another node.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use flashdns_core::{Catalog, Name, Zone};
use tokio::task::{self, JoinError, JoinSet};

use super::state::{State, ZoneUpdates};
use crate::{
    dnssec,
    metadata::settings::{Dnssec, Settings},
    responder::Responder,
    secrets::Secrets,
    served_zones::{Directory, ServedZone, ZoneVersion},
    serving_status::{ServingStatus, ZoneStatus},
};

/// Maximum number of concurrent signing jobs.
const JOBS_MAX: usize = 4;

/// A finished signing job.
pub(super) type SigningResult = Result<(task::Id, anyhow::Result<Zone>), JoinError>;

#[derive(Debug, Default)]
struct Entry {
    /// The status of the latest version in the store.
    status: ZoneStatus,
    served: Option<Arc<ServedZone>>,
    /// The next version to sign.
    pending: Option<ZoneVersion>,
    /// The current signing job and its input. Results of older jobs are ignored.
    job: Option<(task::Id, ZoneVersion)>,
    error: Option<String>,
    /// The catalog's stand-in until the first version is served, with that version's settings.
    unavailable: Option<(Arc<Zone>, Arc<Settings>)>,
}

impl Entry {
    fn serve(&mut self, version: ZoneVersion, unsigned: Option<Arc<Zone>>) {
        let previous =
            self.served.as_deref().filter(|previous| previous.current.record.id == version.record.id);
        self.served = Some(Arc::new(ServedZone::new(version, unsigned, previous)));
        self.error = None;
        self.unavailable = None;
    }

    /// The zone in the catalog, and its settings.
    fn published(&self) -> Option<(&Arc<Zone>, &Settings)> {
        let served = self.served.as_ref().map(|served| (&served.current.zone, &*served.current.settings));
        served.or_else(|| self.unavailable.as_ref().map(|(zone, settings)| (zone, &**settings)))
    }

    /// TSIG keys and secondaries do not wait for the signer, so a deleted key stops working at once.
    fn apply_pending_access(&mut self) {
        if let (Some(served), Some(pending)) = (&mut self.served, &self.pending) {
            let settings = &mut Arc::make_mut(served).current.settings;
            *settings =
                Arc::new(Settings { dnssec: settings.dnssec.clone(), ..Settings::clone(&pending.settings) });
        }
    }

    fn status(&self) -> ZoneStatus {
        let current = self.served.as_ref().map(|served| &served.current);
        ZoneStatus {
            serial: current.map_or(0, |current| current.zone.serial()),
            version: current.map(|current| current.version).unwrap_or_default(),
            problem: self.error.clone().or_else(|| self.status.problem.clone()),
            lame: self.status.lame.clone(),
            awaits_first_signing: current.is_none() && (self.pending.is_some() || self.job.is_some()),
            signatures_expire_s: current
                .and_then(|current| current.settings.dnssec.as_ref())
                .map(Dnssec::expires_at_s),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Publisher {
    responder: Responder,
    directory: Directory,
    status: ServingStatus,
    secrets: Secrets,
    catalog: Catalog,
    entries: BTreeMap<String, Entry>,
    /// Keys of zones that wait for a job.
    queue: VecDeque<String>,
    jobs: JoinSet<anyhow::Result<Zone>>,
    job_keys: Vec<(task::Id, String)>,
}

impl Publisher {
    pub(crate) fn new(
        responder: Responder,
        directory: Directory,
        status: ServingStatus,
        secrets: Secrets,
    ) -> Publisher {
        Publisher {
            responder,
            directory,
            status,
            secrets,
            catalog: Catalog::default(),
            entries: BTreeMap::new(),
            queue: VecDeque::new(),
            jobs: JoinSet::new(),
            job_keys: Vec::new(),
        }
    }

    /// Serves the zones of a checkpoint, which already have their signatures.
    pub(super) fn restore(&mut self, state: &State) {
        for (key, status) in state.statuses() {
            let mut entry = Entry { status: status.unwrap_or_default(), ..Entry::default() };
            if let Some(mut version) = state.zone(&key) {
                if version.settings.dnssec.is_some() {
                    version.zone = Arc::new(version.zone.presigned());
                }
                entry.serve(version, None);
            }
            self.entries.insert(key, entry);
        }
        self.publish(self.entries.keys().cloned().collect(), Vec::new());
    }

    /// Replaces all zones with those of a complete listing.
    pub(super) fn replace(&mut self, state: &State) {
        let mut touched: BTreeMap<_, _> = self.entries.keys().map(|key| (key.clone(), None)).collect();
        touched.extend(state.statuses());
        self.update(state, touched.into_iter().collect());
        self.directory.record_relisting();
    }

    /// Publishes the changed zones, or queues them for signing.
    pub(super) fn update(&mut self, state: &State, touched: ZoneUpdates) {
        let mut keys = Vec::new();
        let mut removed = Vec::new();
        for (key, status) in touched {
            match status {
                Some(status) => self.accept(&key, status, state.zone(&key)),
                None => {
                    let entry = self.entries.remove(&key).unwrap_or_default();
                    removed.extend(entry.published().map(|(zone, _)| zone.name().clone()));
                }
            }
            keys.push(key);
        }
        self.publish(keys, removed);
        self.start_jobs();
    }

    /// Queues the zones whose signing has failed or may still fail.
    pub(super) fn sign_again(&mut self, state: &State) {
        let unsigned = self.entries.iter().filter(|(_, entry)| entry.error.is_some() || entry.job.is_some());
        let touched = unsigned.map(|(key, entry)| (key.clone(), Some(entry.status.clone()))).collect();
        self.update(state, touched);
    }

    fn accept(&mut self, key: &str, status: ZoneStatus, version: Option<ZoneVersion>) {
        let entry = self.entries.entry(key.to_owned()).or_default();
        entry.status = status;
        let Some(version) = version else { return };
        if version.settings.dnssec.is_none() {
            entry.pending = None;
            entry.job = None;
            return entry.serve(version, None);
        }
        if entry.served.is_none() {
            let stand_in = version.zone.to_unavailable().ok();
            entry.unavailable = stand_in.map(|zone| (Arc::new(zone), Arc::clone(&version.settings)));
        }
        if entry.pending.replace(version).is_none() && entry.job.is_none() {
            self.queue.push_back(key.to_owned());
        }
        entry.apply_pending_access();
    }

    fn start_jobs(&mut self) {
        while self.jobs.len() < JOBS_MAX
            && let Some(key) = self.queue.pop_front()
        {
            let Some(entry) = self.entries.get_mut(&key).filter(|entry| entry.job.is_none()) else {
                continue;
            };
            let Some(version) = entry.pending.take() else { continue };
            let Some(keys) = version.settings.dnssec.clone() else { continue };
            let secrets = self.secrets.clone();
            let zone = Arc::clone(&version.zone);
            let served = entry.served.clone();
            let id = self
                .jobs
                .spawn_blocking(move || dnssec::sign(&secrets, &zone, &keys, served.as_deref()))
                .id();
            entry.job = Some((id, version));
            self.job_keys.push((id, key));
        }
    }

    /// The next finished job; `None` if none is running.
    pub(super) async fn next_signed(&mut self) -> Option<SigningResult> {
        self.jobs.join_next_with_id().await
    }

    pub(super) fn finish(&mut self, job_result: SigningResult) {
        let (id, result) = job_result.unwrap_or_else(|error| (error.id(), Err(error.into())));
        let key = self.job_keys.extract_if(.., |(job, _)| *job == id).next();
        if let Some((_, key)) = key
            && let Some(entry) = self.entries.get_mut(&key)
            && let Some((_, input)) = entry.job.take_if(|(job, _)| *job == id)
        {
            match result {
                Ok(zone) => entry.serve(ZoneVersion { zone: Arc::new(zone), ..input }, Some(input.zone)),
                Err(error) => {
                    tracing::error!(
                        zone = input.record.name,
                        error = format!("{error:#}"),
                        "could not sign the zone"
                    );
                    entry.error = Some(format!("could not sign the zone: {error:#}"));
                }
            }
            entry.apply_pending_access();
            self.queue.extend(entry.pending.is_some().then(|| key.clone()));
            self.publish(vec![key], Vec::new());
        }
        self.start_jobs();
    }

    /// Updates the catalog first, so that neither a NOTIFY nor a status announces a version before it is
    /// served.
    fn publish(&mut self, keys: Vec<String>, removed: Vec<Name>) {
        let entries = || keys.iter().filter_map(|key| self.entries.get(key));
        for name in &removed {
            self.catalog = self.catalog.without_zone(name);
        }
        for (zone, settings) in entries().filter_map(Entry::published) {
            let unapproved = settings.owner.as_ref().filter(|owner| !owner.is_approved);
            let project = unapproved.map(|owner| owner.project.as_str());
            self.catalog = self.catalog.with_project_zone(Arc::clone(zone), project);
        }
        self.responder.publish(self.catalog.clone());
        for name in removed {
            self.directory.set(name, None);
        }
        for zone in entries().filter_map(|entry| entry.served.as_ref()) {
            self.directory.set(zone.current.zone.name().clone(), Some(Arc::clone(zone)));
        }
        self.status
            .update_zones(keys.iter().map(|key| (key.clone(), self.entries.get(key).map(Entry::status))));
    }

    /// The served zones, for a checkpoint.
    pub(super) fn zones(&self) -> Vec<ZoneVersion> {
        self.entries.values().filter_map(|entry| Some(entry.served.as_ref()?.current.clone())).collect()
    }
}
