//! Validates a plan: each service runs its calls as a dry run, so the rules and quotas are the services' own.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    mem,
};

use anyhow::{Context as _, Result, ensure};
use photon_records::declarations::{
    Checker,
    interruptions::{self, Collector, DryRuns},
    v1::{self, CheckCallRequest, CheckCallResponse, Declaration, Inquiry},
};
use photon_runtime::advice::ErrorDetail;
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::{
    calls::{self, Call, Job, Secrets},
    cloud::{Cloud, has_code},
    field::Effect,
    json::Json as _,
    objects,
    plan::{Action, Plan, Step},
    resource::Resource,
    run::{excuse_vanished, resolve_port},
    secret_file,
    state::Observed,
    syntax, takeover,
    wire::{self, Service},
};

/// Validates all steps, adds their interruptions, and removes the updates that only spell the current values
/// differently.
pub(crate) async fn check(plan: &mut Plan<'_>, cloud: &Cloud) -> Result<()> {
    let mut dry_run = DryRun::new(cloud);
    let mut secrets = Secrets::new();
    let mut is_needed = Vec::new();
    let mut interruptions = Vec::new();
    for observed in &plan.takeovers {
        let result = Box::pin(dry_run.rename(observed)).await;
        result.with_context(|| format!("cannot rename {}; nothing was changed", observed.resource.id))?;
    }
    for step in &plan.steps {
        let job = Job { plan, step, secrets: &secrets };
        let result = Box::pin(dry_run.step(&job)).await;
        let responses = excuse_vanished(result, step).map_err(|error| locate(error, plan, step))?;
        let found = Box::pin(mem::take(&mut dry_run.collector).finish(&mut dry_run)).await;
        interruptions.push(plan.merge_interruptions(step, found));
        is_needed.push(!changes_nothing(step, &responses));
        if step.resource.id.kind == "access-key" && step.action == Action::Create {
            secrets.insert(step.resource.id.name.clone(), calls::credentials(&responses));
        }
    }
    for (step, found) in plan.steps.iter_mut().zip(interruptions) {
        step.interruptions = found;
    }
    let mut is_needed = is_needed.into_iter();
    plan.steps.retain(|_| is_needed.next().unwrap_or(true));
    Ok(())
}

/// Adds the file, line and key.
fn locate(error: anyhow::Error, plan: &Plan<'_>, step: &Step<'_>) -> anyhow::Error {
    let refused = match error.downcast_ref::<Status>() {
        Some(status) => ErrorDetail::of(status),
        // This program's own errors begin with the key.
        None => ErrorDetail::for_field(error.to_string().split(": ").next().unwrap_or_default()),
    };
    let field = refused.field_names().rev().find_map(|name| {
        let mut fields = step.resource.kind.fields.iter();
        fields.find(|field| field.key == name || field.path.rsplit('.').next() == Some(name))
    });
    let id = &step.resource.id;
    let location = match plan.file.resources.get(id) {
        Some(resource) => plan.file.location(resource.line_of(field.map_or("", |field| field.key))),
        None => plan.file.path.display().to_string(),
    };
    let key = field.map(|field| format!(" with this {}", field.key)).unwrap_or_default();
    error.context(format!("{location}: cannot {} {id}{key}; nothing was changed", step.verb()))
}

fn changes_nothing(step: &Step<'_>, responses: &[Value]) -> bool {
    let (Action::Update, Some(current), [response]) = (step.action, step.current, responses) else {
        return false;
    };
    let stored = response["record_sets"].get(0).unwrap_or(response);
    step.changes.iter().all(|change| {
        let read = |row: &Value| change.field.decode(row.at(change.field.read), &|id| id.text().to_owned());
        !change.field.read.is_empty()
            && change.old != change.new
            && !stored.at(change.field.read).is_null()
            && read(stored) == read(&current.row)
    })
}

