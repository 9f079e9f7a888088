//! Tests that `photon net` reports invalid arguments before it contacts a server.

use expect_test::{Expect, expect};

use crate::photon::{CommandOutput, Home};

/// Runs a `photon net` command in a context without PrismNET and asserts that it exits with a usage error.
fn run_rejected(args: &str) -> CommandOutput {
    let home = Home::new();
    home.run_ok(&["context", "set", "test", "--ca", "ca.crt", "--token-file", "ada.token"]);
    let args: Vec<&str> = args.split(' ').collect();
    let output = home.photon(&[&["net"], &args[..]].concat());
    assert_eq!((output.code, output.stdout.as_str()), (64, ""), "{args:?}: {}", output.stderr);
    output
}

fn assert_usage_error(args: &str, expected: Expect) {
    expected.assert_eq(&run_rejected(args).stderr);
}

#[test]
fn invalid_subnet_route_and_rule_are_rejected() {
    assert_usage_error(
        "create shop --subnet 10.0.0.1/24",
        expect![[r#"
            error: invalid value '10.0.0.1/24' for '--subnet <CIDR>': the CIDR has host bits set; the network is 10.0.0.0/24

            For more information, try '--help'.
        "#]],
    );
    assert_usage_error(
        "subnet update shop --route 10.9.0.0/16",
        expect![[r#"
            error: invalid value '10.9.0.0/16' for '--route <CIDR=ADDRESS>': expected a CIDR and a next hop, such as 10.9.0.0/16=10.0.0.9

            For more information, try '--help'.
        "#]],
    );
    assert_usage_error(
        "group create web --allow http",
        expect![[r#"
            error: invalid value 'http' for '--allow <TRAFFIC>': expected tcp or udp, with optional ports, such as tcp:443 or tcp:8000-8100; icmp or icmpv6, with an optional type, such as icmp:8; all; or the number of a protocol

            For more information, try '--help'.
        "#]],
    );
}

#[test]
fn why_command_rejects_port_range() {
    assert_usage_error(
        "why web-1 db-1 tcp:80-90",
        expect![[r#"
            error: invalid value 'tcp:80-90' for '<TRAFFIC>': expected a port, such as 443, tcp:443 or udp:53, or icmp

            For more information, try '--help'.
        "#]],
    );
}

#[test]
fn plug_requires_port_and_one_target() {
    for args in ["plug web-1", "plug --namespace web", "plug web-1 --namespace web --tap tap0"] {
        let stderr = run_rejected(args).stderr;
        assert!(stderr.contains("try '--help'") && !stderr.contains("PrismNET"), "{args}: {stderr}");
    }
}

#[test]
fn missing_prismnet_endpoint_suggests_context_update() {
    for args in [
        "list",
        "show shop",
        "create shop --subnet 10.0.0.0/24 --subnet fd00:1::/64 --mtu 1450",
        "create office --external --physical office --vlan 7 --shared",
        "subnet create shop 10.0.1.0/24 --gateway none --range 10.0.1.10-10.0.1.99 --dns 10.0.0.53 --no-dhcp",
        "port create shop --name web-1 --address 10.0.0.5 --group web --allow-address 10.0.0.100",
        "plug web-1 --namespace web --interface eth0 --node host-1",
        "plug --new shop --tap tap0 --user 1000",
        "group allow db tcp:5432 udp:53 --from group:web",
        "group allow web all --to addresses:office",
        "address-group create office 192.0.2.0/24 198.51.100.7",
        "router create r1 --subnet a --subnet b --external office",
        "floating-ip move 192.0.2.10 web-2",
        "node list",
        "why web-1 db-1 5432",
        "why 198.51.100.7 web-1 icmp",
        "graph --svg networks.svg",
    ] {
        assert_usage_error(
            args,
            expect![[r#"
                error: the context has no PrismNET; add it: photon context update NAME --prismnet-endpoint URL
            "#]],
        );
    }
}

#[test]
fn subcommand_help_shows_project_flag_and_examples() {
    let help = Home::new().run_ok(&["net", "port", "create", "--help"]);
    assert!(help.contains("--project <NAME>"), "{help}");
    let examples = Home::new().run_ok(&["net", "plug", "--help"]);
    assert!(examples.contains("photon net plug --new shop --namespace web"), "{examples}");
}
