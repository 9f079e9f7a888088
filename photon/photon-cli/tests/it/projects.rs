//! Tests `photon project` and `photon token` with invalid arguments, and in a cloud without FlareDB.

use expect_test::{Expect, expect};

use crate::photon::Home;

fn assert_usage_error(home: &Home, args: &str, expected: Expect) {
    let args: Vec<&str> = args.split(' ').collect();
    let output = home.photon(&args);
    assert_eq!((output.code, output.stdout.as_str()), (64, ""), "{args:?}: {}", output.stderr);
    expected.assert_eq(&output.stderr);
}

#[test]
fn project_commands_require_flaredb() {
    let home = Home::new();
    home.run_ok(&["context", "set", "test", "--ca", "ca.crt", "--token-file", "ada.token"]);
    for args in
        ["project create shop", "project list", "project delete shop", "token create ci --role viewer"]
    {
        assert_usage_error(
            &home,
            args,
            expect![[r#"
                error: the context has no FlareDB, which keeps projects and their tokens. A cloud without it has the project default alone, and operators by photon pki token. If it has one: photon context update NAME --flaredb-endpoint URL
            "#]],
        );
    }
}

#[test]
fn token_create_rejects_project_admin_and_unknown_role() {
    let home = Home::new();
    home.run_ok(&["context", "set", "test", "--ca", "ca.crt", "--token-file", "ada.token"]);
    assert_usage_error(
        &home,
        "token create ada --role admin --project shop",
        expect![[r#"
            error: the admin role applies to all projects; leave out --project, or choose --role editor
        "#]],
    );
    assert_usage_error(
        &home,
        "token create ada --role root",
        expect![[r#"
            error: invalid value 'root' for '--role <ROLE>'
              [possible values: viewer, editor, admin]

            For more information, try '--help'.
        "#]],
    );
}
