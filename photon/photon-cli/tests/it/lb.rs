//! `photon lb` with wrong words: what is wrong is said before anybody is asked.

use expect_test::{Expect, expect};

use crate::photon::Home;

fn refused(words: &str, expected: Expect) {
    let home = Home::new();
    home.must(&["context", "set", "test", "--ca", "ca.crt", "--token-file", "ada.token"]);
    let words: Vec<&str> = words.split(' ').collect();
    let ended = home.photon(&[&["lb"], &words[..]].concat());
    assert_eq!((ended.code, ended.stdout.as_str()), (64, ""), "{words:?}: {}", ended.stderr);
    expected.assert_eq(&ended.stderr);
}

#[test]
fn load_balancer_needs_ports_and_addresses() {
    refused(
        "create web --listen 443/sctp --member 10.0.0.5:8080",
        expect![[r#"
            error: invalid value '443/sctp' for '--listen <PORT[/http|/https|/tcp|/udp]>': expected PORT/http, PORT/https, PORT/tcp or PORT/udp; "sctp" is not supported

            For more information, try '--help'.
        "#]],
    );
    refused(
        "create web --listen 80 --member 10.0.0.5",
        expect![[r#"
            error: invalid value '10.0.0.5' for '--member <ADDRESS:PORT>': the port is missing; expected an IP address and a port, such as 10.0.0.5:8080

            For more information, try '--help'.
        "#]],
    );
    refused(
        "create web --listen 80 --check http:health",
        expect![[r#"
            error: invalid value 'http:health' for '--check <HOW>': expected tcp, tls, udp, grpc, none, or http: or https: and a path, such as http:/health

            For more information, try '--help'.
        "#]],
    );
}

#[test]
fn load_balancer_needs_a_name() {
    let home = Home::new();
    let ended = home.photon(&["lb", "create", "", "--listen", "80"]);
    assert_eq!(ended.code, 64, "{}", ended.stderr);
    assert!(ended.stderr.contains("value is required for '<NAME>'"), "{}", ended.stderr);
}

#[test]
fn context_without_fiberlb_says_how_it_gets_one() {
    refused(
        "list",
        expect![[r#"
            error: the context has no FiberLB; add it: photon context update NAME --fiberlb-endpoint URL
        "#]],
    );
}

#[test]
fn project_can_be_named_anywhere() {
    let help = Home::new().must(&["lb", "member", "add", "--help"]);
    assert!(help.contains("--project <NAME>"), "{help}");
    let examples = Home::new().must(&["lb", "create", "--help"]);
    assert!(examples.contains("photon lb create web --listen 80 --member 10.0.0.5:8080"), "{examples}");
}
