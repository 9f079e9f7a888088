//! `photon storage` with wrong words: what is wrong is said before anybody is asked.

use std::fs;

use expect_test::{Expect, expect};

use crate::photon::Home;

/// A home with a cloud that nobody runs, and two files.
fn home() -> Home {
    let home = Home::new();
    home.must(&["pki", "init", "--dir", "pki", "--cluster", "photon"]);
    home.must(&["pki", "token", "--dir", "pki", "--name", "admin", "--role", "admin"]);
    let set = ["context", "set", "test", "--ca", "pki/ca.crt", "--token-file", "pki/admin.token"];
    home.must(&[&set[..], &["--lightningstor-endpoint", "https://127.0.0.1:1"]].concat());
    for name in ["cat.jpg", "dog.jpg"] {
        fs::write(home.path().join(name), name).unwrap();
    }
    home
}

fn refused(home: &Home, words: &str, code: i32, expected: Expect) {
    let words: Vec<&str> = words.split(' ').collect();
    let ended = home.photon(&[&["storage"], &words[..]].concat());
    assert_eq!((ended.code, ended.stdout.as_str()), (code, ""), "{words:?}: {}", ended.stderr);
    expected.assert_eq(&ended.stderr);
}

#[test]
fn files_and_objects_need_names_that_say_where_they_go() {
    let home = home();
    refused(
        &home,
        "object put mouse.jpg backups/",
        1,
        expect![[r#"
            error: mouse.jpg cannot be read
              because: No such file or directory (os error 2)
        "#]],
    );
    refused(
        &home,
        "object put cat.jpg dog.jpg backups/pets",
        64,
        expect![[r#"
            error: 2 files cannot all be called pets; to store them below it, write pets/
        "#]],
    );
    refused(
        &home,
        "object put - backups/",
        64,
        expect![[r#"
            error: an upload from stdin needs a key: photon storage object put - BUCKET/KEY
        "#]],
    );
    refused(
        &home,
        "object put pki backups",
        64,
        expect![[r#"
            error: pki is a directory; to upload its contents, add --recursive
        "#]],
    );
    refused(
        &home,
        "object get backups/pets/",
        64,
        expect![[r#"
            error: backups/pets/ is not an object; to download everything under it, add --recursive
        "#]],
    );
    refused(
        &home,
        "object delete /backups/cat.jpg",
        64,
        expect![[r#"
            error: "/backups/cat.jpg" names no bucket; write BUCKET/KEY, such as backups/photo.jpg
        "#]],
    );
}

#[test]
fn import_needs_an_address_and_a_secret() {
    let home = home();
    refused(
        &home,
        "import --from https://s3.test --access-key ada",
        64,
        expect![[r#"
            error: the secret of the access key is missing; --secret-key-file FILE, or set AWS_SECRET_ACCESS_KEY
        "#]],
    );
    refused(
        &home,
        "import --from https://s3.test --access-key ada --secret-key-file wJalrXUtnFEMI",
        64,
        expect![[r#"
            error: the file of --secret-key-file cannot be read: No such file or directory (os error 2)
        "#]],
    );
    refused(
        &home,
        "import --from s3.test --access-key ada --secret-key-file cat.jpg",
        64,
        expect![[r#"
            error: "s3.test" is not a valid S3 endpoint, expected https://host:port
        "#]],
    );
}

#[test]
fn help_shows_how_files_come_and_go() {
    let help = Home::new().must(&["storage", "object", "--help"]);
    for example in [
        "photon storage object put photo.jpg backups/2026/\n",
        "photon storage object get backups/2026/photo.jpg\n",
    ] {
        assert!(help.contains(example), "{help}");
    }
}

#[test]
fn quota_needs_a_size_that_can_be_read() {
    refused(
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
fn policy_needs_a_file_and_a_prefix_that_is_no_pattern() {
    let home = home();
    refused(
        &home,
        "policy set backups policy.json",
        1,
        expect![[r#"
            error: policy.json cannot be read
              because: No such file or directory (os error 2)
        "#]],
    );
    refused(
        &home,
        "policy public backups --prefix public/*",
        64,
        expect![[r#"
            error: invalid value 'public/*' for '--prefix <PREFIX>': expected a literal key prefix, without wildcards

            For more information, try '--help'.
        "#]],
    );
    let help = home.must(&["storage", "policy", "--help"]);
    assert!(help.contains("photon storage policy public backups --prefix public/\n"), "{help}");
}
