//! Tests the confirmation prompts and listing order of `photon dns`.

use std::{
    env,
    io::Write as _,
    process::{Command, Stdio},
};

use photon_runtime::Process;

use crate::{flashdns, photon::Home};

async fn start_fake_cloud() -> (Home, Process) {
    let home = Home::new();
    let process = flashdns::start(&home).await;
    let dns = format!("https://{}", process.grpc_address());
    let set = ["context", "set", "test", "--ca", "pki/ca.crt", "--token-file", "pki/admin.token"];
    home.run_ok(&[&set[..], &["--flashdns-endpoint", &dns]].concat());
    (home, process)
}

/// Runs the CLI on a pseudo-terminal and enters the line `input`. Returns the exit code and the terminal
/// output.
fn run_on_terminal(home: &Home, args: &str, input: &str) -> (Option<i32>, String) {
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &format!("\"$PHOTON\" {args}"), "/dev/null"]).current_dir(home.path());
    terminal.env_clear().env("PATH", env::var_os("PATH").unwrap_or_default());
    terminal.env("PHOTON", env!("CARGO_BIN_EXE_photon-cli"));
    terminal.env("PHOTON_CONFIG", home.path().join("contexts.toml"));
    let spawn_result = terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut child = spawn_result.unwrap_or_else(|error| panic!("`script` of util-linux is needed: {error}"));
    // Keep stdin open until the process exits: closing it hangs up the terminal.
    let mut stdin = child.stdin.take().unwrap();
    writeln!(stdin, "{input}").unwrap();
    let output = child.wait_with_output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs script"]
async fn zone_is_deleted_on_a_terminal_only_after_confirmation() {
    let (home, process) = start_fake_cloud().await;
    let delete = "dns zone delete typed.test";
    let (code, output) = run_on_terminal(&home, delete, "n");
    assert!(output.contains("typed.test. has 2 record sets. Delete it? [y/N]"), "{output}");
    assert!(code == Some(64) && output.contains("typed.test. was not deleted"), "{code:?}: {output}");
    let (code, output) = run_on_terminal(&home, delete, "y");
    assert!(code == Some(0) && output.contains("deleted typed.test."), "{code:?}: {output}");
    assert_eq!(home.run_ok(&["dns", "zone", "delete", "typed.test"]), "deleted typed.test.\n");
    process.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apex_record_sets_are_listed_first() {
    let (home, process) = start_fake_cloud().await;
    let listing = home.run_ok(&["dns", "record", "list", "typed.test"]);
    let name_and_type = |row: &str| row.split_whitespace().take(2).collect::<Vec<_>>().join(" ");
    let sets: Vec<String> = listing.lines().skip(1).map(name_and_type).collect();
    assert_eq!(sets, ["typed.test. NS", "www.typed.test. A"]);
    process.stop().await.unwrap();
}
