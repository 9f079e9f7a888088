//! `Nodes.Diagnose`: a report of the control component, and the state of migrations.

use std::{
    fs,
    time::{Duration, Instant},
};

use metadata_store::{Namespace, SERVICES, migrate};
use photon_join_proto::cloud::{Diagnosis, Finding, MetadataBackend, Problem, Process};
use tokio::{sync::Mutex, time::timeout};
use tonic::Status;

use super::Api;

const CACHE_LIFETIME: Duration = Duration::from_secs(5);
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(6);

pub(super) type Cache = Mutex<Option<(Instant, Diagnosis)>>;

impl Api {
    /// Returns a recent diagnosis. Concurrent callers share one run.
    pub(super) async fn cached_diagnosis(&self) -> Result<Diagnosis, Status> {
        let mut cache = self.diagnosis.lock().await;
        if let Some((_, diagnosis)) =
            cache.as_ref().filter(|(cached_at, _)| cached_at.elapsed() < CACHE_LIFETIME)
        {
            return Ok(diagnosis.clone());
        }
        let (report, backends) = tokio::join!(self.control()?.problems.report(true), self.backends());
        let report = report?;
        let diagnosis = Diagnosis {
            processes: report.processes.iter().map(Process::from).collect(),
            findings: report.problems.iter().cloned().map(finding_from_problem).collect(),
            backends,
        };
        *cache = Some((Instant::now(), diagnosis.clone()));
        Ok(diagnosis)
    }

    async fn migration_status(&self, service: Namespace) -> Result<migrate::Status, Status> {
        self.run_operation(async move |access| {
            Ok(timeout(MIGRATION_TIMEOUT, access.migration(service)?.status()).await??)
        })
        .await
    }

    async fn backends(&self) -> Vec<MetadataBackend> {
        let mut backends = Vec::new();
        for service in SERVICES {
            let Some(backend) = self.configured_backend(service.name) else { continue };
            let mut row =
                MetadataBackend { service: service.name.to_owned(), backend, ..MetadataBackend::default() };
            // Ignore errors: the findings already report an unreachable store.
            if row.backend == "chainfire"
                && let Ok(status) = self.migration_status(service).await
            {
                row.migration_phase = status.phase.to_string();
                row.is_paused = status.paused;
                row.source_records = status.source_records;
                row.target_records = status.target_records;
            }
            backends.push(row);
        }
        backends.sort_by(|a, b| a.service.cmp(&b.service));
        backends
    }

    fn configured_backend(&self, service: &str) -> Option<String> {
        let contents = fs::read_to_string(self.config_dir.join(format!("{service}.toml"))).ok()?;
        let config: toml::Table = contents.parse().ok()?;
        Some(config.get("metadata")?.get("backend")?.as_str()?.to_owned())
    }
}

fn finding_from_problem(Problem { severity, kind, subject, message, fix, .. }: Problem) -> Finding {
    Finding { level: severity, check: kind, subject, found: message, fix }
}
