//! `Nodes.Diagnose`: a report of the control component, and the state of migrations.

use std::{
    fs,
    time::{Duration, Instant},
};

use photon_join_proto::cloud::{Diagnosis, Finding, MetadataBackend, Problem, Process};
use serde_json::Value;
use tokio::sync::Mutex;
use tonic::Status;

use super::Api;

const CACHE_LIFETIME: Duration = Duration::from_secs(5);
const SERVICES: [&str; 5] = ["fiberlb", "flashdns", "lightningstor", "plasmavmc", "prismnet"];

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

    /// Runs a command and parses its JSON rows. Ignores the exit code, because a command may print its
    /// rows and then fail if the cloud is unhealthy.
    async fn rows(&self, command: &[&str]) -> Result<Vec<Value>, Status> {
        let output = self.run_photon(&[&["--output=json", "--timeout-s=3"], command].concat()).await?;
        serde_json::from_slice(&output.stdout)
            .map_err(|_no_rows| Status::unavailable(String::from_utf8_lossy(&output.stderr).trim()))
    }

    async fn backends(&self) -> Vec<MetadataBackend> {
        let mut backends = Vec::new();
        for service in SERVICES {
            let Some(backend) = self.configured_backend(service) else { continue };
            let migration = match backend.as_str() {
                // Ignore errors: the findings already report an unreachable store.
                "chainfire" => self.rows(&["migrate", "status", service]).await.unwrap_or_default().pop(),
                _ => None,
            };
            let row = migration.unwrap_or_default();
            backends.push(MetadataBackend {
                service: service.to_owned(),
                backend,
                migration_phase: string_field(&row, "phase"),
                is_paused: row["paused"] == true,
                source_records: row["source_records"].as_u64().unwrap_or_default(),
                target_records: row["target_records"].as_u64().unwrap_or_default(),
            });
        }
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

fn string_field(row: &Value, field: &str) -> String {
    row[field].as_str().unwrap_or_default().to_owned()
}
