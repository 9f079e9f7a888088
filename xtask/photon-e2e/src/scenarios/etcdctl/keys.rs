//! Records, transactions, history and watches.

use anyhow::{Result, ensure};

use super::{Etcdctl, expect_error, expect_output};

/// Covers keys, prefixes, ranges, limits, sort order and revisions.
pub(super) fn check_put_get_delete(ctl: &Etcdctl) -> Result<()> {
    for number in 1..=3 {
        expect_output(&ctl.run(&["put", &format!("/a/{number}"), &format!("v{number}")])?, "OK\n")?;
    }
    expect_output(&ctl.run(&["put", "/b", "other"])?, "OK\n")?;
    expect_output(&ctl.run(&["get", "/a/1"])?, "/a/1\nv1\n")?;
    expect_output(&ctl.run(&["get", "/a/", "--prefix", "--keys-only", "--limit", "2"])?, "/a/1\n\n/a/2\n\n")?;
    expect_output(
        &ctl.run(&["get", "/a/", "--prefix", "--order", "DESCEND", "--print-value-only"])?,
        "v3\nv2\nv1\n",
    )?;
    expect_output(&ctl.run(&["get", "/a/2", "/b", "--print-value-only"])?, "v2\nv3\n")?;
    expect_output(&ctl.run(&["get", "/a/3", "--from-key", "--print-value-only"])?, "v3\nother\n")?;
    expect_output(&ctl.run(&["put", "/a/1", "w1", "--prev-kv"])?, "OK\n/a/1\nv1\n")?;
    let before = ctl.json(&["get", "/a/1"])?["header"]["revision"].as_i64().unwrap_or(0) - 1;
    expect_output(&ctl.run(&["get", "/a/1", "--rev", &before.to_string(), "--print-value-only"])?, "v1\n")?;
    expect_output(&ctl.run(&["del", "/a/1", "--prev-kv"])?, "1\n/a/1\nw1\n")?;
    expect_output(&ctl.run(&["del", "/", "--prefix"])?, "3\n")?;
    expect_output(&ctl.run(&["get", "", "--prefix"])?, "")
}

/// Covers comparisons of value, version and revision.
pub(super) fn check_transactions(ctl: &Etcdctl) -> Result<()> {
    ctl.run(&["put", "/txn", "old"])?;
    let swap =
        "value(\"/txn\") = \"old\"\nversion(\"/txn\") = \"1\"\n\nput /txn new\nget /txn\n\nget /txn\n\n";
    expect_output(&ctl.run_with_input(&["txn"], swap)?, "SUCCESS\n\nOK\n\n/txn\nnew\n")?;
    expect_output(&ctl.run_with_input(&["txn"], swap)?, "FAILURE\n\n/txn\nnew\n")?;
    let absent = "mod(\"/none\") = \"0\"\n\nput /none there\ndel /txn\n\n\n";
    expect_output(&ctl.run_with_input(&["txn"], absent)?, "SUCCESS\n\nOK\n\n1\n")?;
    let twice = "\nput /none a\nput /none b\n\n\n";
    expect_error(ctl.run_with_input(&["txn"], twice), "duplicate key given in txn request")?;
    expect_output(&ctl.run(&["del", "/none"])?, "1\n")
}

/// Old revisions are readable until they are compacted. Compacted and future revisions return etcd's errors.
pub(super) fn check_compaction(ctl: &Etcdctl) -> Result<()> {
    ctl.run(&["put", "/old", "1"])?;
    ctl.run(&["put", "/old", "2"])?;
    let now = ctl.json(&["get", "/old"])?["header"]["revision"].as_i64().unwrap_or(0);
    let before = (now - 1).to_string();
    let next = (now + 1).to_string();
    let now = now.to_string();
    expect_output(&ctl.run(&["get", "/old", "--rev", &before, "--print-value-only"])?, "1\n")?;
    expect_output(&ctl.run(&["compaction", &now])?, &format!("compacted revision {now}\n"))?;
    expect_output(&ctl.run(&["get", "/old", "--rev", &now, "--print-value-only"])?, "2\n")?;
    expect_error(ctl.run(&["get", "/old", "--rev", &before]), "required revision has been compacted")?;
    expect_error(ctl.run(&["compaction", &before]), "required revision has been compacted")?;
    expect_error(ctl.run(&["compaction", &next]), "required revision is a future revision")?;
    expect_error(ctl.run(&["get", "/old", "--rev", &next]), "required revision is a future revision")
}

/// A watch delivers past and new events, each once and in order.
pub(super) async fn check_watches(ctl: &Etcdctl) -> Result<()> {
    let first = ctl.json(&["put", "/watch/1", "a"])?["header"]["revision"].as_i64().unwrap_or(0);
    let from = first.to_string();
    let watch = ctl.start("watch.log", &["watch", "/watch/", "--prefix", "--rev", &from, "--prev-kv"])?;
    watch.wait_for_output("the past event", |output| output == "PUT\n/watch/1\na\n").await?;
    ctl.run(&["put", "/watch/1", "b"])?;
    ctl.run(&["put", "/elsewhere", "x"])?;
    ctl.run(&["del", "/watch/1"])?;
    let expected = "PUT\n/watch/1\na\nPUT\n/watch/1\na\n/watch/1\nb\nDELETE\n/watch/1\nb\n/watch/1\n\n";
    let output = watch.wait_for_output("three events", |output| output.len() >= expected.len()).await?;
    watch.terminate()?;
    expect_output(&output, expected)?;
    ensure!(first > 1, "a put made revision {first}");
    ctl.run(&["del", "/elsewhere"]).map(drop)
}
