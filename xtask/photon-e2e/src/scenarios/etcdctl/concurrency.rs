//! Leases, locks and elections.

use anyhow::{Context as _, Result, ensure};

use super::{Etcdctl, expect_output};

fn grant_lease(ctl: &Etcdctl, ttl_s: u32) -> Result<String> {
    let output = ctl.run(&["lease", "grant", &ttl_s.to_string()])?;
    ensure!(output.ends_with(&format!("granted with TTL({ttl_s}s)\n")), "a grant printed {output:?}");
    Ok(output.split_whitespace().nth(1).context("no lease id in the output")?.to_owned())
}

/// Inspects, renews and revokes a lease. Revoking it must delete its keys.
pub(super) fn check_leases(ctl: &Etcdctl) -> Result<()> {
    let lease = grant_lease(ctl, 600)?;
    ctl.run(&["put", "/leased", "x", "--lease", &lease])?;
    let output = ctl.run(&["lease", "timetolive", &lease, "--keys"])?;
    ensure!(
        output.contains("granted with TTL(600s)") && output.contains("[/leased]"),
        "`timetolive` printed {output:?}"
    );
    let leases = ctl.run(&["lease", "list"])?;
    ensure!(leases.contains(&lease), "{lease} is not in {leases:?}");
    let renewal = ctl.run(&["lease", "keep-alive", "--once", &lease])?;
    ensure!(renewal.contains("keepalived with TTL(600)"), "`keep-alive` printed {renewal:?}");
    expect_output(&ctl.run(&["lease", "revoke", &lease])?, &format!("lease {lease} revoked\n"))?;
    expect_output(&ctl.run(&["get", "/leased"])?, "")?;
    let output = ctl.run(&["lease", "timetolive", &lease])?;
    ensure!(output.contains("already expired"), "after the revoke, `timetolive` printed {output:?}");
    super::expect_error(ctl.run(&["put", "/leased", "x", "--lease", &lease]), "requested lease not found")
}

/// A second client gets the lock only after the first one exits.
pub(super) async fn check_locks(ctl: &Etcdctl) -> Result<()> {
    let first = ctl.start("lock-1.log", &["lock", "/lock"])?;
    first
        .wait_for_output("the lock", |output| output.starts_with("/lock/") && output.ends_with('\n'))
        .await?;
    let second = ctl.start("lock-2.log", &["lock", "/lock"])?;
    let lock_keys = || ctl.run(&["get", "/lock/", "--prefix", "--keys-only"]);
    let timeout =
        crate::wait::Timeout::new("both clients to queue for the lock", std::time::Duration::from_secs(20));
    while lock_keys()?.lines().filter(|line| !line.is_empty()).count() < 2 {
        timeout.tick().await?;
    }
    second.wait_for_output("nothing yet", str::is_empty).await?;
    first.terminate()?;
    second.wait_for_output("the lock after the first", |output| output.starts_with("/lock/")).await?;
    second.terminate()
}

/// Leadership passes to the second candidate when the first exits, and an observer sees both leaders.
pub(super) async fn check_elections(ctl: &Etcdctl) -> Result<()> {
    let first = ctl.start("elect-1.log", &["elect", "/elect", "one"])?;
    first.wait_for_output("the first leader", |output| output.ends_with("one\n")).await?;
    let observer = ctl.start("elect-observer.log", &["elect", "-l", "/elect"])?;
    observer.wait_for_output("the leader to be seen", |output| output.ends_with("one\n")).await?;
    let second = ctl.start("elect-2.log", &["elect", "/elect", "two"])?;
    first.terminate()?;
    second.wait_for_output("the second leader", |output| output.ends_with("two\n")).await?;
    observer.wait_for_output("the change to be seen", |output| output.ends_with("two\n")).await?;
    second.terminate()?;
    observer.terminate()
}
