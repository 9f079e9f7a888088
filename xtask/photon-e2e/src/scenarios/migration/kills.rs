//! The migrator is killed before and after each of its steps, while a service works. Whoever goes on ends where one would have
//! ended whom nobody has killed.

use std::{iter::repeat, os::unix::process::ExitStatusExt as _, time::Duration};

use anyhow::{Context as _, Result, ensure};
use chainfire_proto::etcdserverpb::RangeRequest;
use metadata_store::{
    Namespace, SERVICES,
    migrate::{Migration, Moment, Phase, Step},
};
use nix::sys::signal::Signal;

use super::{
    House,
    crash_point::{self, MigratorAction},
    fill, only_the_gate_is_left,
    service::Service,
    start, until,
};
use crate::{
    scenarios::{Run, say},
    wait::Timeout,
};

/// More than a page.
const RECORDS: usize = 500;
const KILLED_AT_MOST: Duration = Duration::from_secs(20);
const THERE: [Step; 9] = [
    Step::Lock,
    Step::Begin,
    Step::CopyPage,
    Step::EndCopy,
    Step::Follow,
    Step::Compare,
    Step::Close,
    Step::CompareLast,
    Step::Open,
];
const BACK: [Step; 4] = [Step::Leave, Step::BringBack, Step::Reopen, Step::Unlock];
const FOR_GOOD: [Step; 2] = [Step::EndWayBack, Step::Clear];

/// Where a migrator dies.
pub(super) type Place = (Step, Moment);

/// A way there for each place on it, and ways back for as long as there are places on those.
pub(super) fn journeys() -> impl Iterator<Item = (Place, Option<Place>)> {
    places(&THERE).zip(places(&BACK).map(Some).chain(repeat(None)))
}

fn places(steps: &'static [Step]) -> impl Iterator<Item = Place> + Clone {
    steps.iter().flat_map(|step| [(*step, Moment::Before), (*step, Moment::After)])
}

/// Each place is reached, or the scenario fails.
pub(in super::super) async fn migrator_is_killed_at_every_step_and_another_one_goes_on(
    run: Run,
) -> Result<()> {
    let house = House::start(&run.folder, 1).await?;
    let ([first, others @ ..], mut kills) = (SERVICES, 0);
    let store = house.store(first).await?;
    fill(store.as_ref(), first, RECORDS, 40).await?;
    let service = Service::start(&house, first, run.seed).await?;
    for (there, back) in journeys() {
        there_and_back(&house, first, there, back).await?;
        kills += 1 + usize::from(back.is_some());
    }
    let writes = service.end().await?.writes;
    for (namespace, place) in others.into_iter().zip(places(&FOR_GOOD)) {
        completed(&house, namespace, place).await.with_context(|| format!("killed at {place:?}"))?;
        kills += 1;
    }
    say(&format!(
        "{kills} migrators were killed; none of {writes} writes was lost, and every root was the same"
    ));
    Ok(())
}

/// To FlareDB and back, by migrators that die and others that go on; what both clusters have is the same in between.
pub(super) async fn there_and_back(
    house: &House,
    namespace: Namespace,
    there: Place,
    back: Option<Place>,
) -> Result<()> {
    moved(house, namespace, there).await.with_context(|| format!("there, killed at {there:?}"))?;
    returned(house, namespace, back).await.with_context(|| format!("back, killed at {back:?}"))
}

async fn moved(house: &House, namespace: Namespace, place: Place) -> Result<()> {
    killed(house, MigratorAction::Run, namespace, place).await?;
    let looking = house.migration(namespace).await?;
    until(&looking, Phase::Moved, &mut start(house.migration(namespace).await?)).await?;
    unlock(house, namespace).await?;
    verified(&looking).await
}

/// What FlareDB was opened with is what ChainFire was closed with.
pub(super) async fn verified(looking: &Migration) -> Result<()> {
    let found = looking.verify().await?;
    found.check()?;
    ensure!(found.source.root() == found.target.root(), "{found:?}");
    Ok(())
}

async fn returned(house: &House, namespace: Namespace, place: Option<Place>) -> Result<()> {
    if let Some(place) = place {
        killed(house, MigratorAction::RollBack, namespace, place).await?;
    }
    let migration = house.migration(namespace).await?;
    if migration.phase().await? != Phase::Untouched {
        migration.roll_back().await?;
    }
    Ok(())
}

async fn completed(house: &House, namespace: Namespace, place: Place) -> Result<()> {
    fill(house.store(namespace).await?.as_ref(), namespace, RECORDS, 40).await?;
    let looking = house.migration(namespace).await?;
    until(&looking, Phase::Moved, &mut start(house.migration(namespace).await?)).await?;
    unlock(house, namespace).await?;
    killed(house, MigratorAction::Complete, namespace, place).await?;
    ensure!(looking.complete().await? == Phase::Completed, "the move was not completed");
    let records = looking.status().await?.target_records;
    ensure!(records == u64::try_from(RECORDS)?, "{records} records are left of {RECORDS}");
    only_the_gate_is_left(&house.keys.client().await?, namespace).await
}

/// Has a migrator work until it is killed there.
pub(super) async fn killed(
    house: &House,
    deed: MigratorAction,
    namespace: Namespace,
    place: Place,
) -> Result<()> {
    let mut victim = crash_point::start(house, deed, namespace.name, place)?;
    let patience = Timeout::new("the migrator's end", KILLED_AT_MOST);
    let status = loop {
        if let Some(status) = victim.ended()? {
            break status;
        }
        patience.look_again().await?;
    };
    let is_killed = status.signal() == Some(Signal::SIGKILL as i32);
    ensure!(is_killed, "the migrator ended with {status}: {}", victim.last_words());
    unlock(house, namespace).await
}

/// Ends the lock of one that has died, as time would.
async fn unlock(house: &House, namespace: Namespace) -> Result<()> {
    let client = house.keys.client().await?;
    let key = format!("/metadata-moves/{}/lock", namespace.name).into();
    let lock = client.range(RangeRequest { key, ..RangeRequest::default() }).await?.kvs.pop();
    if let Some(lock) = lock {
        client.revoke(lock.lease).await?;
    }
    Ok(())
}
