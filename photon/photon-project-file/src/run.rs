//! Makes a plan's changes in order, and waits until they are in effect.

mod rollout;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write as _,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use photon_client::{
    failure::NotApplied,
    reporter::Reporter,
    storage::clear::{Versions, clear},
    vm::operation,
};
use photon_records::declarations::v1::{Declaration, Precondition};
use photon_runtime::output::remark;
use plasmavmc_proto::v1::ImageSpec;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use self::rollout::Turns;
use crate::{
    apps::deployment,
    calls::{self, Call, Job, Secrets},
    cloud::{Cloud, has_code},
    commands::DataPlane,
    content::Data,
    deploy::Rollout,
    field::Effect,
    json::Json as _,
    kinds::access,
    objects,
    plan::{Action, Plan, Step, is_node_down},
    read,
    resource::{ProjectFile, Resource, of_kind},
    secret_file,
    state::State,
    wire::Service,
};

/// How long a service may take to release what it held in another.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A little more than PlasmaVMC allows a change.
const REBUILD_TIMEOUT: Duration = Duration::from_mins(35);

/// The fields that a kind's own code reads. The time tells a zone from a new one of the same name.
const OTHER_SETTINGS: [&str; 9] = [
    "created_unix_ms",
    "power",
    "users",
    "health_monitor",
    "snat",
    "action",
    "weighted_pools",
    "redirect_pool_id",
    "redirect_http_code",
];

pub(crate) async fn run(plan: &Plan<'_>, rollout: &Rollout, cloud: &Cloud) -> Result<()> {
    Box::pin(fetch_images(plan, cloud)).await?;
    let mut secrets = Secrets::new();
    let mut runner = Runner { cloud, versions: BTreeMap::new(), orders: unissued_certificates(plan) };
    let mut turns = Turns::new(plan, rollout, cloud);
    for (index, step) in plan.steps.iter().enumerate() {
        let title = format!("{} {}", step.verb(), step.resource.id);
        remark(&format!("[{}/{}] {title}", index + 1, plan.steps.len()));
        let is_app = step.resource.id.kind == "app";
        if step.is_check || step.drains || is_app {
            // The members and rules of the earlier steps must be in effect.
            runner.wait_until_applied().await?;
        }
        if is_app {
            Box::pin(deployment::run(step.resource, plan, rollout.health_timeout, cloud)).await?;
            continue;
        }
        if step.is_check {
            Box::pin(turns.end(step)).await?;
            continue;
        }
        if step.drains {
            Box::pin(turns.begin(step)).await?;
        }
        let result = Box::pin(runner.step(&Job { plan, step, secrets: &secrets })).await;
        let result = excuse_vanished(result, step);
        if result.is_err() {
            Box::pin(turns.give_up(step)).await;
        }
        let responses = result.with_context(|| {
            format!("could not {title}; the earlier steps are done, and another run continues here")
        })?;
        if step.resource.id.kind == "access-key" && step.action == Action::Create {
            secrets.insert(step.resource.id.name.clone(), calls::credentials(&responses));
        }
    }
    Box::pin(runner.finish()).await
}

/// Has the cloud download the plan's images from the catalog, before anything depends on that.
async fn fetch_images(plan: &Plan<'_>, cloud: &Cloud) -> Result<()> {
    let mut names = BTreeSet::new();
    for step in
        plan.steps.iter().filter(|step| step.action == Action::Create || step.has_effect(Effect::Rebuild))
    {
        let stated =
            step.resource.references().into_iter().filter(|(key, id)| *key == "image" && id.kind == "image");
        names.extend(stated.map(|(_, id)| id.name));
    }
    for name in names {
        let result = cloud.commands.fetch_image(&name).await;
        result.with_context(|| format!("could not fetch image {name}; no step was taken"))?;
    }
    Ok(())
}