struct DryRun<'a> {
    cloud: &'a Cloud,
    /// Each stream, and how many entries of `planned` it has received.
    streams: BTreeMap<Service, (Checker, usize)>,
    planned: Vec<String>,
    /// The instances whose first port exists only in the dry run.
    reconnected: BTreeSet<String>,
    /// FlareDB's budget, with the usage after the steps so far.
    budget: Value,
    /// The interruptions of the current step.
    collector: Collector,
}

impl DryRuns for DryRun<'_> {
    async fn send(
        &mut self,
        service: interruptions::Service,
        request: CheckCallRequest,
    ) -> Result<Option<CheckCallResponse>, Status> {
        let service =
            if service == interruptions::Service::PrismNet { Service::PrismNet } else { Service::FiberLb };
        if !self.cloud.has(service) {
            return Ok(None);
        }
        let result = self.exchange(service, request).await;
        let unavailable = |error: anyhow::Error| Status::unavailable(error.to_string());
        result.map(Some).map_err(|error| error.downcast().unwrap_or_else(unavailable))
    }
}

impl<'a> DryRun<'a> {
    fn new(cloud: &'a Cloud) -> Self {
        Self {
            cloud,
            streams: BTreeMap::new(),
            planned: Vec::new(),
            reconnected: BTreeSet::new(),
            budget: Value::Null,
            collector: Collector::default(),
        }
    }

    /// Later calls use the new name.
    async fn rename(&mut self, observed: &Observed) -> Result<()> {
        let Some(call) = takeover::rename_call(observed) else { return Ok(()) };
        self.call(call, None).await?;
        let Resource { kind, id, .. } = &observed.resource;
        self.planned.push(format!("{}/{}", kind.declared_as, id.name));
        Ok(())
    }

    async fn step(&mut self, job: &Job<'_>) -> Result<Vec<Value>> {
        let step = job.step;
        let kind = step.resource.kind;
        if kind.name == "object" {
            objects::headers(job).context("content-type")?;
        }
        if let Some(path) =
            secret_file::path(job.plan.file, &step.resource.id).filter(|_| step.action != Action::Update)
        {
            secret_file::ensure_free(&path, step.current.map(|current| current.row["id"].text()))?;
        }
        if step.action == Action::Delete && kind.name == "bucket" {
            self.collector = Collector::with_outages(vec![v1::Outage::deletion(kind.name, job.name())]);
        }
        let mut responses = Vec::new();
        for mut call in job.calls()? {
            if kind.name == "floating-ip" && !self.reconnected.contains(job.value("port").text()) {
                resolve_port(&mut call, self.cloud).await?;
            }
            if call.method == "ImportImage" {
                call.request["spec"]["project"] = self.cloud.project.id.as_str().into();
            }
            self.fetch_image(job, &call).await?;
            let declaration = job.declaration(&call);
            let needs_upgrade =
                ["RebuildInstance", "UpdateInstanceKeys", "UpdateAccessKey"].contains(&&*call.method);
            responses.push(match self.call(call, Some(declaration)).await {
                Err(error) if needs_upgrade && has_code(&error, Code::Unimplemented) => {
                    return Err(error.context("this needs a newer release; upgrade all nodes first"));
                }
                result => result?,
            });
        }

        if kind.name == "instance" && (step.action == Action::Create || step.has_effect(Effect::Reconnect)) {
            self.reconnected.insert(job.name().to_owned());
        }
        match (step.action, kind.name) {
            (Action::Create, "instance" | "placement-group" | "network" | "subnet" | "zone") => {
                self.planned.push(format!("{}/{}", kind.declared_as, job.name()));
            }
            (Action::Delete, "record")
            | (Action::Update | Action::Delete, "load-balancer" | "floating-ip") => {
                self.planned.push("released_names".to_owned());
            }
            _ => {}
        }
        Ok(responses)
    }

