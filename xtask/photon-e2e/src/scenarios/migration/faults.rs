//! Migrations under faults: a cluster loses its leader or becomes unreachable, or the migrator dies at each
//! of its steps. Every migration is then rolled back. The report has a row per fault and a column per
//! service.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use metadata_store::{Namespace, SERVICES, migrate::Phase};
use tokio::{task::JoinSet, time::sleep};

use super::{
    Clusters, RECORDS, WRITES, fill, join_migrator,
    kills::{CrashPoint, crash_point_pairs, migrate_and_roll_back},
    service::Service,
    spawn_migrator, wait_for_phase,
};
use crate::{
    faults::{Cell, PortCut},
    isolated::Isolated,
    report,
    scenarios::{Run, print_note},
};

const PARTITION_DURATION: Duration = Duration::from_millis(2_500);
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(60);
const WRITES_BETWEEN_KILLS: u64 = 50;

/// A fault injected during the migration to FlareDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    KillSourceLeader,
    KillTargetLeader,
    Partition,
}

impl Fault {
    const ALL: [Fault; 3] = [Fault::KillSourceLeader, Fault::KillTargetLeader, Fault::Partition];

    fn name(self) -> &'static str {
        match self {
            Self::KillSourceLeader => "source-leader-killed",
            Self::KillTargetLeader => "target-leader-killed",
            Self::Partition => "target-cut-off",
        }
    }
}

/// For every service and fault, the migration and its rollback lose no acknowledged write and resurrect no
/// deleted record.
pub(in super::super) async fn migration_and_rollback_survive_faults(run: Run) -> Result<()> {
    let dir = run.dir.clone();
    let cells = Isolated::start(move || test_all_services(run)).outcome().await?;
    report::save_cells(&dir, &cells)?;
    let violations: Vec<_> = cells.iter().flat_map(|cell| &cell.broken).map(String::as_str).collect();
    print_note(&format!("{} migrations and rollbacks", cells.len()));
    ensure!(violations.is_empty(), "{}", violations.join("\n"));
    Ok(())
}

async fn test_all_services(run: Run) -> Result<Vec<Cell>> {
    let mut clusters = Clusters::start(&run.dir, 3).await?;
    let mut cells = Vec::new();
    for namespace in SERVICES {
        let first = cells.len();
        let outcome = test_service(&mut clusters, namespace, run.seed, &mut cells).await;
        if let Err(error) = outcome {
            let message = format!("{}: {error:#}", namespace.name);
            cells[first..].iter_mut().for_each(|cell: &mut Cell| cell.broken.push(message.clone()));
            cells.push(Cell { broken: vec![message], ..cell(namespace, "the end", 0) });
        }
    }
    Ok(cells)
}

async fn test_service(
    clusters: &mut Clusters,
    namespace: Namespace,
    seed: u64,
    cells: &mut Vec<Cell>,
) -> Result<()> {
    let store = clusters.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, 40).await?;
    let mut service = Service::start(clusters, namespace, seed).await?;
    for fault in Fault::ALL {
        service.wait_for_writes(WRITES).await.with_context(|| format!("before {}", fault.name()))?;
        service.take_latency();
        let (proof, mut migrator) =
            migrate_with_fault(clusters, namespace, fault).await.with_context(|| fault.name())?;
        service.wait_for_writes(WRITES).await.with_context(|| format!("after {}", fault.name()))?;
        let effect = format!("the longest write waited {} ms", service.take_latency().longest.as_millis());
        print_note(&format!("{}, {}: {proof}; {effect}", namespace.name, fault.name()));
        cells.push(Cell { proof, effect, ..cell(namespace, fault.name(), WRITES) });
        let started_at = Instant::now();
        clusters.migration(namespace).await?.roll_back().await.context("rollback")?;
        ensure!(
            join_migrator(&mut migrator).await? == Phase::Untouched,
            "the migrator continued after the rollback"
        );
        let effect = format!("the rollback took {} ms", started_at.elapsed().as_millis());
        service.wait_for_writes(WRITES).await.context("after the rollback")?;
        let proof = format!("after {}, the rollback preserved all writes since the cutover", fault.name());
        cells.push(Cell { proof, effect, ..cell(namespace, "rollback", WRITES) });
    }
    for (forward, rollback) in crash_point_pairs() {
        migrate_and_roll_back(clusters, namespace, forward, rollback).await?;
        service
            .wait_for_writes(WRITES_BETWEEN_KILLS)
            .await
            .with_context(|| format!("after kills at {forward:?}, {rollback:?}"))?;
        cells.push(kill_cell(namespace, forward, "a new migrator resumed; both clusters matched"));
        cells.extend(
            rollback
                .map(|rollback| kill_cell(namespace, rollback, "a new migrator resumed; nothing was lost")),
        );
    }
    service.finish().await.map(drop)
}

fn kill_cell(namespace: Namespace, (step, moment): CrashPoint, effect: &str) -> Cell {
    let proof = "the migrator was killed at this step".to_owned();
    let effect = effect.to_owned();
    Cell {
        proof,
        effect,
        ..cell(namespace, &format!("killed {moment:?} {step:?}").to_lowercase(), WRITES_BETWEEN_KILLS)
    }
}

fn cell(namespace: Namespace, fault: &str, writes: u64) -> Cell {
    Cell {
        service: namespace.name.to_owned(),
        store: "chainfire, moving to flaredb".to_owned(),
        fault: fault.to_owned(),
        writes,
        ..Cell::default()
    }
}

/// Migrates to FlareDB while injecting `fault`. Returns evidence that the fault took effect, and the migrator
/// task, which keeps ChainFire in sync.
async fn migrate_with_fault(
    clusters: &mut Clusters,
    namespace: Namespace,
    fault: Fault,
) -> Result<(String, JoinSet<Result<Phase>>)> {
    let migration = clusters.migration(namespace).await?;
    let started_at = Instant::now();
    let mut migrator = spawn_migrator(clusters.migration(namespace).await?);
    let proof = match fault {
        Fault::KillSourceLeader => {
            let (node, evidence) = clusters.chainfire.kill_leader().await?;
            clusters.chainfire.start_node(node)?;
            format!("ChainFire's leader: {evidence}")
        }
        Fault::KillTargetLeader => {
            let leader = clusters.cloud.leader().await?;
            clusters.cloud.kill_9(leader)?;
            clusters.cloud.restart(leader).await?;
            format!("FlareDB's leader, node {}, was killed with -9 and started again", leader + 1)
        }
        Fault::Partition => {
            let ports: Vec<_> = (0..3).map(|node| clusters.cloud.database_port(node)).collect();
            let partition = PortCut::new(&ports)?;
            sleep(PARTITION_DURATION).await;
            let dropped = partition.heal()?;
            ensure!(dropped > 0, "no packet was dropped");
            format!(
                "FlareDB could not be reached for {} ms: {dropped} packets dropped",
                PARTITION_DURATION.as_millis()
            )
        }
    };
    // A migrator exits if the fault costs it its lock. Restart it, as an operator would.
    while let Err(error) = wait_for_phase(&migration, Phase::Moved, &mut migrator).await {
        ensure!(started_at.elapsed() < MIGRATION_TIMEOUT, "{error:#}");
        migrator = spawn_migrator(clusters.migration(namespace).await?);
    }
    Ok((proof, migrator))
}
