//! Tests that `photon vm` and `photon image` report invalid arguments before they contact a server.

use expect_test::{Expect, expect};

use crate::photon::{CommandOutput, Home};

/// Runs a command in a context without PlasmaVMC and asserts that it exits with a usage error.
fn run_rejected(home: &Home, args: &str) -> CommandOutput {
    home.run_ok(&["context", "set", "test", "--ca", "ca.crt", "--token-file", "ada.token"]);
    let args: Vec<&str> = args.split(' ').collect();
    let output = home.photon(&args);
    assert_eq!((output.code, output.stdout.as_str()), (64, ""), "{args:?}: {}", output.stderr);
    output
}

fn assert_usage_error(args: &str, expected: Expect) {
    expected.assert_eq(&run_rejected(&Home::new(), args).stderr);
}

#[test]
fn invalid_size_network_and_duration_are_rejected() {
    assert_usage_error(
        "vm launch debian --memory much",
        expect![[r#"
            error: invalid value 'much' for '--memory <SIZE>': expected a size such as 512M or 2G; a number alone is in MiB

            For more information, try '--help'.
        "#]],
    );
    assert_usage_error(
        "vm volume create data --size 0",
        expect![[r#"
            error: invalid value '0' for '--size <SIZE>': expected a size such as 20G or 1.5TiB; a number alone is in GiB

            For more information, try '--help'.
        "#]],
    );
    assert_usage_error(
        "vm launch debian --network shop,10.0.0.5",
        expect![[r#"
            error: invalid value 'shop,10.0.0.5' for '--network <NETWORK[,address=ADDRESS][,mac=MAC][,group=GROUP]>': expected a network, followed by options for its port, such as shop or shop,address=10.0.0.5,group=web

            For more information, try '--help'.
        "#]],
    );
    assert_usage_error(
        "vm stop web --timeout 90",
        expect![[r#"
            error: invalid value '90' for '--timeout <DURATION>': expected a number of seconds, minutes, hours or days, such as 30s, 10m, 2h or 7d

            For more information, try '--help'.
        "#]],
    );
}

#[test]
fn missing_plasmavmc_endpoint_suggests_context_update() {
    for args in [
        "vm list",
        "vm launch debian",
        "vm launch debian web --cpus 2 --memory 2G --disk 20G --network shop,address=10.0.0.5 --port web --key ada",
        "vm launch volume:data rescue --no-network --node host-1 --zone a --group web --tag team=shop --off",
        "vm show web",
        "vm start web --no-wait",
        "vm stop web --now",
        "vm restart web --timeout 90s",
        "vm pause web",
        "vm resume web",
        "vm resize web --cpus 4 --memory 4G --disk 40G",
        "vm update web --name shop --recovers true --tag team=shop",
        "vm delete web --yes",
        "vm log web --follow --last 4K",
        "vm console web",
        "vm exec web -- ls -l /",
        "vm snapshot create web before",
        "vm snapshot restore before",
        "vm volume attach data web",
        "vm volume grow data 200G",
        "vm key import",
        "vm group create web --rule apart --place zone --soft",
        "vm move web",
        "vm move web host-2 --now",
        "vm node cordon host-1",
        "vm node drain host-1",
        "image import disk.qcow2 --public",
        "image import vmlinuz --initrd initrd.img --kernel-arguments console=ttyS0",
        "image list",
        "image delete debian",
    ] {
        assert_usage_error(
            args,
            expect![[r#"
                error: the context has no PlasmaVMC; add it: photon context update NAME --plasmavmc-endpoint URL
            "#]],
        );
    }
}

#[test]
fn missing_or_conflicting_arguments_are_rejected() {
    for args in ["vm resize web", "vm launch debian --no-network --network shop", "vm exec web", "vm launch"]
    {
        let stderr = run_rejected(&Home::new(), args).stderr;
        assert!(stderr.contains("try '--help'") && !stderr.contains("PlasmaVMC"), "{args}: {stderr}");
    }
}

#[test]
fn subcommand_help_shows_project_flag_and_examples() {
    let help = Home::new().run_ok(&["vm", "volume", "create", "--help"]);
    assert!(help.contains("--project <NAME>"), "{help}");
    let examples = Home::new().run_ok(&["image", "import", "--help"]);
    assert!(examples.contains("photon image import - --name alpine"), "{examples}");
}
