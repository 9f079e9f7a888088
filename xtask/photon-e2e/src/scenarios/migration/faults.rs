//! Records move while something breaks: a cluster loses its leader or cannot be reached, or the migrator dies, at each of its
//! steps; and each time they go back. A row of the report for each, and a column for each service.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use metadata_store::{Namespace, SERVICES, migrate::Phase};
use tokio::{task::JoinSet, time::sleep};

use super::{
    House, RECORDS, WRITES, ended, fill,
    kills::{Place, journeys, there_and_back},
    service::Service,
    start, until,
};
use crate::{
    faults::{Cell, PortCut},
    isolated::Isolated,
    report,
    scenarios::{Run, say},
};

/// How long the new cluster cannot be reached.
const CUT: Duration = Duration::from_millis(2_500);
const MOVED_AT_MOST: Duration = Duration::from_secs(60);
/// Writes between two deaths of a migrator.
const FEW: u64 = 50;

/// What breaks on the way there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Blow {
    Source,
    Target,
    Partition,
}

impl Blow {
    const ALL: [Blow; 3] = [Blow::Source, Blow::Target, Blow::Partition];

    fn name(self) -> &'static str {
        match self {
            Self::Source => "source-leader-killed",
            Self::Target => "target-leader-killed",
            Self::Partition => "target-cut-off",
        }
    }
}

/// Every service, each blow, and the way back after it: nothing that was acknowledged is lost, and nothing comes back that
/// was deleted.
pub(in super::super) async fn records_move_and_go_back_whatever_breaks(run: Run) -> Result<()> {
    let folder = run.folder.clone();
    let cells = Isolated::start(move || moves(run)).outcome().await?;
    report::note(&folder, &cells)?;
    let broken: Vec<_> = cells.iter().flat_map(|cell| &cell.broken).map(String::as_str).collect();
    say(&format!("{} moves and ways back", cells.len()));
    ensure!(broken.is_empty(), "{}", broken.join("\n"));
    Ok(())
}

async fn moves(run: Run) -> Result<Vec<Cell>> {
    let (mut house, mut cells) = (House::start(&run.folder, 3).await?, Vec::new());
    for namespace in SERVICES {
        let first = cells.len();
        let outcome = service_moves(&mut house, namespace, run.seed, &mut cells).await;
        if let Err(error) = outcome {
            let words = format!("{}: {error:#}", namespace.name);
            cells[first..].iter_mut().for_each(|cell: &mut Cell| cell.broken.push(words.clone()));
            cells.push(Cell { broken: vec![words], ..cell(namespace, "the end", 0) });
        }
    }
    Ok(cells)
}

async fn service_moves(
    house: &mut House,
    namespace: Namespace,
    seed: u64,
    cells: &mut Vec<Cell>,
) -> Result<()> {
    let store = house.store(namespace).await?;
    fill(store.as_ref(), namespace, RECORDS, 40).await?;
    let mut service = Service::start(house, namespace, seed).await?;
    for blow in Blow::ALL {
        service.run_on(WRITES).await.with_context(|| format!("before {}", blow.name()))?;
        service.waits();
        let (proof, mut migrator) = there(house, namespace, blow).await.with_context(|| blow.name())?;
        service.run_on(WRITES).await.with_context(|| format!("after {}", blow.name()))?;
        let longest = format!("the longest write waited {} ms", service.waits().longest.as_millis());
        say(&format!("{}, {}: {proof}; {longest}", namespace.name, blow.name()));
        cells.push(Cell { proof, effect: longest, ..cell(namespace, blow.name(), WRITES) });
        let began = Instant::now();
        house.migration(namespace).await?.roll_back().await.context("the way back")?;
        ensure!(ended(&mut migrator).await? == Phase::Untouched, "the migrator went on after the way back");
        let took = format!("they were back after {} ms", began.elapsed().as_millis());
        service.run_on(WRITES).await.context("after the way back")?;
        let proof = format!("after {}, they went back with what was written since", blow.name());
        cells.push(Cell { proof, effect: took, ..cell(namespace, "rollback", WRITES) });
    }
    for (there, back) in journeys() {
        there_and_back(house, namespace, there, back).await?;
        service.run_on(FEW).await.with_context(|| format!("after deaths at {there:?}, {back:?}"))?;
        cells.push(death(namespace, there, "another one went on; both clusters had the same"));
        cells.extend(back.map(|back| death(namespace, back, "another one went on; nothing was lost")));
    }
    service.end().await.map(drop)
}

fn death(namespace: Namespace, (step, moment): Place, effect: &str) -> Cell {
    let proof = "a migrator ended there by SIGKILL".to_owned();
    let effect = effect.to_owned();
    Cell { proof, effect, ..cell(namespace, &format!("killed {moment:?} {step:?}").to_lowercase(), FEW) }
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

/// To FlareDB, through the blow; returns what proves that it took effect, and who keeps ChainFire
/// up to date.
async fn there(
    house: &mut House,
    namespace: Namespace,
    blow: Blow,
) -> Result<(String, JoinSet<Result<Phase>>)> {
    let (looking, began) = (house.migration(namespace).await?, Instant::now());
    let mut migrator = start(house.migration(namespace).await?);
    let proof = match blow {
        Blow::Source => {
            let (node, died) = house.keys.kill_leader().await?;
            house.keys.start_node(node)?;
            format!("ChainFire's leader: {died}")
        }
        Blow::Target => {
            let leader = house.cloud.leader().await?;
            house.cloud.kill_9(leader)?;
            house.cloud.restart(leader).await?;
            format!("FlareDB's leader, node {}, was killed with -9 and started again", leader + 1)
        }
        Blow::Partition => {
            let ports: Vec<_> = (0..3).map(|node| house.cloud.database_port(node)).collect();
            let cut = PortCut::new(&ports)?;
            sleep(CUT).await;
            let dropped = cut.heal()?;
            ensure!(dropped > 0, "no packet was dropped");
            format!("FlareDB could not be reached for {} ms: {dropped} packets dropped", CUT.as_millis())
        }
    };
    // One that has lost its lock to what broke ends, and is started again, as an operator would.
    while let Err(error) = until(&looking, Phase::Moved, &mut migrator).await {
        ensure!(began.elapsed() < MOVED_AT_MOST, "{error:#}");
        migrator = start(house.migration(namespace).await?);
    }
    Ok((proof, migrator))
}
