//! Asks the services what some calls would interrupt. The CLI, project files and the console all use this.
//!
//! No service reads another's records, so the client passes each service's outages on to those that depend on it.
//! A service that does not answer becomes an entry of the list, and never an error.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};

use futures::future::BoxFuture;
use photon_runtime::output::printable;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::{
    Checker,
    v1::{Assessment, Call, CheckCallRequest, CheckCallResponse, Inquiry, Interruption, Outage},
};

/// The kind of the entry for a service that has not answered.
pub const UNKNOWN: &str = "unknown";
/// Precedes the reference of a port that keeps working on another node.
pub const MOVED_PREFIX: &str = "moved/";

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before another attempt while a project has too many dry runs.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);
const LINES_MAX: usize = 100;

/// A service that assesses calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Service {
    /// Instances.
    PlasmaVmc,
    /// Ports.
    PrismNet,
    /// Sites and listeners.
    FiberLb,
    /// Zones.
    FlashDns,
}

impl Service {
    /// The name in lower case, as in the paths of its RPCs.
    pub fn key(self) -> &'static str {
        ["plasmavmc", "prismnet", "fiberlb", "flashdns"][self as usize]
    }

    fn name(self) -> &'static str {
        ["PlasmaVMC", "PrismNET", "FiberLB", "FlashDNS"][self as usize]
    }

    /// Returns the service of `/package.Service/Method`.
    pub fn of_path(path: &str) -> Option<Self> {
        let key = path.split('.').nth(1)?;
        [Self::PlasmaVmc, Self::PrismNet, Self::FiberLb, Self::FlashDns]
            .into_iter()
            .find(|service| service.key() == key)
    }

    /// Encodes a call to this service's `Service/Method`.
    pub fn call(self, method: &str, request: &impl prost::Message) -> Call {
        Call::new(&format!("/photon.{}.v1.{method}", self.key()), request)
    }
}

/// One dry run in each service.
pub trait DryRuns {
    /// Sends a request to a service's dry run. Returns `None` if the cloud does not have the service.
    fn send(
        &mut self,
        service: Service,
        request: CheckCallRequest,
    ) -> impl Future<Output = Result<Option<CheckCallResponse>, Status>>;
}

/// Collects the answers about calls that take effect together.
#[derive(Debug, Default)]
pub struct Collector {
    interruptions: Vec<Interruption>,
    outages: Vec<Outage>,
}

impl Collector {
    /// Starts with outages in a service that assesses nothing itself, such as the deletion of a bucket.
    pub fn with_outages(outages: Vec<Outage>) -> Self {
        Self { outages, ..Self::default() }
    }

    /// Returns the inquiry to send with a call.
    pub async fn inquiry(&mut self, dry_runs: &mut impl DryRuns, call: &Call) -> Inquiry {
        let mut inquiry = Inquiry::default();
        let is_addition = ["/Create", "/Add", "/Get", "/List"].iter().any(|verb| call.method.contains(verb));
        if Service::of_path(&call.method) == Some(Service::PrismNet) && !is_addition {
            let question = Inquiry { lists_dependencies: true, ..Inquiry::default() };
            inquiry.dependencies = self.ask(dry_runs, Service::FiberLb, question).await.dependencies;
        }
        inquiry
    }

    /// Adds a service's response to an inquiry. A call that would be refused interrupts nothing.
    pub fn add(&mut self, service: Service, response: &mut CheckCallResponse) {
        match (response.status(), response.assessment.take()) {
            (Ok(()), Some(assessment)) => drop(self.add_assessment(service, assessment)),
            (Ok(()), None) => self.add_failure(service, &Status::unimplemented("")),
            (Err(status), _) => self.add_failure(service, &status),
        }
    }

    /// Asks the services that depend on the outages, and returns all interruptions.
    pub async fn finish(mut self, dry_runs: &mut impl DryRuns) -> Vec<Interruption> {
        let (moves, outages): (Vec<_>, Vec<_>) =
            self.outages.drain(..).partition(|outage| outage.reference.starts_with(MOVED_PREFIX));
        for (service, outages) in [(Service::PrismNet, moves), (Service::FiberLb, outages)] {
            if outages.iter().any(|outage| !outage.is_existing) {
                self.ask(dry_runs, service, Inquiry { outages, ..Inquiry::default() }).await;
            }
        }
        self.interruptions
    }

    async fn ask(&mut self, dry_runs: &mut impl DryRuns, service: Service, inquiry: Inquiry) -> Assessment {
        let request = CheckCallRequest { inquiry: Some(inquiry), ..CheckCallRequest::default() };
        match dry_runs.send(service, request).await {
            Ok(Some(CheckCallResponse { assessment: Some(assessment), .. })) => {
                return self.add_assessment(service, assessment);
            }
            Ok(Some(mut response)) => self.add(service, &mut response),
            Ok(None) => {}
            Err(status) => self.add_failure(service, &status),
        }
        Assessment::default()
    }

