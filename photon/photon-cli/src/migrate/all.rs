//! `photon migrate all`: migrates every service, completes the migrations and sets `metadata.backend`.
//!
//! It keeps no state, so running it again resumes it. It edits only this node's configuration; the other
//! nodes edit their own when they see a completed migration.

use std::{future::pending, time::Duration};

use anyhow::{Context as _, Result, ensure};
use metadata_store::{
    Backend, Namespace, SERVICES,
    migrate::{MigrateError, Migration, Phase},
};
use photon_runtime::operator::{NonInteractive, confirm};
use photon_up::backends::{Backends, Cluster};
use tokio::time::sleep;

use super::{Clusters, progress};
use crate::{outcome::report, output::remark};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn run(clusters: &Clusters, yes: bool) -> Result<()> {
    let node = Backends::beside(&clusters.context.ca);
    let mut services = Vec::new();
    for service in SERVICES {
        let settings = node.as_ref().map(|node| node.settings(service.name)).transpose()?.flatten();
        let backend = settings.as_ref().map(|settings| settings.metadata.backend);
        let in_context = |endpoint: &String| clusters.context.chainfire_endpoints.contains(endpoint);
        let is_elsewhere = settings.is_some_and(|settings| match settings.metadata.backend {
            Backend::Embedded => true,
            Backend::Chainfire => !settings.metadata.endpoints.iter().any(in_context),
            Backend::Flaredb => false,
        });
        if is_elsewhere {
            report(&format!("{}: skipped, because it does not use this context's ChainFire", service.name))?;
            continue;
        }
        let is_needed = Box::pin(needs_migration(clusters, service, backend)).await;
        if is_needed
            .with_context(|| format!("{} cannot be migrated, and nothing was changed", service.name))?
        {
            services.push((service, backend));
        } else {
            report(&format!("{}: already in FlareDB", service.name))?;
        }
    }
    if services.is_empty() {
        return Ok(());
    }
    confirm(
        "This moves the services' records to FlareDB, and deletes them in ChainFire.",
        yes,
        NonInteractive::Done,
    )?;
    for (service, backend) in services {
        let name = service.name;
        remark(&format!("migrating {name}"));
        let migration = clusters.migration(service)?;
        let phase = Box::pin(migrate(&migration)).await;
        let phase = phase.with_context(|| format!("{name} is not migrated yet; run this again to resume"))?;
        ensure!(
            phase == Phase::Completed,
            "the migration of {name} was rolled back; run this again to repeat it"
        );
        if let Some(node) = node.as_ref().filter(|_| backend == Some(Backend::Chainfire)) {
            node.set(name, Cluster::Flaredb)?;
        }
        report(&format!("{name}: {} records in FlareDB", migration.status().await?.target_records))?;
    }
    Ok(report(
        "No restart is needed. Every node of `photon up` sets metadata.backend = \"flaredb\" by itself.",
    )?)
}

/// Fails for obstacles that can be found before any service is migrated.
async fn needs_migration(clusters: &Clusters, service: Namespace, backend: Option<Backend>) -> Result<bool> {
    let namespace = photon_backup::describe_namespace(&clusters.flaredb()?, service).await?;
    let began_in_flaredb = namespace.is_some_and(|namespace| namespace.r#move.is_none());
    if began_in_flaredb
        && backend != Some(Backend::Chainfire)
        && clusters.count_chainfire_keys(service).await? == 0
    {
        return Ok(false);
    }
    let too_large = clusters.migration(service)?.plan().await?.too_large;
    ensure!(too_large.count == 0, "these records are too large for FlareDB: {}", too_large.first.join(", "));
    Ok(true)
}

async fn migrate(migration: &Migration) -> Result<Phase, MigrateError> {
    if matches!(migration.phase().await?, Phase::Moved | Phase::Completed) {
        return Box::pin(migration.complete()).await;
    }
    migration.resume().await?;
    let complete = async {
        progress::with_progress(migration, None, wait_for_cutover(migration)).await?;
        migration.complete().await?;
        // The migrator then exits by itself and releases its lock.
        pending().await
    };
    tokio::select! {
        phase = Box::pin(migration.run()) => phase,
        failure = Box::pin(complete) => failure,
    }
}

async fn wait_for_cutover(migration: &Migration) -> Result<(), MigrateError> {
    // Errors are ignored here: the migrator sees the same ones, and either retries or reports them.
    while !matches!(migration.phase().await, Ok(Phase::Moved | Phase::Completed)) {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