/// Waits for the rebuilds that an interrupted run has requested. Returns whether there were any.
pub(crate) async fn await_rebuilds(file: &ProjectFile, state: &State, cloud: &Cloud) -> Result<bool> {
    let is_busy = |row: &Value| row["is_rebuilding"] == true && !is_node_down(row);
    let mut has_waited = false;
    let deadline = Instant::now() + REBUILD_TIMEOUT;
    for Resource { id, .. } in of_kind(&file.resources, "instance", "") {
        let mut row = state.instance(&id.name).clone();
        if is_busy(&row) {
            remark(&format!("waiting for the rebuild of {id}"));
            has_waited = true;
        }
        while is_busy(&row) {
            ensure!(Instant::now() < deadline, NotApplied(format!("{id} is still being rebuilt")));
            sleep(POLL_INTERVAL).await;
            row = cloud.call(Service::PlasmaVmc, "GetInstance", json!({ "instance": row["id"] })).await?;
        }
    }
    Ok(has_waited)
}

/// Returns the certificates that an earlier run ordered in vain, unless this one changes them.
fn unissued_certificates(plan: &Plan<'_>) -> Vec<Value> {
    let declared = of_kind(&plan.file.resources, "certificate", "").into_iter();
    let unchanged = declared.filter(|resource| plan.steps.iter().all(|step| step.resource.id != resource.id));
    let rows = unchanged.filter_map(|resource| Some(&plan.state.resources.get(&resource.id)?.row));
    rows.filter(|row| access::is_pending(row)).cloned().collect()
}

/// A member vanishes with its port, and an instance's earlier deletion may complete at any time.
pub(crate) fn excuse_vanished(result: Result<Vec<Value>>, step: &Step<'_>) -> Result<Vec<Value>> {
    let may_vanish = step.action == Action::Delete && ["member", "instance"].contains(&step.resource.id.kind);
    match result {
        Err(error) if may_vanish && has_code(&error, Code::NotFound) => Ok(Vec::new()),
        result => result,
    }
}

struct Runner<'a> {
    cloud: &'a Cloud,
    /// The latest version that this run has written in each service.
    versions: BTreeMap<Service, u64>,
    /// The certificates that were ordered from a CA.
    orders: Vec<Value>,
}