    /// Returns the parts of the assessment that are not collected.
    fn add_assessment(&mut self, service: Service, mut assessment: Assessment) -> Assessment {
        self.interruptions.append(&mut assessment.interruptions);
        self.outages.append(&mut assessment.outages);
        if !assessment.limitation.is_empty() {
            let reason = format!("{} cannot tell: {}", service.name(), assessment.limitation);
            self.interruptions.push(Interruption::new(UNKNOWN, "", reason));
        }
        assessment
    }

    fn add_failure(&mut self, service: Service, status: &Status) {
        let state = match status.code() {
            Code::Unimplemented => "is older",
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::Internal => {
                "does not answer"
            }
            // The real call reports a refusal.
            _ => return,
        };
        self.interruptions.push(Interruption::new(UNKNOWN, "", format!("{} {state}", service.name())));
    }
}

/// Starts a dry run in a service. Returns `None` if the cloud does not have the service.
pub type Connect<'a> = dyn Fn(Service) -> BoxFuture<'a, Result<Option<Checker>, Status>> + Send + Sync + 'a;

/// Dry runs that start on first use.
struct LazyDryRuns<'a, 'b> {
    connect: &'a Connect<'b>,
    /// A service that has failed is not asked again.
    streams: BTreeMap<Service, Result<Option<Checker>, Status>>,
}

impl DryRuns for LazyDryRuns<'_, '_> {
    async fn send(
        &mut self,
        service: Service,
        request: CheckCallRequest,
    ) -> Result<Option<CheckCallResponse>, Status> {
        let too_late = |_elapsed| Err(Status::deadline_exceeded(""));
        let stream = match self.streams.entry(service) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry
                .insert(timeout(ANSWER_TIMEOUT, open(self.connect, service)).await.unwrap_or_else(too_late)),
        };
        let Some(checker) = stream.as_mut().map_err(|status| status.clone())? else { return Ok(None) };
        let result = timeout(ANSWER_TIMEOUT, checker.check(request)).await;
        let result = result.unwrap_or_else(|_elapsed| Err(Status::deadline_exceeded("")));
        result.map(Some).inspect_err(|status| *stream = Err(status.clone()))
    }
}

async fn open(connect: &Connect<'_>, service: Service) -> Result<Option<Checker>, Status> {
    loop {
        match connect(service).await {
            Err(status) if status.code() == Code::ResourceExhausted => sleep(BUSY_INTERVAL).await,
            result => return result,
        }
    }
}

/// Calls that take effect together, and the outages that they cause in services without assessments.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Step {
    /// The calls, in order.
    pub calls: Vec<Call>,
    /// See [`Collector::with_outages`].
    pub outages: Vec<Outage>,
}

impl From<Vec<Call>> for Step {
    fn from(calls: Vec<Call>) -> Self {
        Self { calls, outages: Vec::new() }
    }
}

impl From<Outage> for Step {
    fn from(outage: Outage) -> Self {
        Self { calls: Vec::new(), outages: vec![outage] }
    }
}

/// Returns what the steps interrupt if each ends before the next begins.
pub async fn find(connect: &Connect<'_>, steps: Vec<Step>) -> Vec<Interruption> {
    let mut dry_runs = LazyDryRuns { connect, streams: BTreeMap::new() };
    let mut interruptions = Vec::new();
    for step in steps {
        let mut collector = Collector::with_outages(step.outages);
        for call in step.calls {
            let Some(service) = Service::of_path(&call.method) else { continue };
            let inquiry = Some(collector.inquiry(&mut dry_runs, &call).await);
            match dry_runs.send(service, CheckCallRequest { inquiry, ..call.into() }).await {
                Ok(Some(mut response)) => collector.add(service, &mut response),
                Ok(None) => {}
                Err(status) => collector.add_failure(service, &status),
            }
        }
        interruptions.extend(collector.finish(&mut dry_runs).await);
    }
    interruptions
}

/// Describes each interruption once, as `KIND NAME: REASON`. `home` is the name or ID of the project that goes
/// without saying.
pub fn describe(interruptions: &[Interruption], home: &str) -> Vec<String> {
    let describe = |Interruption { kind, name, project_id, project, reason }: &Interruption| {
        let subject = match project.as_str() {
            _ if name.is_empty() => kind.clone(),
            _ if project.is_empty() || project == home || project_id == home => format!("{kind} {name}"),
            project => format!("{kind} {name} of project {project}"),
        };
        printable(&format!("{subject}: {reason}")).into_owned()
    };
    let all: BTreeSet<_> = interruptions.iter().map(|item| (item.kind != UNKNOWN, describe(item))).collect();
    let omitted = all.len().saturating_sub(LINES_MAX);
    let mut lines: Vec<_> = all.into_iter().take(LINES_MAX).map(|(_, line)| line).collect();
    lines.extend((omitted > 0).then(|| format!("and {omitted} more")));
    lines
}

#[cfg(test)]
mod tests;
