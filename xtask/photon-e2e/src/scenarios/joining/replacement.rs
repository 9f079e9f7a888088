//! A machine is lost and replaced, and another one is removed while it runs.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use futures::future::join_all;
use tokio::time::timeout;

use super::machine::{Machine, Machines, Part, READY_AT_MOST, ZONE, watch};
use crate::{
    budget,
    isolated::Isolated,
    process::output,
    scenarios::{Run, say},
    wait::wait_for,
};

/// The second one joins while it knows no voter but the first.
const PARTS: [Part; 4] = [Part::Worker, Part::Voter, Part::Voter, Part::Worker];
/// Slots of the voters at which the operator types.
const OPERATORS: [usize; 2] = [2, 3];
const FIFTH: usize = 4;
const SIXTH: usize = 5;
const REFUSED_WITHIN: Duration = Duration::from_secs(5);
/// So short that certificates are renewed while machines come and go.
const LIFETIME: Duration = Duration::from_secs(45);

/// Five machines lose the one on which the cloud began. Names resolve, edits go on, and a sixth one takes its place.
pub(in crate::scenarios) async fn first_of_five_machines_is_lost_and_replaced_by_two_commands(
    run: Run,
) -> Result<()> {
    Isolated::start(move || replace(run.folder, &[])).outcome().await
}

/// The same after each of the others has died and come back.
pub(in crate::scenarios) async fn any_of_five_machines_may_die(run: Run) -> Result<()> {
    Isolated::start(move || replace(run.folder, &[1, 2, 3, 4])).outcome().await
}

async fn replace(folder: PathBuf, dying: &[usize]) -> Result<()> {
    let (mut machines, started) = (Machines::new(&folder, 6, Some(LIFETIME))?, Instant::now());
    machines.begin().await?;
    for (slot, part) in (1..).zip(PARTS) {
        machines.join(slot, part, 0).await?;
    }
    let [operator, deputy] = OPERATORS;
    machines[operator].until_ready(5, 3).await?;
    machines[operator].photon(&["dns", "zone", "create", ZONE])?;
    machines.publish("www", operator).await?;
    for &slot in dying {
        outlive(&mut machines, slot, if slot == operator { deputy } else { operator }).await?;
        machines[slot].up(&[]).await?;
        machines[operator].until_ready(5, 3).await?;
    }
    store_and_drain(&machines[operator])?;

    outlive(&mut machines, 0, operator).await?;
    machines[operator].refuses(&["node", "remove", "m4"], "first start or remove m1")?;
    machines[operator].refuses(&["node", "promote", "m2"], "its join token was made without --voter")?;
    machines.join(SIXTH, Part::Voter, operator).await?;
    machines[operator].photon(&["node", "remove", "m1"])?;
    let voters = machines[operator].voters()?;
    ensure!(voters == ["m3", "m4", "m6"], "{voters:?} hold the data");
    // The new voter has an operator as well.
    machines[SIXTH].until_ready(5, 3).await?;
    machines.publish("replaced", SIXTH).await?;
    say(&format!(
        "five machines were made, and one was lost and replaced, in {} s",
        started.elapsed().as_secs()
    ));
    ensure!(!machines[1].pki("ca.key").exists(), "a machine that may not vote has the key of the CA");

    remove_running(&mut machines, operator).await?;
    machines.end().await
}

/// Kills a machine. The others answer at once, and take a change as soon as they have leaders.
async fn outlive(machines: &mut Machines, slot: usize, operator: usize) -> Result<()> {
    machines[slot].kill().await?;
    let killed = Instant::now();
    let silent =
        machines[..SIXTH].iter().enumerate().find(|(other, it)| *other != slot && !it.resolves("www"));
    ensure!(silent.is_none(), "m{} does not answer", silent.map_or(0, |(other, _)| other + 1));
    machines.publish(&format!("without-{slot}"), operator).await?;
    let took = killed.elapsed().as_secs_f64();
    say(&format!("{took:.1} s after {} was killed, all others had a new record", machines[slot].name));
    Ok(())
}

/// Stores an object, and has the fifth machine give away what it has of it.
fn store_and_drain(operator: &Machine) -> Result<()> {
    let file = operator.folder.join("sent");
    fs::write(&file, object())?;
    operator.photon(&["storage", "bucket", "create", "kept"])?;
    operator.photon(&["storage", "object", "put", &file.display().to_string(), "kept/object"])?;
    let said = operator.photon(&["node", "drain", "m5"])?;
    ensure!(said.contains("photon storage disk remove") && said.contains("m5 is empty"), "{said}");
    Ok(())
}

fn object() -> Vec<u8> {
    vec![7; 1 << 20]
}

/// Removes a machine that goes on running. No voter listens to it any more, and what was stored is there.
async fn remove_running(machines: &mut Machines, operator: usize) -> Result<()> {
    let (removed, voters) =
        (&machines[FIFTH], [OPERATORS[0], OPERATORS[1], SIXTH].map(|slot| &machines[slot]));
    let mut watches = Vec::new();
    for voter in voters {
        watches.push(watch(removed.call(voter).await?, "nothing").await?);
    }
    let (mut command, typed) = (machines[operator].command(&["node", "remove", "m5"])?, Instant::now());
    let removing = tokio::task::spawn_blocking(move || output(&mut command));
    let ends = watches.iter_mut().map(async |watch| while let Ok(Some(_)) = watch.message().await {});
    ensure!(
        timeout(budget::deadline(REFUSED_WITHIN), join_all(ends)).await.is_ok(),
        "a connection of a removed machine stays open"
    );
    // A worker hears of it from a voter.
    let is_forgotten = async || {
        (!fs::read_to_string(machines[1].pki("machines.toml")).ok()?.contains("\"m5\"")).then_some(())
    };
    wait_for("a worker to forget it", REFUSED_WITHIN.saturating_sub(typed.elapsed()), is_forgotten).await?;
    say(&format!("a removed machine was refused everywhere after {:.1} s", typed.elapsed().as_secs_f64()));
    let again =
        timeout(READY_AT_MOST, async { watch(removed.call(voters[0]).await?, "nothing").await }).await?;
    ensure!(again.is_err(), "a removed machine is let in again");
    removing.await??;

    machines[FIFTH].kill().await?;
    let file = machines[operator].folder.join("got");
    machines[operator].photon(&["storage", "object", "get", "kept/object", &file.display().to_string()])?;
    ensure!(fs::read(&file)? == object(), "the object is another one");
    machines.publish("removed", operator).await
}
