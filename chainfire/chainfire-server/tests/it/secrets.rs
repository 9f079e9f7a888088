//! Keys, tokens and passwords never appear in output, and `--check-config` detects a missing key file.

use std::{fs, process::Command};

use photon_runtime::Token;

#[test]
fn secrets_are_never_printed() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("secret").display().to_string();
    let key = format!("{}=", "Zm9vYmFy+/".repeat(5).split_at(43).0);
    let token = Token::generate().expose().to_owned();
    let unreachable = "--endpoints http://127.0.0.1:1 --timeout-s 1";
    let gossip = "--set gossip.listen=127.0.0.1:0 --set client.tls=off --set auth.tokens_file=/dev/null";
    let node = "--set node.id=1 --set node.endpoint=http://127.0.0.1:1 --set node.data_dir=/nowhere/data";
    // Neither file is a valid key file, and the second is not a valid token file either.
    for (text, secret) in [(format!("{key}\n{token}\n"), &key[..43]), (format!("{token}x\n"), &token[4..])] {
        fs::write(&file, &text).unwrap();
        for line in [
            format!("gossip keys add {file} {unreachable}"),
            format!("gossip keys use {key} {unreachable}"),
            format!("gossip keys generate {key}"),
            format!("serve --check-config {node} {gossip} --set gossip.key_file={file}"),
            format!("serve --check-config {node} {gossip} --set gossip.key_file={key}"),
            format!("agent --check-config --config {file}"),
            format!("members {unreachable} --token-file {file}"),
            format!("members {unreachable} --token-file {token}"),
            format!("snapshot status {file}"),
        ] {
            let text = run_cli(&line);
            assert!(!text.contains(secret) && !text.contains(&key[..43]), "{line}: {text}");
        }
    }
    for line in [
        format!("services {unreachable} --user hunter2"),
        format!("services {unreachable} --user ada:hunter2"),
    ] {
        assert!(!run_cli(&line).contains("hunter2"), "{line}");
    }
    assert!(
        run_cli("members --help").contains("CHAINFIRE_USER")
            && !run_cli("members --help").contains("hunter3")
    );
}

#[test]
fn check_config_reports_missing_gossip_key_file() {
    let gossip = "--set gossip.listen=127.0.0.1:0 --set gossip.key_file=/nowhere/gossip.key --set auth.tokens_file=/dev/null";
    let node = "--set client.tls=off --set node.id=1 --set node.endpoint=http://127.0.0.1:1 --set node.data_dir=/nowhere/data";
    for line in [format!("serve --check-config {gossip} {node}"), format!("agent --check-config {gossip}")] {
        let text = run_cli(&line);
        assert!(text.contains("/nowhere/gossip.key cannot be read"), "{line}: {text}");
    }
}

fn run_cli(line: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chainfire"));
    command.args(line.split(' ')).env_clear();
    let output =
        command.env("PHOTON_CONFIG", "/nowhere").env("CHAINFIRE_USER", "ada:hunter3").output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}