    async fn fetch_image(&mut self, job: &Job<'_>, call: &Call) -> Result<()> {
        let Some(name) = call.request["image"].as_str().filter(|name| name.contains(':')) else {
            return Ok(());
        };
        match self.call(job.call("GetImage", json!({ "image": name })), None).await {
            Err(error) if has_code(&error, Code::NotFound) => {
                self.call(job.call("FetchImage", json!({ "name": name })), None).await.map(drop)
            }
            result => result.map(drop),
        }
    }

    async fn call(&mut self, call: Call, declaration: Option<Declaration>) -> Result<Value> {
        if call.service == Service::FlareDb {
            return self.namespace(call.request).await;
        }
        let method = call.service.method(&call.method)?;
        let mut encoded = v1::Call::default();
        encoded.method = wire::path(&method);
        encoded.request = self.cloud.encode(&method, call.request)?;
        let assessor = interruptions::Service::of_path(&encoded.method);
        let mut collector = mem::take(&mut self.collector);
        let inquiry: Option<Inquiry> = match assessor {
            Some(_) => Some(Box::pin(collector.inquiry(self, &encoded)).await),
            None => None,
        };
        let mut request = CheckCallRequest::from(encoded);
        request.declaration = declaration;
        request.inquiry = inquiry;
        let mut response = self.exchange(call.service, request).await?;
        response.status()?;
        // A creation takes nothing away, so an older service's silence about it is no news.
        if let Some(assessor) =
            assessor.filter(|_| response.assessment.is_some() || !call.method.starts_with("Create"))
        {
            collector.add(assessor, &mut response);
        }
        self.collector = collector;
        for forwarded in response.network_calls {
            let is_deletion = forwarded.method.ends_with("/DeletePort");
            match self.exchange(Service::PrismNet, forwarded.into()).await?.status() {
                Err(status) if is_deletion && status.code() == Code::NotFound => {}
                result => result?,
            }
        }
        wire::decode(method.output(), &response.response)
    }

    async fn exchange(
        &mut self,
        service: Service,
        mut request: CheckCallRequest,
    ) -> Result<CheckCallResponse> {
        let limit = self.cloud.timeout();
        if let Some(inquiry) = &mut request.inquiry {
            inquiry.expects_instances = self.planned.iter().any(|entry| entry.starts_with("instance/"));
        }
        let exchange = async {
            let (stream, sent_count) = match self.streams.entry(service) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    entry.insert((Checker::open(self.cloud.declarations(service)?).await?, 0))
                }
            };
            request.planned = self.planned[*sent_count..].to_vec();
            *sent_count = self.planned.len();
            Ok(stream.check(request).await?)
        };
        let result = timeout(limit, Box::pin(exchange)).await;
        result.map_err(|_elapsed| Status::unavailable(format!("{} did not answer", service.name())))?
    }

    /// FlareDB checks each change alone, so the sum is compared with the budget here.
    async fn namespace(&mut self, request: Value) -> Result<Value> {
        let old_bytes = request["expected_bytes_max"].number();
        let new_bytes = request["bytes_max"].number();
        let response = self.cloud.call(Service::FlareDb, "CheckDeclaredNamespace", request).await?;
        if self.budget.is_null() {
            self.budget = self.cloud.call(Service::FlareDb, "GetProjectBudget", json!({})).await?;
        }
        let bytes =
            self.budget["bytes_reserved"].number().saturating_sub(old_bytes).saturating_add(new_bytes);
        let count = self.budget["namespaces"].number() + u64::from(old_bytes == 0);
        let bytes_max = self.budget["bytes_max"].number();
        let count_max = self.budget["namespaces_max"].number();
        let message =
            format!("the project's budget is {} in {count_max} namespaces", syntax::size(bytes_max));
        let fits = (new_bytes <= old_bytes || bytes <= bytes_max) && (old_bytes > 0 || count <= count_max);
        ensure!(fits, Status::resource_exhausted(message));
        self.budget.put("", json!({ "bytes_reserved": bytes, "namespaces": count }));
        Ok(response)
    }
}
