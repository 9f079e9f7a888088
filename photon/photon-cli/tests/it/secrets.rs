//! No token or key is in a message, wherever it was given.

use std::fs;

use crate::photon::Home;

#[test]
fn no_secret_is_printed_wherever_it_is_given() {
    let home = Home::new();
    home.must(&["pki", "init", "--dir", "pki", "--cluster", "photon"]);
    home.must(&["pki", "token", "--dir", "pki", "--name", "ada", "--role", "admin"]);
    let read = |name: &str| fs::read_to_string(home.path().join("pki").join(name)).unwrap();
    let (token, key) = (read("ada.token").trim().to_owned(), read("ca.key"));
    let body = key.lines().nth(1).unwrap();
    let hidden = |words: &[&str]| {
        let ended = home.photon(words);
        let printed = ended.stdout + &ended.stderr;
        assert!(!printed.contains(&token[4..]) && !printed.contains(body), "{words:?}: {printed}");
    };
    for secret in [token.as_str(), key.as_str()] {
        for words in [
            &["--context", secret, "status"][..],
            &[secret],
            &["context", "use", secret],
            &["context", "set", "x", "--ca", secret, "--token-file", secret],
            &["context", "show"],
            &["status"],
            &["pki", "issue", "--dir", "pki", "--service", secret, "--node", "1", "--address", secret],
            &["pki", "token", "--dir", secret, "--name", "bob", "--role", "admin"],
        ] {
            hidden(words);
        }
        for line in [secret.to_owned(), format!("token = \"{secret}\""), format!("current = [\"{secret}\"]")]
        {
            fs::write(home.path().join("contexts.toml"), line).unwrap();
            hidden(&["status"]);
        }
        fs::remove_file(home.path().join("contexts.toml")).unwrap();
        fs::write(home.path().join("pki/tokens.toml"), format!("token = \"{secret}\"\n")).unwrap();
        hidden(&["pki", "token", "--dir", "pki", "--name", "bob", "--role", "admin"]);
        fs::write(home.path().join("pki/ca.key"), format!("{secret}\n{secret}")).unwrap();
        hidden(&["pki", "issue", "--dir", "pki", "--user", "bob"]);
    }
}
