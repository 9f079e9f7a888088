//! The evaluation loop of a voter.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use metadata_store::MetadataStore;
use photon_cluster::{
    node_loss::Predictor,
    problems::{rehearsals, resources::Resources},
};
use photon_join_proto::cloud::Problem;
use photon_records::{steady_clock, unix_ms};
use photon_runtime::{
    BoxError, Condition, Context, WholeFile, errors::chain, operator::Contexts, period_start,
};
use tokio::{
    sync::{Notify, watch},
    task::spawn_blocking,
    time::{Instant, sleep, timeout, timeout_at},
};
use tonic::Status;

use super::{
    Round,
    metrics::ProblemMetrics,
    prober::{NodeFacts, Prober, url},
    processes::{self, ProcessRow},
    quorum::Quorum,
    resources::ResourcePoller,
    rules::{self, Evidence, RecordFacts},
    silences::Silences,
    tracker::Tracker,
};
use crate::{
    API_PORT, CONTEXT_FILE, JoinConfig, control::backups::Backups, maintenance, server::spawn_until_shutdown,
};

const INTERVAL: Duration = Duration::from_secs(5);
/// Limits the load that callers can cause by requesting evaluations.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// An older report is not served, so that another voter takes over from a stuck one.
const REPORT_AGE_MAX: Duration = Duration::from_secs(30);
const SAVE_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Holds the announced problems, so that a restart does not end them.
const STATE_FILE: &str = "problems.json";

/// The result of one evaluation, for the API and the metrics.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) problems: Vec<Problem>,
    pub(crate) silenced: Vec<Problem>,
    pub(crate) hidden_ids: BTreeSet<String>,
    pub(crate) processes: Vec<ProcessRow>,
    pub(crate) quorum: Option<Quorum>,
    pub(crate) is_starting: bool,
    pub(super) nodes: Vec<NodeFacts>,
    /// `None` if the records could not be read.
    pub(super) last_backup_ms: Option<u64>,
    pub(super) started_at: Instant,
    pub(crate) resources: Arc<Resources>,
    pub(crate) prober: Arc<Prober>,
    in_maintenance: BTreeSet<String>,
}

impl Report {
    /// Returns a predictor for the cloud as this evaluation saw it.
    pub(crate) fn predictor(&self) -> Predictor<'_> {
        Predictor::new(&self.prober, &self.processes, &self.in_maintenance)
    }
}

/// The latest report, or the reason why the checks cannot run. `None` before the first evaluation.
pub(super) type Latest = Option<Result<Arc<Report>, String>>;

/// A handle to the evaluation loop.
#[derive(Debug, Clone)]
pub(crate) struct Monitor {
    reports: watch::Receiver<Latest>,
    rounds: watch::Receiver<Option<Arc<Round>>>,
    refresh: Arc<Notify>,
    /// Makes the next evaluation check the resources too.
    needs_resources: Arc<AtomicBool>,
    /// Makes it predict the loss of each node too.
    needs_predictions: Arc<AtomicBool>,
}

struct Evaluator {
    node: String,
    context_file: PathBuf,
    store: Arc<dyn MetadataStore>,
    backups: Backups,
    tracker: Tracker,
    /// The last that could be read, so that they outlast the loss of quorum.
    silences: Silences,
    /// Likewise the last that could be read.
    in_maintenance: BTreeSet<String>,
    resources: ResourcePoller,
    needs_resources: Arc<AtomicBool>,
    needs_predictions: Arc<AtomicBool>,
    reports: watch::Sender<Latest>,
    rounds: watch::Sender<Option<Arc<Round>>>,
    state: watch::Sender<Vec<u8>>,
}

