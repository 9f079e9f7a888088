//! `Nodes.Diagnose`. It runs the operator's read-only commands, so that their rules exist once.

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
    /// Concurrent callers share one run.
    pub(super) async fn cached_diagnosis(&self) -> Result<Diagnosis, Status> {
        let mut cache = self.diagnosis.lock().await;
        if let Some((_, diagnosis)) = cache.as_ref().filter(|(at, _)| at.elapsed() < CACHE_LIFETIME) {
            return Ok(diagnosis.clone());
        }
        let (processes, findings, backends) =
            tokio::join!(self.rows(&["status"]), self.rows(&["doctor"]), self.backends());
        let diagnosis = Diagnosis {
            processes: processes?.iter().map(process).collect(),
            findings: findings?.iter().map(finding).collect(),
            backends,
        };
        *cache = Some((Instant::now(), diagnosis.clone()));
        Ok(diagnosis)
    }

    /// Ignores the exit code: these commands print their rows and then fail if the cloud is unhealthy.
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
                // An unreachable store is among the findings.
                "chainfire" => self.rows(&["migrate", "status", service]).await.unwrap_or_default().pop(),
                _ => None,
            };
            let row = migration.unwrap_or_default();
            backends.push(MetadataBackend {
                service: service.to_owned(),
                backend,
                migration_phase: text(&row, "phase"),
                is_paused: row["paused"] == true,
                source_records: row["source_records"].as_u64().unwrap_or_default(),
                target_records: row["target_records"].as_u64().unwrap_or_default(),
            });
        }
        backends
    }

    fn configured_backend(&self, service: &str) -> Option<String> {
        let config: toml::Table =
            fs::read_to_string(self.config_dir.join(format!("{service}.toml"))).ok()?.parse().ok()?;
        Some(config.get("metadata")?.get("backend")?.as_str()?.to_owned())
    }
}

fn process(row: &Value) -> Process {
    Process {
        name: text(row, "process"),
        node: text(row, "node"),
        endpoint: text(row, "endpoint"),
        role: text(row, "role"),
        health: text(row, "health"),
        version: text(row, "version"),
        reason: text(row, "why"),
    }
}

fn finding(row: &Value) -> Finding {
    Finding {
        level: text(row, "level"),
        check: text(row, "check"),
        subject: text(row, "subject"),
        found: text(row, "found"),
        fix: text(row, "fix"),
    }
}

fn text(row: &Value, field: &str) -> String {
    row[field].as_str().unwrap_or_default().to_owned()
}
