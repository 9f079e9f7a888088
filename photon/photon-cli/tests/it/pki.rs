//! Tests `photon pki`: the generated files, their permissions and overwrite protection.

use std::{fs, os::unix::fs::PermissionsExt as _};

use expect_test::expect;
use photon_runtime::{AuthConfig, Authenticator, Tls, TlsConfig};

use crate::photon::Home;

#[test]
fn generated_files_load_and_secrets_are_private() {
    let home = Home::new();
    expect![[r#"
        wrote pki/ca.key
        wrote pki/cluster
        wrote pki/ca.crt
    "#]]
    .assert_eq(&home.run_ok(&["pki", "init", "--dir", "pki", "--cluster", "photon"]));
    let issue = [
        "pki",
        "issue",
        "--dir",
        "pki",
        "--service",
        "flaredb",
        "--node",
        "1",
        "--address",
        "127.0.0.1",
        "--address",
        "localhost",
    ];
    expect![[r#"
        wrote pki/flaredb-1.key
        wrote pki/flaredb-1.crt
    "#]]
    .assert_eq(&home.run_ok(&issue));
    expect![[r#"
        wrote pki/admin.token
        wrote pki/tokens.toml
    "#]]
    .assert_eq(&home.run_ok(&["pki", "token", "--dir", "pki", "--name", "admin", "--role", "admin"]));
    home.run_ok(&["pki", "token", "--dir", "pki", "--name", "ada", "--role", "viewer"]);

    let file = |name: &str| Some(home.path().join("pki").join(name));
    let tls = TlsConfig { cert: file("flaredb-1.crt"), key: file("flaredb-1.key"), ca: file("ca.crt") };
    let auth =
        AuthConfig { cluster: "photon".to_owned(), tokens_file: file("tokens.toml"), machines_file: None };
    let loaded = Tls::load(&tls, &auth, "flaredb").unwrap().unwrap();
    assert_eq!(loaded.identity().to_string(), "spiffe://photon/flaredb/1");
    Authenticator::load(&auth).unwrap();
    for secret in ["ca.key", "flaredb-1.key", "admin.token", "ada.token", "tokens.toml"] {
        let mode = fs::metadata(home.path().join("pki").join(secret)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{secret}");
    }
}

#[test]
fn existing_ca_and_token_are_not_overwritten() {
    let home = Home::new();
    home.run_ok(&["pki", "init", "--dir", "pki", "--cluster", "photon"]);
    let original_key = fs::read(home.path().join("pki/ca.key")).unwrap();
    let second_run = home.photon(&["pki", "init", "--dir", "pki", "--cluster", "photon"]);
    assert_eq!((second_run.code, fs::read(home.path().join("pki/ca.key")).unwrap()), (64, original_key));
    expect![[r#"
        error: pki/ca.crt already exists, and replacing it invalidates every certificate; choose another --dir
    "#]]
    .assert_eq(&second_run.stderr);
    home.run_ok(&["pki", "token", "--dir", "pki", "--name", "ada", "--role", "viewer"]);
    let token = fs::read(home.path().join("pki/ada.token")).unwrap();
    let second_run = home.photon(&["pki", "token", "--dir", "pki", "--name", "ada", "--role", "admin"]);
    assert_eq!((second_run.code, fs::read(home.path().join("pki/ada.token")).unwrap()), (64, token));
    expect![[r#"
        error: ada already has a token; use --replace to revoke it and create a new one
    "#]]
    .assert_eq(&second_run.stderr);
}

#[test]
fn replace_and_revoke_leave_other_tokens_intact() {
    let home = Home::new();
    home.run_ok(&["pki", "init", "--dir", "pki", "--cluster", "photon"]);
    let create_token = |name: &str, extra_args: &[&str]| {
        home.run_ok(
            &[&["pki", "token", "--dir", "pki", "--name", name, "--role", "viewer"], extra_args].concat(),
        );
        fs::read_to_string(home.path().join(format!("pki/{name}.token"))).unwrap()
    };
    let read_tokens = || fs::read_to_string(home.path().join("pki/tokens.toml")).unwrap();
    let ada = create_token("ada", &[]);
    let bob = create_token("bob", &[]);
    let original_tokens = read_tokens();
    let replacement = create_token("ada", &["--replace"]);
    assert!(
        replacement != ada
            && read_tokens() != original_tokens
            && read_tokens().matches("[[token]]").count() == 2
    );
    home.run_ok(&["pki", "revoke", "--dir", "pki", "--name", "ada"]);
    let sha256 = bob.parse::<photon_runtime::Token>().unwrap().sha256_hex();
    assert!(!read_tokens().contains("\"ada\"") && read_tokens().contains(&sha256), "{}", read_tokens());
    assert!(!home.path().join("pki/ada.token").exists());
    let second_run = home.photon(&["pki", "revoke", "--dir", "pki", "--name", "ada"]);
    assert!(
        second_run.code == 64 && second_run.stderr.contains("no token is named \"ada\""),
        "{}",
        second_run.stderr
    );
}

#[test]
fn issue_without_ca_suggests_init() {
    let home = Home::new();
    let output = home.photon(&[
        "pki",
        "issue",
        "--dir",
        "pki",
        "--service",
        "flaredb",
        "--node",
        "1",
        "--address",
        "x",
    ]);
    assert_eq!(output.code, 64);
    expect![[r#"
        error: pki/ca.crt does not exist; create a CA: photon pki init --dir pki --cluster NAME
    "#]]
    .assert_eq(&output.stderr);
}

#[test]
fn user_certificate_has_no_service_identity() {
    let home = Home::new();
    home.run_ok(&["pki", "init", "--dir", "pki", "--cluster", "photon"]);
    expect![[r#"
        wrote pki/user-ada.key
        wrote pki/user-ada.crt
    "#]]
    .assert_eq(&home.run_ok(&["pki", "issue", "--dir", "pki", "--user", "ada"]));
    // The example in `photon context --help` uses these file names.
    assert!(home.run_ok(&["context", "--help"]).contains("--cert user-ada.crt --key user-ada.key"));
    let file = |name: &str| Some(home.path().join("pki").join(name));
    let tls = TlsConfig { cert: file("user-ada.crt"), key: file("user-ada.key"), ca: file("ca.crt") };
    let auth = AuthConfig { cluster: "photon".to_owned(), ..AuthConfig::default() };
    let error = Tls::load(&tls, &auth, "flaredb").unwrap_err().to_string();
    assert!(error.contains("it has 0 URI names"), "{error}");
}

#[test]
fn flaredb_name_is_refused_for_other_certificates() {
    let home = Home::new();
    home.run_ok(&["pki", "init", "--dir", "pki", "--cluster", "photon"]);
    for owner in ["--user flaredb.photon.invalid", "--service shop --node 1 --address *.photon.invalid"] {
        let args: Vec<_> = "pki issue --dir pki".split(' ').chain(owner.split(' ')).collect();

        let output = home.photon(&args);

        assert_eq!(output.code, 64);
        assert!(output.stderr.contains("is reserved"), "{}", output.stderr);
    }
}
