//! Tests that `photon storage` reports invalid arguments before it contacts a server.

use std::fs;

use expect_test::{Expect, expect};

use crate::photon::Home;

/// Returns a home with two files and a context whose endpoint is unreachable.
fn home() -> Home {
    let home = Home::new();
    home.run_ok(&["pki", "init", "--dir", "pki", "--cluster", "photon"]);
    home.run_ok(&["pki", "token", "--dir", "pki", "--name", "admin", "--role", "admin"]);
    let set = ["context", "set", "test", "--ca", "pki/ca.crt", "--token-file", "pki/admin.token"];
    home.run_ok(&[&set[..], &["--lightningstor-endpoint", "https://127.0.0.1:1"]].concat());
    for name in ["cat.jpg", "dog.jpg"] {
        fs::write(home.path().join(name), name).unwrap();
    }
    home
}

fn assert_fails(home: &Home, args: &str, code: i32, expected: Expect) {
    let args: Vec<&str> = args.split(' ').collect();
    let output = home.photon(&[&["storage"], &args[..]].concat());
    assert_eq!((output.code, output.stdout.as_str()), (code, ""), "{args:?}: {}", output.stderr);
    expected.assert_eq(&output.stderr);
}

#[test]
fn object_commands_reject_invalid_paths() {
    let home = home();
    assert_fails(
        &home,
        "object put mouse.jpg backups/",
        1,
        expect![[r#"
            error: mouse.jpg cannot be read
              because: No such file or directory (os error 2)
        "#]],
    );
    assert_fails(
        &home,
        "object put cat.jpg dog.jpg backups/pets",
        64,
        expect![[r#"
            error: 2 files cannot all be called pets; to store them below it, write pets/
        "#]],
    );
    assert_fails(
        &home,
        "object put - backups/",
        64,
        expect![[r#"
            error: an upload from stdin needs a key: photon storage object put - BUCKET/KEY
        "#]],
    );
    assert_fails(
        &home,
        "object put pki backups",
        64,
        expect![[r#"
            error: pki is a directory; to upload its contents, add --recursive
        "#]],
    );
    assert_fails(
        &home,
        "object get backups/pets/",
        64,
        expect![[r#"
            error: backups/pets/ is not an object; to download everything under it, add --recursive
        "#]],
    );
    assert_fails(
        &home,
        "object delete /backups/cat.jpg",
        64,
        expect![[r#"
            error: "/backups/cat.jpg" names no bucket; write BUCKET/KEY, such as backups/photo.jpg
        "#]],
    );
}

#[test]
fn import_requires_valid_endpoint_and_secret() {
    let home = home();
    assert_fails(
        &home,
        "import --from https://s3.test --access-key ada",
        64,
        expect![[r#"
            error: the secret of the access key is missing; --secret-key-file FILE, or set AWS_SECRET_ACCESS_KEY
        "#]],
    );
    assert_fails(
        &home,
        "import --from https://s3.test --access-key ada --secret-key-file wJalrXUtnFEMI",
        64,
        expect![[r#"
            error: the file of --secret-key-file cannot be read: No such file or directory (os error 2)
        "#]],
    );
    assert_fails(
        &home,
        "import --from s3.test --access-key ada --secret-key-file cat.jpg",
        64,
        expect![[r#"
            error: "s3.test" is not a valid S3 endpoint, expected https://host:port
        "#]],
    );
}

#[test]
fn object_help_shows_put_and_get_examples() {
    let help = Home::new().run_ok(&["storage", "object", "--help"]);
    for example in [
        "photon storage object put photo.jpg backups/2026/\n",
        "photon storage object get backups/2026/photo.jpg\n",
    ] {
        assert!(help.contains(example), "{help}");
    }
}

#[test]
fn quota_rejects_invalid_size() {
    assert_fails(
        &home(),
        "quota set backups --size 100X",
        64,
        expect![[r#"
            error: invalid value '100X' for '--size <SIZE>': expected a number of bytes or a size such as 500GB, 100GiB or 1.5TiB

            For more information, try '--help'.
        "#]],
    );
}

#[test]
fn policy_rejects_missing_file_and_wildcard_prefix() {
    let home = home();
    assert_fails(
        &home,
        "policy set backups policy.json",
        1,
        expect![[r#"
            error: policy.json cannot be read
              because: No such file or directory (os error 2)
        "#]],
    );
    assert_fails(
        &home,
        "policy public backups --prefix public/*",
        64,
        expect![[r#"
            error: invalid value 'public/*' for '--prefix <PREFIX>': expected a literal key prefix, without wildcards

            For more information, try '--help'.
        "#]],
    );
    let help = home.run_ok(&["storage", "policy", "--help"]);
    assert!(help.contains("photon storage policy public backups --prefix public/\n"), "{help}");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_and_scheme_explain_an_older_server() {
    let home = Home::new();
    // Like an older LightningSTOR, this server lacks the placement API.
    let server = crate::flashdns::start(&home).await;
    let endpoint = format!("https://{}", server.grpc_address());
    let set = ["context", "set", "test", "--ca", "pki/ca.crt", "--token-file", "pki/admin.token"];
    home.run_ok(&[&set[..], &["--lightningstor-endpoint", &endpoint]].concat());
    for args in [&["storage", "status"][..], &["storage", "scheme", "2+1", "--reduce-redundancy"]] {
        let output = home.photon(args);
        assert_eq!(output.code, 1, "{output:?}");
        assert!(output.stderr.contains("older version without this command"), "{output:?}");
    }
}
