//! `photon dns` as people use it: what it asks them, and in which order it shows what there is.

use std::{
    env,
    io::Write as _,
    process::{Command, Stdio},
};

use photon_runtime::Process;

use crate::{flashdns, photon::Home};

async fn cloud() -> (Home, Process) {
    let home = Home::new();
    let process = flashdns::start(&home).await;
    let dns = format!("https://{}", process.grpc_address());
    let set = ["context", "set", "test", "--ca", "pki/ca.crt", "--token-file", "pki/admin.token"];
    home.must(&[&set[..], &["--flashdns-endpoint", &dns]].concat());
    (home, process)
}

/// Runs a command line on a terminal, where somebody types a line. Returns the exit code and all that was shown.
fn on_a_terminal(home: &Home, words: &str, typed: &str) -> (Option<i32>, String) {
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &format!("\"$PHOTON\" {words}"), "/dev/null"]).current_dir(home.path());
    terminal.env_clear().env("PATH", env::var_os("PATH").unwrap_or_default());
    terminal.env("PHOTON", env!("CARGO_BIN_EXE_photon-cli"));
    terminal.env("PHOTON_CONFIG", home.path().join("contexts.toml"));
    let started = terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut running = started.unwrap_or_else(|error| panic!("`script` of util-linux is needed: {error}"));
    // Kept until the end: who closes it hangs up.
    let mut keyboard = running.stdin.take().unwrap();
    writeln!(keyboard, "{typed}").unwrap();
    let ended = running.wait_with_output().unwrap();
    (ended.status.code(), String::from_utf8(ended.stdout).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs script"]
async fn zone_is_deleted_on_a_terminal_when_somebody_agrees_and_by_a_script_at_once() {
    let (home, process) = cloud().await;
    let delete = "dns zone delete typed.test";
    let (code, shown) = on_a_terminal(&home, delete, "n");
    assert!(shown.contains("typed.test. has 2 record sets. Delete it? [y/N]"), "{shown}");
    assert!(code == Some(64) && shown.contains("typed.test. was not deleted"), "{code:?}: {shown}");
    let (code, shown) = on_a_terminal(&home, delete, "y");
    assert!(code == Some(0) && shown.contains("deleted typed.test."), "{code:?}: {shown}");
    assert_eq!(home.must(&["dns", "zone", "delete", "typed.test"]), "deleted typed.test.\n");
    process.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_sets_of_the_zone_itself_are_listed_first() {
    let (home, process) = cloud().await;
    let listed = home.must(&["dns", "record", "list", "typed.test"]);
    let set = |row: &str| row.split_whitespace().take(2).collect::<Vec<_>>().join(" ");
    let sets: Vec<String> = listed.lines().skip(1).map(set).collect();
    assert_eq!(sets, ["typed.test. NS", "www.typed.test. A"]);
    process.stop().await.unwrap();
}
