//! Tests that tokens and keys never appear in output, even when passed in the wrong argument or file.

use std::fs;

use crate::photon::Home;

#[test]
fn misplaced_secrets_are_never_printed() {
    let home = Home::new();
    home.run_ok(&["pki", "init", "--dir", "pki", "--cluster", "photon"]);
    home.run_ok(&["pki", "token", "--dir", "pki", "--name", "ada", "--role", "admin"]);
    let read = |name: &str| fs::read_to_string(home.path().join("pki").join(name)).unwrap();
    let token = read("ada.token").trim().to_owned();
    let key = read("ca.key");
    let key_line = key.lines().nth(1).unwrap();
    let assert_redacted = |args: &[&str]| {
        let output = home.photon(args);
        let text = output.stdout + &output.stderr;
        assert!(!text.contains(&token[4..]) && !text.contains(key_line), "{args:?}: {text}");
    };
    for secret in [token.as_str(), key.as_str()] {
        for args in [
            &["--context", secret, "status"][..],
            &[secret],
            &["context", "use", secret],
            &["context", "set", "x", "--ca", secret, "--token-file", secret],
            &["context", "show"],
            &["status"],
            &["pki", "issue", "--dir", "pki", "--service", secret, "--node", "1", "--address", secret],
            &["pki", "token", "--dir", secret, "--name", "bob", "--role", "admin"],
        ] {
            assert_redacted(args);
        }
        for line in [secret.to_owned(), format!("token = \"{secret}\""), format!("current = [\"{secret}\"]")]
        {
            fs::write(home.path().join("contexts.toml"), line).unwrap();
            assert_redacted(&["status"]);
        }
        fs::remove_file(home.path().join("contexts.toml")).unwrap();
        fs::write(home.path().join("pki/tokens.toml"), format!("token = \"{secret}\"\n")).unwrap();
        assert_redacted(&["pki", "token", "--dir", "pki", "--name", "bob", "--role", "admin"]);
        fs::write(home.path().join("pki/ca.key"), format!("{secret}\n{secret}")).unwrap();
        assert_redacted(&["pki", "issue", "--dir", "pki", "--user", "bob"]);
    }
}