impl Monitor {
    pub(crate) fn start(
        store: Arc<dyn MetadataStore>,
        backups: Backups,
        config: &JoinConfig,
        context: &Context,
    ) -> Self {
        let state_file = config.state_dir().join(STATE_FILE);
        let evaluator = Evaluator {
            node: config.name.clone(),
            context_file: config.credentials.with_file_name(CONTEXT_FILE),
            store,
            backups,
            tracker: Tracker::restore(&fs::read(&state_file).unwrap_or_default()),
            silences: Silences::default(),
            in_maintenance: BTreeSet::new(),
            resources: ResourcePoller::default(),
            needs_resources: Arc::default(),
            needs_predictions: Arc::default(),
            reports: watch::Sender::default(),
            rounds: watch::Sender::default(),
            state: watch::Sender::default(),
        };
        let monitor = Self {
            reports: evaluator.reports.subscribe(),
            rounds: evaluator.rounds.subscribe(),
            refresh: Arc::default(),
            needs_resources: Arc::clone(&evaluator.needs_resources),
            needs_predictions: Arc::clone(&evaluator.needs_predictions),
        };
        let metrics = Box::new(ProblemMetrics(monitor.reports.clone()));
        context.metrics.register(|registry| registry.register_collector(metrics));
        let saving = save_changes(evaluator.state.subscribe(), state_file);
        let evaluating = evaluator.run(Arc::clone(&monitor.refresh), context.health.notice("skipped"));
        let task = async move {
            tokio::join!(saving, evaluating);
        };
        spawn_until_shutdown(context, "problems", Box::pin(task));
        monitor
    }

    pub(crate) fn rounds(&self) -> watch::Receiver<Option<Arc<Round>>> {
        self.rounds.clone()
    }

    /// Makes all nodes rehearse, so that the next evaluation has fresh results.
    pub(crate) async fn rehearse(&self) -> Result<(), Status> {
        let report = self.report(false).await?;
        rehearsals::run(&report.prober, &report.processes).await;
        self.needs_predictions.store(true, Ordering::SeqCst);
        Ok(())
    }

    /// Like [`Self::report`], but `refresh` checks the resources again too.
    pub(crate) async fn report_with_resources(&self, refresh: bool) -> Result<Arc<Report>, Status> {
        self.needs_resources.fetch_or(refresh, Ordering::SeqCst);
        self.report(refresh).await
    }

    /// Returns the latest report or, with `refresh`, one begun after this call. Concurrent callers share it.
    pub(crate) async fn report(&self, refresh: bool) -> Result<Arc<Report>, Status> {
        let requested_at = Instant::now();
        if refresh {
            self.refresh.notify_one();
        }
        let is_usable = |latest: &Latest| match latest {
            Some(Ok(report)) if refresh => report.started_at >= requested_at,
            Some(Ok(report)) => report.started_at.elapsed() < REPORT_AGE_MAX,
            Some(Err(_)) => true,
            None => false,
        };
        let mut reports = self.reports.clone();
        let latest = timeout(REPORT_AGE_MAX, reports.wait_for(is_usable)).await;
        let latest = latest.ok().and_then(|latest| latest.ok()?.clone());
        latest.unwrap_or_else(|| Err("the checks have not finished".to_owned())).map_err(Status::unavailable)
    }
}

impl Evaluator {
    async fn run(mut self, refresh: Arc<Notify>, notice: Condition) {
        let mut prober: Option<Arc<Prober>> = None;
        let mut previous_start = Instant::now();
        loop {
            let started_at = Instant::now();
            match self.load_prober(prober.as_deref()) {
                Ok(loaded) => {
                    prober = Some(Arc::new(loaded));
                    notice.ok();
                }
                // The previous prober, if any, keeps working and reports this notice.
                Err(error) => {
                    let reason = format!("the checks cannot read their credentials: {}", chain(&*error));
                    notice.warn(&reason, "on that node, run photon up again");
                    if prober.is_none() {
                        self.reports.send_replace(Some(Err(reason)));
                    }
                }
            }
            if let Some(prober) = &prober {
                self.evaluate(prober, started_at, started_at - previous_start).await;
            }
            previous_start = started_at;
            sleep(PAUSE_MIN).await;
            timeout_at(period_start(started_at, INTERVAL) + INTERVAL, refresh.notified()).await.ok();
        }
    }

    /// Reads the files again, because the roster and the certificates change.
    fn load_prober(&self, previous: Option<&Prober>) -> Result<Prober, BoxError> {
        let contexts = Contexts::read(&self.context_file)?;
        let (_, context) = contexts.select(None)?;
        let mut prober = Prober::new(context, PROBE_TIMEOUT)?;
        if !self.node.is_empty() && prober.roster.is_empty() {
            return Err("the roster lists no nodes".into());
        }
        if let Some(previous) = previous {
            prober.inherit(previous);
        }
        Ok(prober)
    }

