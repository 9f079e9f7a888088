//! `photon project` and `photon token` with wrong words, and in a cloud that keeps no projects.

use expect_test::{Expect, expect};

use crate::photon::Home;

fn refused(home: &Home, words: &str, expected: Expect) {
    let words: Vec<&str> = words.split(' ').collect();
    let ended = home.photon(&words);
    assert_eq!((ended.code, ended.stdout.as_str()), (64, ""), "{words:?}: {}", ended.stderr);
    expected.assert_eq(&ended.stderr);
}

#[test]
fn cloud_without_flaredb_says_that_it_has_one_project() {
    let home = Home::new();
    home.must(&["context", "set", "test", "--ca", "ca.crt", "--token-file", "ada.token"]);
    for words in
        ["project create shop", "project list", "project delete shop", "token create ci --role viewer"]
    {
        refused(
            &home,
            words,
            expect![[r#"
                error: the context has no FlareDB, which keeps projects and their tokens. A cloud without it has the project default alone, and operators by photon pki token. If it has one: photon context update NAME --flaredb-endpoint URL
            "#]],
        );
    }
}

#[test]
fn token_of_an_admin_is_for_no_single_project() {
    let home = Home::new();
    home.must(&["context", "set", "test", "--ca", "ca.crt", "--token-file", "ada.token"]);
    refused(
        &home,
        "token create ada --role admin --project shop",
        expect![[r#"
            error: an admin works in all projects; leave out --project, or choose --role editor
        "#]],
    );
    refused(
        &home,
        "token create ada --role root",
        expect![[r#"
            error: invalid value 'root' for '--role <ROLE>'
              [possible values: viewer, editor, admin]

            For more information, try '--help'.
        "#]],
    );
}
