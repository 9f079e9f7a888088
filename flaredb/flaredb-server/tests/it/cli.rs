//! The CLI's commands, tested by running the `flaredb` binary.

use std::{path::PathBuf, process::Output};

use serde_json::Value;
use tokio::process::Command;

use crate::cloud::{Cloud, RunningNode, free_address};

struct Operator<'a> {
    cloud: &'a Cloud,
    node: &'a RunningNode,
}

impl Operator<'_> {
    async fn run(&self, args: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_flaredb"));
        command.args(args).env_clear().kill_on_drop(true);
        command.env("FLAREDB_ENDPOINTS", &self.node.endpoint);
        command.env("FLAREDB_CA", self.cloud.path("ca.crt"));
        command.env("FLAREDB_TOKEN", self.cloud.admin_token());
        command.output().await.unwrap()
    }

    /// Runs a command that must succeed, and returns its stdout.
    async fn text(&self, args: &[&str]) -> String {
        let output = self.run(args).await;
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{args:?} failed: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    async fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.text(&[args, &["--output", "json"]].concat()).await).unwrap()
    }

    /// Runs a command that is expected to fail, and returns its exit code and stderr.
    async fn run_failing(&self, args: &[&str]) -> (i32, String) {
        let output = self.run(args).await;
        assert!(output.stdout.is_empty(), "{args:?} printed {}", String::from_utf8_lossy(&output.stdout));
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_written_read_scanned_and_deleted() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let operator = Operator { cloud: &cloud, node: &node };
    operator.text(&["namespace", "create", "notes"]).await;
    assert_eq!(operator.json(&["put", "notes", "a", "one"]).await["version"], 1);
    assert_eq!(operator.json(&["put", "notes", "b", "base64:/wA="]).await["version"], 2);
    assert_eq!(operator.text(&["get", "notes", "a", "--raw"]).await, "one");
    assert_eq!(operator.json(&["get", "notes", "b"]).await["value"], "base64:/wA=");
    let table = operator.text(&["scan", "notes"]).await;
    assert_eq!(table, "KEY  VERSION  VALUE\na    1        one\nb    2        base64:/wA=\n");
    let (code, message) = operator.run_failing(&["put", "notes", "a", "two", "--if-version", "9"]).await;
    assert_eq!(code, 4);
    assert!(message.starts_with("error: \"a\" is at version 1, not 9; nothing was changed\n"), "{message}");
    operator.text(&["delete", "notes", "a"]).await;
    assert_eq!(operator.run_failing(&["get", "notes", "a"]).await.0, 3);
    let watch_output = operator.text(&["watch", "notes", "--from", "1", "--count", "3", "-o", "json"]).await;
    let events: Vec<Value> = watch_output.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let kinds: Vec<&str> = events.iter().map(|event| event["kind"].as_str().unwrap()).collect();
    assert_eq!(kinds, ["create", "create", "delete"]);

    assert_eq!(operator.json(&["put", "notes", "c", "v", "--ttl", "90m"]).await["ttl_ms"], 5_400_000);
    assert!(operator.json(&["get", "notes", "c"]).await["ttl_ms"].as_u64() > Some(5_000_000));
    let table = operator.text(&["scan", "notes"]).await;
    assert!(table.starts_with("KEY  VERSION  TTL    VALUE\nb    2  ") && table.contains("  1h"), "{table}");
    for ttl in ["0s", "30", "4000d"] {
        assert_eq!(operator.run_failing(&["put", "notes", "c", "v", "--ttl", ttl]).await.0, 64);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_commands_work_on_eventual_namespaces() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let operator = Operator { cloud: &cloud, node: &node };
    operator.text(&["namespace", "create", "sessions", "--mode", "eventual"]).await;
    operator.text(&["put", "sessions", "s", "v"]).await;
    assert_eq!(operator.text(&["get", "sessions", "s", "--raw"]).await, "v");
    assert_eq!(operator.json(&["scan", "sessions"]).await[0]["key"], "s");
    operator.text(&["delete", "sessions", "s"]).await;
    assert_eq!(operator.run_failing(&["get", "sessions", "s"]).await.0, 3);
    assert_eq!(operator.run_failing(&["put", "sessions", "s", "v", "--if-version", "1"]).await.0, 64);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_and_namespace_commands_report_state() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let operator = Operator { cloud: &cloud, node: &node };
    let status = operator.json(&["status"]).await;
    assert_eq!((&status[0]["role"], &status[0]["id"]), (&Value::from("leader"), &Value::from(1)));
    assert!(operator.text(&["status"]).await.starts_with("ID  ENDPOINT"));
    assert_eq!(operator.json(&["members"]).await[0]["endpoint"], node.endpoint.as_str());
    operator.text(&["namespace", "create", "notes", "--keys-max", "5"]).await;
    let description = operator.json(&["namespace", "describe", "notes"]).await;
    assert_eq!((&description["mode"], &description["keys_max"]), (&Value::from("strong"), &Value::from(5)));
    assert!(operator.text(&["namespace", "list"]).await.contains("0/5"));
    let (code, message) = operator.run_failing(&["namespace", "describe", "note"]).await;
    assert!(code == 3 && message.contains("did you mean \"notes\"?"), "{code}: {message}");
    assert_eq!(operator.run_failing(&["namespace", "delete", "notes"]).await.0, 64);
    operator.text(&["namespace", "delete", "notes", "--yes"]).await;
    let (code, message) = operator.run_failing(&["namespace", "describe", "notes"]).await;
    assert_eq!(code, 3);
    assert!(message.contains("does not exist"), "{message}");
    node.process.health().condition("test").not_ready("set by the test");
    let output = operator.run(&["status"]).await;
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(5) && errors.contains("1 of 1 nodes are not ready"), "{errors}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_runs_all_checks_and_fails_on_bad_finding() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let operator = Operator { cloud: &cloud, node: &node };
    let output = operator.run(&["doctor", "--output", "json"]).await;
    let findings: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    let mut checks: Vec<&str> = findings.iter().map(|finding| finding["check"].as_str().unwrap()).collect();
    checks.sort_unstable();
    assert_eq!(
        checks,
        [
            "certificate",
            "clock",
            "connections",
            "data",
            "disk",
            "files",
            "fsync",
            "lag",
            "quorum",
            "ready",
            "watches"
        ]
    );
    let bad: Vec<&Value> = findings.iter().filter(|finding| finding["level"] == "bad").collect();
    assert!(bad.iter().all(|finding| !finding["advice"].as_str().unwrap().is_empty()), "{bad:?}");
    // The test certificate is valid for only one day.
    assert!(bad.iter().any(|finding| finding["check"] == "certificate"), "{findings:?}");
    assert_eq!(output.status.code(), Some(1));
    let table = String::from_utf8(operator.run(&["doctor"]).await.stdout).unwrap();
    assert!(table.starts_with("LEVEL  CHECK"), "{table}");
    let viewer = operator.run(&["doctor", "--token", cloud.viewer_token()]).await;
    let stdout = String::from_utf8(viewer.stdout).unwrap();
    assert!(
        stdout.contains("may not administer") && stdout.contains("use an administrator's token"),
        "{stdout}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_file_restores_into_new_cluster() {
    let old = Cloud::new();
    let new = Cloud::new();
    let file = old.path("all.snapshot");
    let file = file.to_str().unwrap();
    let node = old.start_single_node().await;
    let operator = Operator { cloud: &old, node: &node };
    operator.text(&["namespace", "create", "notes"]).await;
    operator.text(&["put", "notes", "a", "one"]).await;
    operator.text(&["snapshot", "save", file]).await;
    assert_eq!(operator.json(&["snapshot", "verify", file]).await["chunks"], 1);
    node.stop().await;
    let node = new.start_single_node().await;
    let operator = Operator { cloud: &new, node: &node };
    let summary = operator.json(&["snapshot", "restore", file]).await;
    assert_eq!((&summary["namespaces"], &summary["records"]), (&Value::from(1), &Value::from(1)));
    assert_eq!(operator.text(&["get", "notes", "a", "--raw"]).await, "one");
    let (code, message) = operator.run_failing(&["snapshot", "restore", file]).await;
    assert_eq!(code, 4);
    assert!(message.contains(&format!("not restored into the cluster at {}", node.endpoint)), "{message}");
    let bytes = std::fs::read(file).unwrap();
    std::fs::write(file, &bytes[..bytes.len() - 1]).unwrap();
    let (code, message) = operator.run_failing(&["snapshot", "restore", file]).await;
    assert_eq!(code, 1);
    assert!(message.contains("cut short"), "{message}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_add_rejects_unreachable_or_mismatched_node() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let operator = Operator { cloud: &cloud, node: &node };
    let dead_endpoint = format!("https://{}", free_address());
    let (code, message) =
        operator.run_failing(&["member", "add", "4", &dead_endpoint, "--timeout-s", "2"]).await;
    assert_eq!(code, 5);
    assert!(message.contains(&format!("waiting for node 4 to answer at {dead_endpoint}\n")), "{message}");
    assert!(
        message.contains(&format!("node 4 does not answer at {dead_endpoint}; it was not added\n")),
        "{message}"
    );
    let (code, message) = operator.run_failing(&["member", "add", "4", &node.endpoint]).await;
    assert!(code == 64 && message.contains("is node 1, not 4"), "{code}: {message}");
    assert_eq!(operator.json(&["member", "list"]).await.as_array().unwrap().len(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_have_expected_message_and_exit_code() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let operator = Operator { cloud: &cloud, node: &node };
    assert_eq!(operator.run_failing(&["frobnicate"]).await.0, 64);
    for args in [&["status"][..], &["get", "notes", "k"]] {
        let (code, message) = operator.run_failing(&[args, &["--token", "pct_wrong"]].concat()).await;
        assert_eq!(code, 1);
        assert!(message.contains("the token is not known here"), "{message}");
        assert!(message.contains("next: give an operator's token"), "{message}");
    }
    let dead_endpoint = format!("https://{}", free_address());
    let (code, message) = operator.run_failing(&["status", "--endpoints", &dead_endpoint]).await;
    assert_eq!(code, 5);
    assert!(message.contains("answered\n"), "{message}");
    assert!(message.contains("next: check that the nodes are running"), "{message}");
    let (code, message) = operator.run_failing(&["serve", "--set", "node.idd=1", "--check-config"]).await;
    assert_eq!(code, 64);
    assert!(message.contains("node.id"), "{message}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credential_files_work_and_wrong_flags_print_hints() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let file = |path: PathBuf| path.display().to_string();
    let ca = file(cloud.path("ca.crt"));
    let token = file(cloud.write("admin.token", cloud.admin_token()));
    let run = async |subcommand: &str, credentials: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_flaredb"));
        command.args([subcommand, "--endpoints", &node.endpoint]).args(credentials).env_clear();
        let output = command.output().await.unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    let (code, message) = run("members", &["--ca", &ca, "--token-file", &token]).await;
    assert_eq!(code, 0, "{message}");
    for subcommand in ["members", "status"] {
        let (code, message) = run(subcommand, &["--token-file", &token]).await;
        assert!(code == 64 && message.contains("next: give --ca FILE"), "{subcommand}: {code}: {message}");
        assert!(!message.contains("none of"), "no node was contacted: {message}");
    }
    let (code, message) = run("members", &["--ca", &ca, "--token", &token]).await;
    assert!(code == 64 && message.contains("to read it from a file, use --token-file"), "{code}: {message}");
    node.stop().await;
}
