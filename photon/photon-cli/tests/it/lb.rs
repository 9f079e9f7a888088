//! Tests that `photon lb` reports invalid arguments before it contacts a server.

use expect_test::{Expect, expect};

use crate::photon::Home;

fn assert_usage_error(args: &str, expected: Expect) {
    let home = Home::new();
    home.run_ok(&["context", "set", "test", "--ca", "ca.crt", "--token-file", "ada.token"]);
    let args: Vec<&str> = args.split(' ').collect();
    let output = home.photon(&[&["lb"], &args[..]].concat());
    assert_eq!((output.code, output.stdout.as_str()), (64, ""), "{args:?}: {}", output.stderr);
    expected.assert_eq(&output.stderr);
}

#[test]
fn invalid_listener_member_and_check_are_rejected() {
    assert_usage_error(
        "create web --listen 443/sctp --member 10.0.0.5:8080",
        expect![[r#"
            error: invalid value '443/sctp' for '--listen <PORT[/http|/https|/tcp|/udp]>': expected PORT/http, PORT/https, PORT/tcp or PORT/udp; "sctp" is not supported

            For more information, try '--help'.
        "#]],
    );
    assert_usage_error(
        "create web --listen 80 --member 10.0.0.5",
        expect![[r#"
            error: invalid value '10.0.0.5' for '--member <ADDRESS:PORT>': the port is missing; expected an IP address and a port, such as 10.0.0.5:8080

            For more information, try '--help'.
        "#]],
    );
    assert_usage_error(
        "create web --listen 80 --check http:health",
        expect![[r#"
            error: invalid value 'http:health' for '--check <MODE>': expected tcp, tls, udp, grpc, none, or http: or https: and a path, such as http:/health

            For more information, try '--help'.
        "#]],
    );
}

#[test]
fn empty_name_is_rejected() {
    let home = Home::new();
    let output = home.photon(&["lb", "create", "", "--listen", "80"]);
    assert_eq!(output.code, 64, "{}", output.stderr);
    assert!(output.stderr.contains("value is required for '<NAME>'"), "{}", output.stderr);
}

#[test]
fn missing_fiberlb_endpoint_suggests_context_update() {
    assert_usage_error(
        "list",
        expect![[r#"
            error: the context has no FiberLB; add it: photon context update NAME --fiberlb-endpoint URL
        "#]],
    );
}

#[test]
fn subcommand_help_shows_project_flag_and_examples() {
    let help = Home::new().run_ok(&["lb", "member", "add", "--help"]);
    assert!(help.contains("--project <NAME>"), "{help}");
    let examples = Home::new().run_ok(&["lb", "create", "--help"]);
    assert!(examples.contains("photon lb create web --listen 80 --member 10.0.0.5:8080"), "{examples}");
}
