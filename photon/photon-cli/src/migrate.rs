//! `photon migrate`: online migration of a service's records from ChainFire to FlareDB, with rollback.
//!
//! Every subcommand reads the migration's state from the two clusters, so it can be run from any host at any
//! time, and again after a crash.

mod all;
mod copy;
mod progress;
mod verify;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use chainfire_proto::{KeyRange, etcdserverpb::RangeRequest};
use clap::{Args, Subcommand, builder::PossibleValuesParser};
use flaredb_client::RdbClient;
use metadata_store::{
    Namespace, SERVICES,
    migrate::{Keys, MigrateError, Migration, Phase, Plan},
};
use photon_runtime::operator::{NonInteractive, confirm};
use serde::Serialize;

use crate::{
    connect::Credentials,
    context::{self, Context},
    failure::Misuse,
    output::{Output, Row, remark},
};

/// Migration subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Online(Online),
    /// Copy a stopped service's records between any two backends.
    Copy(copy::Options),
}

/// The subcommands that need both clusters.
#[derive(Debug, Subcommand)]
pub(crate) enum Online {
    /// Preview a migration without changing anything.
    Plan(Services),
    /// Migrate all services to FlareDB, complete the migrations and set `metadata.backend` on every node. Run
    /// it again to resume.
    All {
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Migrate a service's records to FlareDB, then keep ChainFire in sync until `complete` or `rollback`.
    /// Resumes an interrupted migration.
    Run(RunArgs),
    /// Pause a migration until `resume`, even if the copying process restarts.
    Pause(Service),
    /// Resume a paused or interrupted migration, unless another process is running it.
    Resume(RunArgs),
    /// Show migration progress.
    Status(Services),
    /// Compare every record in both stores. Available after the copy, until the migration is completed.
    Verify(Service),
    /// Migrate the records back to ChainFire, including later changes. Also ends an outage caused by a
    /// migration that stopped between closing ChainFire and opening FlareDB.
    Rollback(Service),
    /// Complete the migration and delete the records in ChainFire. Cannot be undone.
    Complete {
        #[command(flatten)]
        service: Service,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// One service.
#[derive(Debug, Args)]
pub(crate) struct Service {
    /// Service name.
    #[arg(value_parser = PossibleValuesParser::new(SERVICES.map(|service| service.name)))]
    service: String,
}

/// Arguments of `photon migrate run` and `resume`.
#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    service: Service,
    /// Write metrics to this file every second, for the Prometheus node_exporter textfile collector.
    #[arg(long, value_name = "FILE")]
    metrics: Option<PathBuf>,
}

/// An optional list of services.
#[derive(Debug, Args)]
pub(crate) struct Services {
    /// Service names. Default: all that have records.
    #[arg(value_parser = PossibleValuesParser::new(SERVICES.map(|service| service.name)))]
    services: Vec<String>,
}

impl Service {
    fn namespace(&self) -> Result<Namespace> {
        let namespace = SERVICES.into_iter().find(|service| service.name == self.service);
        namespace.with_context(|| format!("there is no service {:?}", self.service))
    }
}

impl Services {
    fn namespaces(&self) -> impl Iterator<Item = Namespace> {
        let is_selected = |service: &Namespace| {
            self.services.is_empty() || self.services.iter().any(|name| name == service.name)
        };
        SERVICES.into_iter().filter(is_selected)
    }

    /// Runs `query` for each selected service. If no service was named, those without records are omitted,
    /// and those that use FlareDB without ever having migrated are returned separately.
    async fn rows<T>(
        &self,
        clusters: &Clusters,
        query: impl AsyncFn(Migration) -> Result<T, MigrateError>,
        has_records: impl Fn(&T) -> bool,
    ) -> Result<(Vec<T>, Vec<Namespace>)> {
        let mut rows = Vec::new();
        let mut occupied = Vec::new();
        for namespace in self.namespaces() {
            match query(clusters.migration(namespace)?).await {
                Err(MigrateError::Occupied { .. }) if self.services.is_empty() => {
                    occupied.push(namespace);
                }
                Ok(row) if self.services.is_empty() && !has_records(&row) => {}
                row => rows.push(row.with_context(|| format!("{} cannot be moved", namespace.name))?),
            }
        }
        Ok((rows, occupied))
    }
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct PlanRow(Plan);

impl Row for PlanRow {
    const COLUMNS: &'static [&'static str] =
        &["SERVICE", "PHASE", "RECORDS", "BYTES", "ABOUT", "TOO LARGE", "LEASED", "NO JSON"];

    fn cells(&self) -> Vec<String> {
        let Plan { service, phase, records, bytes, estimate_ms, too_large, leased, no_json, .. } = &self.0;
        let keys = |keys: &Keys| match keys.first.first() {
            None => "-".to_owned(),
            Some(first) => format!("{}: {first}", keys.count),
        };
        vec![
            service.clone(),
            phase.to_string(),
            records.to_string(),
            bytes.to_string(),
            format!("{:.1} s", Duration::from_millis(*estimate_ms).as_secs_f64()),
            keys(too_large),
            keys(leased),
            keys(no_json),
        ]
    }
}

/// Runs a `photon migrate` subcommand.
pub(crate) async fn run(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let command = match command {
        Command::Copy(options) => return Box::pin(copy::run(options, context, output, timeout_s)).await,
        Command::Online(command) => command,
    };
    let clusters = Clusters::new(context::load(context)?, Duration::from_secs(timeout_s))?;
    match command {
        Online::All { yes } => Box::pin(all::run(&clusters, yes)).await,
        Online::Plan(services) => {
            let plan = async |migration: Migration| migration.plan().await.map(PlanRow);
            let has_records = |PlanRow(plan): &PlanRow| plan.phase != Phase::Untouched || plan.records > 0;
            let (rows, occupied) = services.rows(&clusters, plan, has_records).await?;
            clusters.explain_occupied(occupied).await?;
            Ok(output.rows(&rows)?)
        }
        Online::Status(services) => {
            let status = async |migration: Migration| migration.status().await.map(progress::StatusRow);
            let has_records = |progress::StatusRow(status): &progress::StatusRow| {
                status.phase != Phase::Untouched || status.source_records > 0
            };
            let (rows, occupied) = services.rows(&clusters, status, has_records).await?;
            clusters.explain_occupied(occupied).await?;
            Ok(output.rows(&rows)?)
        }
        Online::Run(RunArgs { service, metrics }) => {
            let migration = clusters.migration(service.namespace()?)?;
            let phase = progress::with_progress(&migration, metrics.as_deref(), migration.run()).await?;
            report_final_phase(&migration, phase)
        }
        Online::Pause(service) => {
            clusters.migration(service.namespace()?)?.pause().await?;
            let Service { service } = service;
            remark(&format!(
                "paused; the service uses ChainFire. Continue with photon migrate resume {service}"
            ));
            Ok(())
        }
        Online::Resume(RunArgs { service, metrics }) => {
            let migration = clusters.migration(service.namespace()?)?;
            migration.resume().await?;
            match progress::with_progress(&migration, metrics.as_deref(), migration.run()).await {
                Err(MigrateError::Locked { holder }) => {
                    remark(&format!("resumed by {holder}"));
                    Ok(())
                }
                result => report_final_phase(&migration, result?),
            }
        }
        Online::Verify(service) => {
            verify::run(&clusters.migration(service.namespace()?)?, service.service, output).await
        }
        Online::Rollback(service) => {
            let migration = clusters.migration(service.namespace()?)?;
            let phase = progress::with_progress(&migration, None, migration.roll_back()).await?;
            report_final_phase(&migration, phase)
        }
        Online::Complete { service, yes } => {
            let warning = format!(
                "This deletes {}'s records in ChainFire, and makes a rollback impossible.",
                service.service
            );
            confirm(&warning, yes, NonInteractive::Done)?;
            let migration = clusters.migration(service.namespace()?)?;
            let phase = progress::with_progress(&migration, None, migration.complete()).await?;
            report_final_phase(&migration, phase)
        }
    }
}

fn report_final_phase(migration: &Migration, phase: Phase) -> Result<()> {
    if let count @ 1.. = migration.mended_records() {
        remark(&format!("records that were missing, changed or extra in ChainFire, and are mended: {count}"));
    }
    remark(match phase {
        Phase::Untouched => "the records are in ChainFire, with everything that was written since",
        Phase::Copying => "the service uses ChainFire again, and the copy was discarded",
        _ => "the records are in FlareDB alone; a service that still names ChainFire finds them there",
    });
    Ok(())
}

/// The two clusters of a context.
struct Clusters {
    context: Context,
    credentials: Credentials,
    timeout: Duration,
}

impl Clusters {
    fn new(context: Context, timeout: Duration) -> Result<Self> {
        for (endpoints, cluster) in
            [(&context.chainfire_endpoints, "chainfire"), (&context.flaredb_endpoints, "flaredb")]
        {
            if endpoints.is_empty() {
                let message = format!(
                    "the context has no {cluster}; add it: photon context update NAME --{cluster}-endpoint URL"
                );
                return Err(Misuse(message).into());
            }
        }
        Ok(Self { credentials: Credentials::read(&context)?, context, timeout })
    }

    fn flaredb(&self) -> Result<RdbClient> {
        self.credentials.flaredb(self.context.flaredb_endpoints.clone(), self.timeout)
    }

    async fn count_chainfire_keys(&self, service: Namespace) -> Result<i64> {
        let client = self.credentials.chainfire(self.context.chainfire_endpoints.clone(), self.timeout)?;
        let (key, range_end) = KeyRange::prefix(service.prefix.as_bytes().to_vec()).into_request();
        let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        Ok(client.range(request).await?.count)
    }

    /// Reports the services that have records in FlareDB without a migration.
    async fn explain_occupied(&self, services: Vec<Namespace>) -> Result<()> {
        for service in services {
            let name = service.name;
            remark(&match self.count_chainfire_keys(service).await? {
                0 => format!("{name} already uses FlareDB: nothing to move"),
                _ => format!(
                    "{name} has records in both ChainFire and FlareDB; see: photon migrate plan {name}"
                ),
            });
        }
        Ok(())
    }

    fn migration(&self, namespace: Namespace) -> Result<Migration> {
        self.credentials.migration(&self.context, namespace, self.timeout)
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, fs};

    use photon_runtime::Token;

    use super::*;

    /// Returns two placeholder clusters, which the tests never contact.
    fn clusters() -> Clusters {
        let dir = tempfile::tempdir().unwrap();
        let ca = dir.path().join("ca.crt");
        let token_file = dir.path().join("ada.token");
        fs::write(&ca, "").unwrap();
        fs::write(&token_file, Token::generate().expose()).unwrap();
        let endpoints = vec!["http://127.0.0.1:1".to_owned()];
        let flaredb_endpoints = endpoints.clone();
        let chainfire_endpoints = endpoints;
        let context =
            Context { flaredb_endpoints, chainfire_endpoints, ca, token_file, ..Context::default() };
        Clusters::new(context, Duration::from_secs(1)).unwrap()
    }

    /// Returns the listed record counts when only the second queried service has a record.
    async fn listed_counts(services: &[&str]) -> Vec<u64> {
        let services = Services { services: services.iter().copied().map(str::to_owned).collect() };
        let calls = Cell::new(0);
        let count = async |_migration: Migration| {
            calls.set(calls.get() + 1);
            Ok::<_, MigrateError>(u64::from(calls.get() == 2))
        };
        services.rows(&clusters(), count, |records| *records > 0).await.unwrap().0
    }

    #[tokio::test]
    async fn empty_service_is_listed_only_when_named() {
        assert_eq!(listed_counts(&[]).await, [1]);
        assert_eq!(listed_counts(&["flashdns"]).await, [0]);
    }

    #[tokio::test]
    async fn service_already_in_flaredb_does_not_fail_listing() {
        let calls = Cell::new(0_u64);
        let count = async |_migration: Migration| {
            calls.set(calls.get() + 1);
            match calls.get() {
                1 => Err(MigrateError::Occupied { namespace: "fiberlb".to_owned(), records: 7 }),
                records => Ok(records),
            }
        };
        let all = Services { services: Vec::new() };
        assert_eq!(all.rows(&clusters(), count, |_| true).await.unwrap().0, [2, 3, 4, 5]);
    }
}
