//! `photon migrate`: a service's records move from ChainFire to FlareDB while the service works, and can go back.
//!
//! Every verb looks at the two clusters to find out how far a move is, so any of them may be typed anywhere, at any time,
//! and again after a crash.

mod all;
mod copy;
mod progress;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use chainfire_proto::{KeyRange, etcdserverpb::RangeRequest};
use clap::{Args, Subcommand, builder::PossibleValuesParser};
use flaredb_client::RdbClient;
use metadata_store::{
    Namespace, SERVICES,
    migrate::{Difference, Keys, MigrateError, Migration, Phase, Plan, Verified},
};
use photon_runtime::operator::{Alone, confirm};
use serde::Serialize;

use crate::{
    connect::Credentials,
    context::{self, Context},
    failure::Misuse,
    output::{Output, Row, remark},
};

/// Migration subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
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
    /// Migrate all services to FlareDB, complete the migrations and set `metadata.backend` on every node. Run it again to resume.
    All {
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Migrate a service's records to FlareDB, then keep ChainFire in sync until `complete` or `rollback`. Resumes an interrupted
    /// migration.
    Run(Move),
    /// Pause a migration until `resume`, even if the copying process restarts.
    Pause(Service),
    /// Resume a paused or interrupted migration, unless another process is running it.
    Resume(Move),
    /// Show migration progress.
    Status(Services),
    /// Compare every record in both stores. Available after the copy, until the migration is completed.
    Verify(Service),
    /// Migrate the records back to ChainFire, including later changes. Also ends an outage caused by a migration that stopped between
    /// closing ChainFire and opening FlareDB.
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

/// A service whose records this process moves.
#[derive(Debug, Args)]
pub(crate) struct Move {
    #[command(flatten)]
    service: Service,
    /// Write metrics to this file every second, for the Prometheus node_exporter textfile collector.
    #[arg(long, value_name = "FILE")]
    metrics: Option<PathBuf>,
}

/// Some services.
#[derive(Debug, Args)]
pub(crate) struct Services {
    /// Service names. Default: all that have records.
    #[arg(value_parser = PossibleValuesParser::new(SERVICES.map(|service| service.name)))]
    services: Vec<String>,
}

impl Service {
    fn namespace(&self) -> Result<Namespace> {
        let found = SERVICES.into_iter().find(|service| service.name == self.service);
        found.with_context(|| format!("there is no service {:?}", self.service))
    }
}

impl Services {
    fn namespaces(&self) -> impl Iterator<Item = Namespace> {
        let named = |service: &Namespace| {
            self.services.is_empty() || self.services.iter().any(|name| name == service.name)
        };
        SERVICES.into_iter().filter(named)
    }

    /// What is found for each. Who has named none sees those that have records to move, by `has_records`; one that works with
    /// FlareDB without ever having moved has none, and is returned separately.
    async fn rows<T>(
        &self,
        clusters: &Clusters,
        ask: impl AsyncFn(Migration) -> Result<T, MigrateError>,
        has_records: impl Fn(&T) -> bool,
    ) -> Result<(Vec<T>, Vec<Namespace>)> {
        let mut rows = Vec::new();
        let mut occupied = Vec::new();
        for namespace in self.namespaces() {
            match ask(clusters.migration(namespace)?).await {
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

/// What both clusters hold of a service.
#[derive(Debug, Serialize)]
struct VerifiedRow {
    service: String,
    /// The revision that both are of.
    revision: u64,
    source_records: u64,
    source_digest: String,
    target_records: u64,
    target_digest: String,
    /// How many records are not the same.
    differing: usize,
    /// The first of them.
    differences: Vec<Difference>,
}

impl VerifiedRow {
    fn new(service: String, found: &Verified) -> Self {
        let Verified { revision, source, target, differing, differences } = found;
        Self {
            service,
            revision: *revision,
            source_records: source.records(),
            source_digest: source.to_string(),
            target_records: target.records(),
            target_digest: target.to_string(),
            differing: *differing,
            differences: differences.clone(),
        }
    }
}

impl Row for VerifiedRow {
    const COLUMNS: &'static [&'static str] =
        &["SERVICE", "REVISION", "CHAINFIRE", "FLAREDB", "DIFFERENT", "DIGESTS"];

    fn cells(&self) -> Vec<String> {
        // People compare the beginnings.
        let start = |digest: &str| digest.chars().take(16).collect::<String>();
        vec![
            self.service.clone(),
            self.revision.to_string(),
            self.source_records.to_string(),
            self.target_records.to_string(),
            self.differing.to_string(),
            format!("{} {}", start(&self.source_digest), start(&self.target_digest)),
        ]
    }
}

/// Carries out a verb on moves.
///
/// # Errors
/// When a cluster does not answer, or the move does not allow it; the message says what is in the way.
pub(crate) async fn run(verb: Verb, context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let verb = match verb {
        Verb::Copy(options) => return Box::pin(copy::run(options, context, output, timeout_s)).await,
        Verb::Online(verb) => verb,
    };
    let clusters = Clusters::new(context::load(context)?, Duration::from_secs(timeout_s))?;
    match verb {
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
        Online::Run(Move { service, metrics }) => {
            let migration = clusters.migration(service.namespace()?)?;
            ended(progress::shown(&migration, metrics.as_deref(), migration.run()).await?)
        }
        Online::Pause(service) => {
            clusters.migration(service.namespace()?)?.pause().await?;
            let Service { service } = service;
            remark(&format!(
                "paused; the service works with ChainFire. Continue with photon migrate resume {service}"
            ));
            Ok(())
        }
        Online::Resume(Move { service, metrics }) => {
            let migration = clusters.migration(service.namespace()?)?;
            migration.resume().await?;
            match progress::shown(&migration, metrics.as_deref(), migration.run()).await {
                Err(MigrateError::Locked { holder }) => {
                    remark(&format!("{holder} goes on"));
                    Ok(())
                }
                done => ended(done?),
            }
        }
        Online::Verify(service) => {
            let found = clusters.migration(service.namespace()?)?.verify().await?;
            output.row(&VerifiedRow::new(service.service, &found))?;
            Ok(found.check()?)
        }
        Online::Rollback(service) => {
            let migration = clusters.migration(service.namespace()?)?;
            ended(progress::shown(&migration, None, migration.roll_back()).await?)
        }
        Online::Complete { service, yes } => {
            let what = format!(
                "This deletes {}'s records in ChainFire, and makes a rollback impossible.",
                service.service
            );
            confirm(&what, yes, Alone::Done)?;
            let migration = clusters.migration(service.namespace()?)?;
            ended(progress::shown(&migration, None, migration.complete()).await?)
        }
    }
}

fn ended(phase: Phase) -> Result<()> {
    remark(match phase {
        Phase::Untouched => "the records are in ChainFire, with everything that was written since",
        Phase::Copying => "the service works with ChainFire again, and the copy was discarded",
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
        for (endpoints, what) in
            [(&context.chainfire_endpoints, "chainfire"), (&context.flaredb_endpoints, "flaredb")]
        {
            if endpoints.is_empty() {
                let missing = format!(
                    "the context has no {what}; add it: photon context update NAME --{what}-endpoint URL"
                );
                return Err(Misuse(missing).into());
            }
        }
        Ok(Self { credentials: Credentials::read(&context)?, context, timeout })
    }

    fn flaredb(&self) -> Result<RdbClient> {
        self.credentials.flaredb(self.context.flaredb_endpoints.clone(), self.timeout)
    }

    async fn chainfire_keys(&self, service: Namespace) -> Result<i64> {
        let client = self.credentials.chainfire(self.context.chainfire_endpoints.clone(), self.timeout)?;
        let (key, range_end) = KeyRange::prefix(service.prefix.as_bytes().to_vec()).into_request();
        let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        Ok(client.range(request).await?.count)
    }

    /// Reports the services that have records in FlareDB without a migration.
    async fn explain_occupied(&self, services: Vec<Namespace>) -> Result<()> {
        for service in services {
            let name = service.name;
            remark(&match self.chainfire_keys(service).await? {
                0 => format!("{name} works with FlareDB already: nothing to move"),
                _ => format!(
                    "{name} has records in both ChainFire and FlareDB; see: photon migrate plan {name}"
                ),
            });
        }
        Ok(())
    }

    fn migration(&self, namespace: Namespace) -> Result<Migration> {
        let Context { chainfire_endpoints: chainfire, flaredb_endpoints: flaredb, .. } = &self.context;
        let source = self.credentials.chainfire(chainfire.clone(), self.timeout)?;
        let target = self.flaredb()?;
        Ok(Migration::new(namespace, (source, chainfire.clone()), (target, flaredb.clone())))
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, fs};

    use photon_runtime::Token;

    use super::*;

    /// Two clusters, neither of which is asked anything.
    fn clusters() -> Clusters {
        let folder = tempfile::tempdir().unwrap();
        let (ca, token_file) = (folder.path().join("ca.crt"), folder.path().join("ada.token"));
        fs::write(&ca, "").unwrap();
        fs::write(&token_file, Token::generate().expose()).unwrap();
        let endpoints = vec!["http://127.0.0.1:1".to_owned()];
        let (flaredb_endpoints, chainfire_endpoints) = (endpoints.clone(), endpoints);
        let context =
            Context { flaredb_endpoints, chainfire_endpoints, ca, token_file, ..Context::default() };
        Clusters::new(context, Duration::from_secs(1)).unwrap()
    }

    /// The numbers of records that are shown where the second service that is asked for has one, and the others none.
    async fn shown(services: &[&str]) -> Vec<u64> {
        let services = Services { services: services.iter().copied().map(str::to_owned).collect() };
        let asked = Cell::new(0);
        let count = async |_migration: Migration| {
            asked.set(asked.get() + 1);
            Ok::<_, MigrateError>(u64::from(asked.get() == 2))
        };
        services.rows(&clusters(), count, |records| *records > 0).await.unwrap().0
    }

    #[tokio::test]
    async fn service_without_records_is_shown_to_nobody_but_who_names_it() {
        assert_eq!(shown(&[]).await, [1]);
        assert_eq!(shown(&["flashdns"]).await, [0]);
    }

    #[tokio::test]
    async fn service_that_works_with_flaredb_already_keeps_nobody_from_seeing_the_others() {
        let asked = Cell::new(0_u64);
        let count = async |_migration: Migration| {
            asked.set(asked.get() + 1);
            match asked.get() {
                1 => Err(MigrateError::Occupied { namespace: "fiberlb".to_owned(), records: 7 }),
                records => Ok(records),
            }
        };
        let all = Services { services: Vec::new() };
        assert_eq!(all.rows(&clusters(), count, |_| true).await.unwrap().0, [2, 3, 4, 5]);
    }
}
