//! A secret passed in the wrong place, such as a token instead of its path or a key instead of the
//! configuration, never appears in the output. Every input is tried with every kind of secret.

use std::{fs, path::Path, process::Command};

use photon_runtime::{
    Token,
    pki::{Validity, create_ca},
};

/// A secret as the user passes it, and the part that must not be printed.
struct Secret {
    value: String,
    sensitive_part: String,
}

fn secrets() -> Vec<Secret> {
    let token = Token::generate().expose().to_owned();
    let truncated_token = token[..40].to_owned();
    let key = create_ca("photon", Validity::days(1).unwrap()).unwrap().key_pem;
    let body = key.lines().nth(1).unwrap().to_owned();
    let gossip = format!("{}=", "Zm9vYmFy+/".repeat(5).split_at(43).0);
    vec![
        Secret { sensitive_part: token[4..].to_owned(), value: token },
        Secret { sensitive_part: truncated_token[4..].to_owned(), value: truncated_token },
        Secret { sensitive_part: body, value: key },
        Secret { sensitive_part: gossip[..43].to_owned(), value: gossip },
    ]
}

/// The minimum settings for the configuration to be printed or for its files to be read.
const NODE_SETTINGS: &str = "--set node.id=1 --set node.endpoint=http://127.0.0.1:1 --set node.data_dir=/nowhere --set auth.tokens_file=x";

/// Returns command lines that pass a secret where something else is expected. `file` contains the secret.
fn misplaced_secret_commands(file: &Path, secret: &str) -> Vec<Vec<String>> {
    let file = file.display();
    let serve = "serve --check-config";
    let unreachable_status = "status --endpoints http://127.0.0.1:1 --timeout-s 1";
    let by_file = [
        format!("{serve} --config {file}"),
        format!("{serve} {NODE_SETTINGS} --set auth.tokens_file={file}"),
        format!("{serve} {NODE_SETTINGS} --set tls.cert={file} --set tls.key={file} --set tls.ca={file}"),
        format!("{unreachable_status} --token-file {file}"),
        format!("{unreachable_status} --ca {file} --cert {file} --key {file}"),
        format!("snapshot verify {file}"),
    ];
    let split_args = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let with_last_arg = |line: &str, last: String| [split_args(line), vec![last]].concat();
    let mut command_lines: Vec<_> = by_file.iter().map(|line| split_args(line)).collect();
    command_lines.extend([
        vec![secret.to_owned()],
        with_last_arg("serve", secret.to_owned()),
        with_last_arg("serve --check-config --set", secret.to_owned()),
        with_last_arg(&format!("{serve} {NODE_SETTINGS} --set"), format!("auth.tokens_file={secret}")),
        with_last_arg("serve --check-config --set", format!("auth.cluster={secret}")),
        with_last_arg("serve --check-config --set", format!("server.listen={secret}")),
        with_last_arg(&format!("serve --print-config {NODE_SETTINGS} --set"), format!("cluster.id={secret}")),
        with_last_arg(&format!("{unreachable_status} --token-file"), secret.to_owned()),
        with_last_arg("status --context", secret.to_owned()),
        with_last_arg("status --endpoints", secret.to_owned()),
        with_last_arg("status --timeout-s", secret.to_owned()),
    ]);
    command_lines
}

fn run_and_capture(args: &[String], variable: (&str, &str)) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_flaredb"));
    let output = command.args(args).env_clear().env(variable.0, variable.1).output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn token_passed_as_tokens_file_is_recognized() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ada.token");
    fs::write(&file, Token::generate().expose()).unwrap();
    let line = format!("serve --check-config {NODE_SETTINGS} --set auth.tokens_file={}", file.display());
    let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let text = run_and_capture(&args, ("PHOTON_CONFIG", "/nowhere/contexts.toml"));
    assert!(
        text.contains("ada.token: the file contains a single token; expected the token list, tokens.toml"),
        "{text}"
    );
}

#[test]
fn misplaced_secrets_are_never_printed() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("secret");
    for Secret { value, sensitive_part } in secrets() {
        fs::write(&file, &value).unwrap();
        let path = file.display().to_string();
        let contexts = ("PHOTON_CONFIG", "/nowhere/contexts.toml");
        let outputs = misplaced_secret_commands(&file, &value)
            .into_iter()
            .map(|args| (run_and_capture(&args, contexts), args));
        let outputs: Vec<_> = outputs.collect();
        // Check that the file was actually read, and that the settings were not rejected earlier for another
        // reason.
        let by_settings = &outputs[1..3];
        assert!(by_settings.iter().all(|(text, _)| text.contains(&path)), "{by_settings:?}");
        let status = ["status".to_owned()];
        let check = ["serve".to_owned(), "--check-config".to_owned()];
        let by_variable = [
            (run_and_capture(&status, ("PHOTON_CONFIG", &path)), vec!["the context file".to_owned()]),
            (
                run_and_capture(&status, ("FLAREDB_TOKEN_FILE", &value)),
                vec!["a CLI environment variable".to_owned()],
            ),
            (
                run_and_capture(&check, ("FLAREDB__AUTH__TOKENS_FILE", &value)),
                vec!["a setting's variable".to_owned()],
            ),
            (run_and_capture(&check, ("FLAREDB__TLS", &value)), vec!["a section's variable".to_owned()]),
        ];
        for (text, input) in outputs.into_iter().chain(by_variable) {
            assert!(!text.contains(&sensitive_part), "{input:?} printed a secret: {text}");
        }
    }
}
