//! Certificates expire all the time, and nobody notices.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use chainfire_proto::etcdserverpb::{PutRequest, kv_client::KvClient};
use photon_runtime::pki::Certified;
use tokio::time::timeout;

use super::machine::{Machine, Machines, Part, READY_AT_MOST, ZONE, watch};
use crate::{
    isolated::Isolated,
    scenarios::{Run, say},
    wait::wait_for,
};

const WORKER: usize = 3;
const KEY: &str = "round";

/// With certificates of a minute, no call fails in ten minutes. Then the whole cloud rests for two lifetimes, and starts by itself.
pub(in crate::scenarios) async fn certificates_of_a_minute_are_renewed_for_ten_minutes_and_after_a_rest(
    run: Run,
) -> Result<()> {
    Isolated::start(move || renew(run.folder, Duration::from_secs(60), 10)).outcome().await
}

/// The same, as briefly as it can be.
pub(in crate::scenarios) async fn certificates_are_renewed_under_load_and_after_a_rest(
    run: Run,
) -> Result<()> {
    Isolated::start(move || renew(run.folder, Duration::from_secs(20), 2)).outcome().await
}

async fn renew(folder: PathBuf, lifetime: Duration, lifetimes: u32) -> Result<()> {
    let mut machines = Machines::new(&folder, 4, Some(lifetime))?;
    machines.begin().await?;
    // The fourth one stands by, and has no key of the CA.
    for slot in 1..=WORKER {
        machines.join(slot, Part::Voter, 0).await?;
    }
    machines[0].until_ready(4, 3).await?;
    machines[0].photon(&["dns", "zone", "create", ZONE])?;
    machines[0].photon(&["storage", "bucket", "create", "rounds"])?;
    work(&machines, lifetime * lifetimes).await?;

    // The others connect anew, long after the certificates that they began with have expired.
    machines[1].end().await?;
    machines[1].up(&[]).await?;
    machines[0].until_ready(4, 3).await?;
    machines.publish("before", 1).await?;

    machines.end().await?;
    let stopped = SystemTime::now();
    let rested = async || (stopped.elapsed().ok()? > 2 * lifetime).then_some(());
    wait_for("two lifetimes to pass", 3 * lifetime, rested).await?;
    // The worker is first, and has nobody to ask.
    machines.iter_mut().rev().try_for_each(|machine| machine.start(&[]))?;
    for machine in machines.iter_mut() {
        machine.until_up().await?;
    }
    machines[0].until_ready(4, 3).await?;
    machines.until_resolved("before").await?;
    machines.publish("after", 2).await?;
    say(&format!("the cloud has started after a rest of {} s", 2 * lifetime.as_secs()));

    ensure!(!machines[WORKER].pki("ca.key").exists(), "a machine that stands by has the key of the CA");
    machines[0].photon(&["node", "promote", "m4"])?;
    machines[WORKER].until_ready(4, 4).await?;
    machines.end().await
}

/// Writes, watches and transfers for so long, each call once.
async fn work(machines: &Machines, time: Duration) -> Result<()> {
    let worker = &machines[WORKER];
    let mut watching = watch(worker.call(&machines[0]).await?, KEY).await?;
    let (started, mut rounds, mut seen) = (Instant::now(), 0_usize, BTreeSet::new());
    while started.elapsed() < time {
        let (writer, reader) = (rounds % 3, (rounds + 1) % 3);
        machines.publish(&format!("r{rounds}"), writer).await?;
        transfer(&machines[writer], &machines[reader], rounds)?;
        let put = PutRequest { key: KEY.into(), value: rounds.to_string().into(), ..PutRequest::default() };
        KvClient::new(worker.call(&machines[reader]).await?).put(put.clone()).await?;
        let heard = timeout(READY_AT_MOST, watching.message()).await??.context("the watch has ended")?;
        let heard = heard.events.into_iter().next().and_then(|event| event.kv);
        ensure!(heard.is_some_and(|heard| heard.value == put.value), "the watch has missed round {rounds}");
        seen.insert(Certified::of_pem(&fs::read_to_string(worker.pki("flashdns-1.crt"))?)?.expires_unix_s);
        rounds += 1;
    }
    ensure!(seen.len() > 2, "the worker has had {} certificates", seen.len());
    let (seconds, certificates) = (time.as_secs(), seen.len());
    say(&format!(
        "no call failed in {rounds} rounds and {seconds} s, in which a process had {certificates} certificates"
    ));
    Ok(())
}

/// Stores an object at one machine, and reads it at another one.
fn transfer(writer: &Machine, reader: &Machine, round: usize) -> Result<()> {
    let (sent, got) = (writer.folder.join("sent"), reader.folder.join(format!("got-{round}")));
    let data = round.to_be_bytes().repeat(32 << 10);
    fs::write(&sent, &data)?;
    writer.photon(&["storage", "object", "put", &sent.display().to_string(), "rounds/object"])?;
    reader.photon(&["storage", "object", "get", "rounds/object", &got.display().to_string()])?;
    ensure!(fs::read(&got)? == data, "the object of round {round} is another one");
    Ok(fs::remove_file(got)?)
}