impl Runner<'_> {
    async fn step(&mut self, job: &Job<'_>) -> Result<Vec<Value>> {
        let kind = job.step.resource.kind;
        let calls = job.calls()?;
        let mut expected = self.unchanged_version(job, &calls).await?;
        match (job.step.action, kind.name) {
            (_, "object") => Box::pin(objects::write(job, self.cloud)).await?,
            (Action::Delete, "bucket") => {
                let s3 = self.cloud.s3(false).await?;
                Box::pin(clear(&s3, job.name(), "", Versions::All)).await?;
            }
            _ => {}
        }
        let secret_path = secret_file::path(job.plan.file, &job.step.resource.id)
            .filter(|_| job.step.action != Action::Update);
        let secret_file = secret_path.as_deref().map(secret_file::create_empty).transpose()?;

        let mut responses = Vec::new();
        for mut call in calls {
            let mut declaration = job.declaration(&call);
            if let Some(version) = expected.take() {
                expect(job, version, &mut call, &mut declaration)?;
            }
            let orders_certificate = !call.request["spec"]["acme"].is_null();
            let service = call.service;
            let response = Box::pin(self.call(job, call, &declaration)).await?;
            let latest = self.versions.entry(service).or_default();
            *latest = response["version"].number().max(response["rules"][0]["version"].number()).max(*latest);
            for warning in response["warnings"].texts() {
                remark(&format!("warning: {warning}"));
            }
            self.orders.extend(orders_certificate.then(|| response.clone()));
            responses.push(response);
        }
        if let Some(mut file) = secret_file.filter(|_| job.step.action == Action::Create) {
            let key = calls::credentials(&responses);
            file.write_all(
                format!("{}\n", json!({ "access_key": key["id"], "secret_key": key["secret"] })).as_bytes(),
            )?;
            file.sync_all()?;
        }
        Ok(responses)
    }

    /// Fails if the resource's settings have changed since they were read, and else returns its version. The
    /// plan's version would not do, because steps on related resources raise it.
    async fn unchanged_version(&self, job: &Job<'_>, calls: &[Call]) -> Result<Option<u64>> {
        let kind = job.step.resource.kind;
        let row = job.row();
        let Some(call) = calls.first().filter(|_| !row["id"].is_null()) else { return Ok(None) };
        let conflict =
            || Status::aborted(format!("{} has changed since the plan was made", job.step.resource.id));
        let getter = format!("Get{}", kind.noun);
        let fresh = match kind.noun {
            "Bucket" if job.step.action == Action::Update => return Ok(row["declared"]["version"].as_u64()),
            // Its objects are deleted before the call that could check this.
            "Bucket" => {
                ensure!(
                    read::declarations(self.cloud, kind.service).await?.contains(&row["declared"]),
                    conflict()
                );
                return Ok(None);
            }
            "AccessRule" => {
                let request = json!({ "listener": call.request["listener"] });
                let rules = self.cloud.list(kind.service, "ListAccessRules", request).await?;
                rules.into_iter().find(|rule| rule["name"] == job.name()).ok_or_else(conflict)?
            }
            "Policy" => {
                let request =
                    json!({ "listener": call.request["listener"], "policy": call.request["policy"] });
                self.cloud.call(kind.service, &getter, request).await?
            }
            // These are immutable and deleted by ID, or their requests have a precondition.
            "" | "Rule" | "KeyPair" | "Group" | "AccessKey" | "ProjectNamespace" => return Ok(None),
            _ if row["is_implied"] == true || row["state"] == "deleting" => return Ok(None),
            _ => self.cloud.call(kind.service, &getter, job.selectors()).await?,
        };
        let settings = kind.fields.iter().filter(|field| !field.read.is_empty() && !field.is_following);
        let mut paths = settings.map(|field| field.read).chain(OTHER_SETTINGS);
        ensure!(paths.all(|path| fresh.at(path) == row.at(path)), conflict());
        Ok(fresh["version"].as_u64())
    }

    async fn call(&self, job: &Job<'_>, mut call: Call, declaration: &Declaration) -> Result<Value> {
        let cloud = self.cloud;
        match call.method.as_str() {
            "ImportImage" => return Box::pin(import_image(job, &call, declaration, cloud)).await,
            "EnsureDefaultNetwork" | "ChangeDeclaredNamespace" => {
                return cloud.call(call.service, &call.method, call.request).await;
            }
            "CreateFloatingIp" | "UpdateFloatingIp" => resolve_port(&mut call, cloud).await?,
            "CreateInstance" | "RebuildInstance" | "UpdateInstanceKeys" => {
                let path = if call.method == "CreateInstance" { "public_key" } else { "keys.public_key" };
                if *call.request.at(path) == "" && cloud.has(Service::PrismNet) {
                    call.request.put(path, cloud.commands.default_ssh_key().await.into());
                }
            }
            _ => {}
        }
        let awaits_release = job.step.action == Action::Delete && job.step.resource.kind.is_used_elsewhere;
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        let response = loop {
            match cloud.send(call.service, &call.method, call.request.clone(), Some(declaration)).await {
                Err(error)
                    if awaits_release
                        && (has_code(&error, Code::FailedPrecondition)
                            || has_code(&error, Code::Aborted))
                        && Instant::now() < deadline =>
                {
                    // The release may raise the version.
                    sleep(5 * POLL_INTERVAL).await;
                    let version = self.unchanged_version(job, std::slice::from_ref(&call)).await?;
                    call.request["expected_version"] = version.into();
                }
                // The plan keeps showing the change, and a rebuild would make it too.
                Err(error)
                    if call.method == "UpdateInstanceKeys" && has_code(&error, Code::FailedPrecondition) =>
                {
                    let reason = error.downcast_ref::<Status>().map_or("", Status::message);
                    remark(&format!(
                        "warning: {} keeps its keys, so a removed one still works: {reason}",
                        job.step.resource.id
                    ));
                    return Ok(Value::Null);
                }
                result => break result?,
            }
        };
        if call.service.method(&call.method)?.output().name() == "Operation" {
            Box::pin(self.wait_for_operation(job, &call, &response)).await?;
        }
        Ok(response)
    }

    async fn wait_for_operation(&self, job: &Job<'_>, call: &Call, response: &Value) -> Result<()> {
        let pending = Service::PlasmaVmc.typed("Operation", response)?;
        let is_deletion = call.method == "DeleteInstance";
        match operation::wait(pending, &self.cloud.compute()?, &self.cloud.project.id, &Reporter::Terminal)
            .await
        {
            Err(error) if is_deletion && has_code(&error, Code::NotFound) => {}
            result => drop(result?),
        }
        // A later step may need the name or the address of a port that is deleted in the background.
        let owned = job.row()["interfaces"].items().iter().filter(|nic| nic["ends_with_instance"] == true);
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        for port in
            owned.map(|nic| &nic["port_id"]).filter(|port| is_deletion || call.request["interface"] == **port)
        {
            loop {
                match self.cloud.call(Service::PrismNet, "GetPort", json!({ "port": port })).await {
                    Err(error) if has_code(&error, Code::NotFound) => break,
                    result => result?,
                };
                ensure!(
                    Instant::now() < deadline,
                    Status::unavailable(format!("port {port} is not deleted yet"))
                );
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn wait_until_applied(&mut self) -> Result<()> {
        for (service, plane) in
            [(Service::PrismNet, DataPlane::Networks), (Service::FiberLb, DataPlane::Balancers)]
        {
            if let Some(version) = self.versions.remove(&service) {
                self.cloud.commands.wait_until_applied(plane, version).await?;
            }
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<()> {
        self.wait_until_applied().await?;
        for order in &self.orders {
            self.cloud.commands.wait_until_issued(order["id"].text(), order["fingerprint"].text()).await?;
        }
        Ok(())
    }
}

/// Makes a call conditional on the version of the step's resource.
fn expect(job: &Job<'_>, version: u64, call: &mut Call, declaration: &mut Declaration) -> Result<()> {
    let kind = job.step.resource.kind;
    if call.service.method(&call.method)?.input().get_field_by_name("expected_version").is_some() {
        call.request["expected_version"] = version.into();
    } else if ["bucket", "instance"].contains(&kind.name) {
        let expected: &mut Precondition = declaration.expected.get_or_insert_default();
        kind.declared_as.clone_into(&mut expected.kind);
        job.row()["id"].text().clone_into(&mut expected.id);
        expected.version = version;
    }
    Ok(())
}

/// Replaces an instance's name in a floating IP's request with its first port, which may have another name.
pub(crate) async fn resolve_port(call: &mut Call, cloud: &Cloud) -> Result<()> {
    let name = call.request["spec"]["port"].text();
    if name.is_empty() || !cloud.has(Service::PlasmaVmc) {
        return Ok(());
    }
    match cloud.call(Service::PlasmaVmc, "GetInstance", json!({ "instance": name })).await {
        Err(error) if has_code(&error, Code::NotFound) => {}
        result => {
            let port = result?["interfaces"][0].get("port_id").cloned();
            call.request["spec"]["port"] = port.context("port: the instance has no network")?;
        }
    }
    Ok(())
}

async fn import_image(job: &Job<'_>, call: &Call, declaration: &Declaration, cloud: &Cloud) -> Result<Value> {
    let spec = ImageSpec {
        project: cloud.project.id.clone(),
        ..Service::PlasmaVmc.typed("ImageSpec", &call.request["spec"])?
    };
    let mut paths = Vec::new();
    for key in ["file", "initrd"] {
        if let Some(Data::Location(path)) = job.step.resource.data.get(key) {
            paths.push(path.as_path());
        }
    }
    let origin = format!("http://photon{}", photon_records::declarations::PATH_PREFIX).parse()?;
    let client =
        plasmavmc_proto::v1::images_client::ImagesClient::with_origin(cloud.channel(call.service)?, origin);
    call.service.json("Image", &cloud.commands.upload_image(spec, &paths, client, declaration).await?)
}
