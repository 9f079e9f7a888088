//! `make-mirror`, which copies keys to another cluster with a scan followed by a watch.

use std::time::Duration;

use anyhow::Result;

use super::Etcdctl;
use crate::wait::Timeout;

const MIRROR_TIMEOUT: Duration = Duration::from_secs(30);

/// Mirrors one prefix in each direction, with keys written both before and while the mirror runs.
pub(super) async fn check_mirror_both_ways(cluster: &Etcdctl, peer: &Etcdctl) -> Result<()> {
    check_mirror(peer, cluster, "/to-us/").await?;
    check_mirror(cluster, peer, "/to-them/").await
}

async fn check_mirror(from: &Etcdctl, to: &Etcdctl, prefix: &str) -> Result<()> {
    let key = |number: u32| format!("{prefix}{number:02}");
    for number in 0..40 {
        from.run(&["put", &key(number), &format!("before {number}")])?;
    }
    let destination = to.endpoints().split(',').next().unwrap_or_default().trim_start_matches("http://");
    let log = format!("mirror{}.log", prefix.replace('/', "-"));
    let mirror = from.start(&log, &["make-mirror", "--prefix", prefix, destination])?;
    wait_until_synced(from, to, prefix).await?;
    for number in 20..60 {
        from.run(&["put", &key(number), &format!("meanwhile {number}")])?;
    }
    from.run(&["del", &key(0)])?;
    wait_until_synced(from, to, prefix).await?;
    mirror.terminate()
}

/// Waits until both clusters hold the same keys and values under `prefix`.
async fn wait_until_synced(from: &Etcdctl, to: &Etcdctl, prefix: &str) -> Result<()> {
    let expected = from.run(&["get", prefix, "--prefix"])?;
    let timeout = Timeout::new("the mirror to hold the same keys", MIRROR_TIMEOUT);
    while to.run(&["get", prefix, "--prefix"])? != expected {
        timeout.tick().await?;
    }
    Ok(())
}
