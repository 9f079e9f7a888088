//! `Nodes.Diagnose`. Runs the CLI's read-only commands, so that their checks are implemented only once.

use std::{
    fs,
    time::{Duration, Instant},
};

use photon_join_proto::cloud::{Diagnosis, Finding, MetadataBackend, Process};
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
        let (processes, findings, backends) =
            tokio::join!(self.rows(&["status"]), self.rows(&["doctor"]), self.backends());
        let diagnosis = Diagnosis {
            processes: processes?.iter().map(process_from_row).collect(),
            findings: findings?.iter().map(finding_from_row).collect(),
            backends,
        };
        *cache = Some((Instant::now(), diagnosis.clone()));
        Ok(diagnosis)
    }

    /// Runs a command and parses its JSON rows. Ignores the exit code, because these commands print their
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

fn process_from_row(row: &Value) -> Process {
    Process {
        name: string_field(row, "process"),
        node: string_field(row, "node"),
        endpoint: string_field(row, "endpoint"),
        role: string_field(row, "role"),
        health: string_field(row, "health"),
        version: string_field(row, "version"),
        reason: string_field(row, "why"),
    }
}

fn finding_from_row(row: &Value) -> Finding {
    Finding {
        level: string_field(row, "level"),
        check: string_field(row, "check"),
        subject: string_field(row, "subject"),
        found: string_field(row, "found"),
        fix: string_field(row, "fix"),
    }
}

fn string_field(row: &Value, field: &str) -> String {
    row[field].as_str().unwrap_or_default().to_owned()
}