    async fn evaluate(&mut self, prober: &Arc<Prober>, started_at: Instant, elapsed: Duration) {
        if self.needs_resources.swap(false, Ordering::SeqCst) {
            self.resources.expire();
        }
        if self.needs_predictions.swap(false, Ordering::SeqCst) {
            self.resources.expire_predictions();
        }
        let (processes, nodes, records, silences, is_first) = tokio::join!(
            processes::probe_cloud(prober, true),
            prober.inspect_nodes(),
            timeout(PROBE_TIMEOUT, read_records(&*self.store, &self.backups, prober)),
            timeout(PROBE_TIMEOUT, Silences::read(&*self.store)),
            self.is_first_voter(prober),
        );
        if let Ok(Ok(silences)) = silences {
            self.silences = silences;
        }
        let records = records.unwrap_or_else(|_elapsed| Err("FlareDB does not answer".to_owned()));
        if let Ok(records) = &records {
            let absences = records.problems.iter().filter(|problem| problem.kind == "maintenance");
            self.in_maintenance = absences.map(|problem| problem.subject.clone()).collect();
        }
        self.resources.set_backup_hazard(self.backups.evidence().and_then(|backups| backups.hazard));
        let resources =
            Box::pin(self.resources.poll(prober, &processes, &self.node, &self.in_maintenance)).await;
        let evidence = Evidence {
            resources: &resources,
            processes: &processes,
            roster: &prober.roster,
            nodes: &nodes,
            records: Some(&records),
        };
        let mut findings = rules::evaluate(&evidence);
        let silenced = self.silences.apply(&mut findings, steady_clock::latest_unix_ms());
        if self.tracker.update(&findings, elapsed, unix_ms()) {
            self.state.send_replace(self.tracker.save());
        }
        let is_starting = self.tracker.is_starting();
        let is_earlier_voter = |name: &String| {
            *name < self.node && prober.roster.iter().any(|node| node.voter && node.name == *name)
        };
        let is_sender =
            is_first && !is_starting && !resources.cuts.iter().any(|cut| is_earlier_voter(&cut.peer));
        let report = Report {
            is_starting,
            problems: self.tracker.current(),
            silenced,
            hidden_ids: findings.symptoms,
            quorum: Quorum::from_rows(&processes, &prober.roster),
            last_backup_ms: evidence.last_backup_ms(),
            nodes: nodes.into_values().flatten().collect(),
            processes,
            started_at,
            resources,
            prober: Arc::clone(prober),
            in_maintenance: self.in_maintenance.clone(),
        };
        let round = Round {
            problems: self.tracker.announced(),
            current: report.problems.clone(),
            hidden_ids: report.hidden_ids.clone(),
            started_at,
            is_sender,
        };
        self.rounds.send_replace(Some(Arc::new(round)));
        self.reports.send_replace(Some(Ok(Arc::new(report))));
    }

    async fn is_first_voter(&self, prober: &Prober) -> bool {
        let earlier = prober.roster.iter().filter(|node| node.voter && node.name < self.node);
        let calls: Vec<_> =
            earlier.map(|node| prober.problems_at(url(node.address, API_PORT), false)).collect();
        join_all(calls).await.iter().flatten().all(|response| response.is_starting)
    }
}

async fn read_records(
    store: &dyn MetadataStore,
    backups: &Backups,
    prober: &Prober,
) -> Result<RecordFacts, String> {
    let mut problems =
        maintenance::problems(store, &prober.roster).await.map_err(|error| chain(&error).to_string())?;
    let backups = backups.evidence().ok_or("the schedules have not been read")?;
    problems.extend(backups.problems);
    Ok(RecordFacts {
        problems,
        last_backup_ms: backups.last_success_unix_ms,
        has_backup_schedule: backups.has_schedule,
    })
}

/// Writes each new state to `file`. A full or slow disk does not delay the evaluations.
async fn save_changes(mut state: watch::Receiver<Vec<u8>>, file: PathBuf) {
    while state.changed().await.is_ok() {
        let contents = state.borrow_and_update().clone();
        let file = file.clone();
        if let Ok(Err(error)) = spawn_blocking(move || write(&file, &contents)).await {
            tracing::warn!(%error, "cannot save the list of problems");
            sleep(SAVE_RETRY_INTERVAL).await;
            state.mark_changed();
        }
    }
}

fn write(path: &Path, contents: &[u8]) -> io::Result<()> {
    let file = WholeFile::create(path)?;
    file.file()?.write_all(contents)?;
    file.finish()
}
