//! `photon app list`: asks each application's guest.

use anyhow::Result;
use futures::{StreamExt as _, stream};
use photon_project_file::apps::{self, Guest, Service, Status};
use plasmavmc_proto::v1::{Instance, ListInstancesRequest};
use serde::Serialize;

use crate::{
    connect::PlasmaVmc,
    output::Row,
    selection::list::{self, ProjectRow},
    service::{Session, collect_pages},
    vm::{check_response, parse::format_size},
};

const CONCURRENT_GUESTS: usize = 16;
const FULL_PERCENT: u64 = 90;

#[derive(Debug, Serialize)]
struct AppRow {
    name: String,
    project_id: String,
    instance_id: String,
    /// `running`, `failing` or `unknown`.
    state: &'static str,
    services: Vec<Service>,
    volume_used_bytes: Option<u64>,
    volume_free_bytes: Option<u64>,
    problems: Vec<String>,
}

impl AppRow {
    fn new(instance: Instance, answer: Result<Option<Status>>) -> Self {
        let mut row = Self {
            name: instance.name,
            project_id: instance.project_id,
            instance_id: instance.id,
            state: "unknown",
            services: Vec::new(),
            volume_used_bytes: None,
            volume_free_bytes: None,
            problems: Vec::new(),
        };
        match answer {
            Ok(Some(status)) => row.complete(status),
            Ok(None) => row.problems.push("it has not been deployed".to_owned()),
            Err(error) => {
                let message = error.downcast_ref::<tonic::Status>().map(tonic::Status::message);
                row.problems.push(message.map_or_else(|| format!("{error:#}"), str::to_owned));
            }
        }
        row
    }

    fn complete(&mut self, status: Status) {
        let works = |service: &Service| ["running", "healthy", "finished"].contains(&service.state.as_str());
        let is_running = !status.services.is_empty() && status.services.iter().all(works);
        self.state = if is_running { "running" } else { "failing" };
        let size = status.used_bytes.saturating_add(status.free_bytes).max(1);
        let percent = status.used_bytes.saturating_mul(100) / size;
        let full = format!("its volume is {percent} % full; raise the key size");
        let problems = [
            (percent >= FULL_PERCENT, full.as_str()),
            (!status.docker_error.is_empty(), &status.docker_error),
            (status.outcome == "failed", "its last deployment has failed"),
            (status.outcome.is_empty(), "its last deployment has not ended"),
            (!status.gets_updates, "its guest lacks unattended-upgrades"),
            (status.needs_restart, "its guest needs a restart for updates"),
        ];
        self.problems
            .extend(problems.iter().filter(|(applies, _)| *applies).map(|(_, text)| (*text).to_owned()));
        self.volume_used_bytes = Some(status.used_bytes);
        self.volume_free_bytes = Some(status.free_bytes);
        self.services = status.services;
    }
}

impl Row for AppRow {
    const COLUMNS: &'static [&'static str] = &["APP", "STATE", "SERVICES", "FREE", "WHY"];

    fn cells(&self) -> Vec<String> {
        let services: Vec<_> =
            self.services.iter().map(|service| format!("{} ({})", service.name, service.state)).collect();
        vec![
            self.name.clone(),
            self.state.to_owned(),
            services.join(", "),
            self.volume_free_bytes.map(|bytes| format_size(bytes >> 20 << 20)).unwrap_or_default(),
            self.problems.join("; "),
        ]
    }
}

impl ProjectRow for AppRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

/// Returns the instances that run applications.
pub(crate) async fn instances(session: &Session<PlasmaVmc>) -> Result<Vec<Instance>> {
    let instances = collect_pages(async |page_token| {
        let request = ListInstancesRequest { project: session.project(), page_token, ..Default::default() };
        let response = session.client.instances().list_instances(session.request(request)).await;
        let page = check_response(response, || "the applications cannot be listed".to_owned())?;
        Ok((page.instances, page.next_page_token))
    });
    Ok(instances.await?.into_iter().filter(apps::is_app).collect())
}

pub(super) async fn run(session: &Session<PlasmaVmc>) -> Result<()> {
    let describe = async |instance: Instance| {
        let answer = Guest::new(session.client.clone(), &instance).services().await;
        AppRow::new(instance, answer)
    };
    let rows = stream::iter(instances(session).await?).map(describe);
    let rows: Vec<_> = rows.buffered(CONCURRENT_GUESTS).collect().await;
    list::print(&rows, &session.client, session.output).await
}
