//! `photon vm` and `photon image` with wrong words: what is wrong is said before anybody is asked.

use expect_test::{Expect, expect};

use crate::photon::{Ended, Home};

/// How a command ends where there is no PlasmaVMC. It must have been refused.
fn ended(home: &Home, words: &str) -> Ended {
    home.must(&["context", "set", "test", "--ca", "ca.crt", "--token-file", "ada.token"]);
    let words: Vec<&str> = words.split(' ').collect();
    let ended = home.photon(&words);
    assert_eq!((ended.code, ended.stdout.as_str()), (64, ""), "{words:?}: {}", ended.stderr);
    ended
}

fn refused(words: &str, expected: Expect) {
    expected.assert_eq(&ended(&Home::new(), words).stderr);
}

#[test]
fn sizes_and_networks_are_read_before_anybody_is_asked() {
    refused(
        "vm launch debian --memory much",
        expect![[r#"
            error: invalid value 'much' for '--memory <SIZE>': expected a size such as 512M or 2G; a number alone is in MiB

            For more information, try '--help'.
        "#]],
    );
    refused(
        "vm volume create data --size 0",
        expect![[r#"
            error: invalid value '0' for '--size <SIZE>': expected a size such as 20G or 1.5TiB; a number alone is in GiB

            For more information, try '--help'.
        "#]],
    );
    refused(
        "vm launch debian --network shop,10.0.0.5",
        expect![[r#"
            error: invalid value 'shop,10.0.0.5' for '--network <NETWORK[,address=ADDRESS][,group=GROUP]>': expected a network, followed by options for its port, such as shop or shop,address=10.0.0.5,group=web

            For more information, try '--help'.
        "#]],
    );
    refused(
        "vm stop web --patience 90",
        expect![[r#"
            error: invalid value '90' for '--patience <TIME>': expected a number of seconds, minutes, hours or days, such as 30s, 10m, 2h or 7d

            For more information, try '--help'.
        "#]],
    );
}

#[test]
fn context_without_plasmavmc_says_how_it_gets_one() {
    for words in [
        "vm list",
        "vm launch debian",
        "vm launch debian web --cpus 2 --memory 2G --disk 20G --network shop,address=10.0.0.5 --port web --key ada",
        "vm launch volume:data rescue --no-network --machine host-1 --zone a --group web --tag team=shop --off",
        "vm show web",
        "vm start web --no-wait",
        "vm stop web --now",
        "vm restart web --patience 90s",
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
        "vm machine cordon host-1",
        "vm machine drain host-1",
        "image import disk.qcow2 --public",
        "image import vmlinuz --initrd initrd.img --kernel-arguments console=ttyS0",
        "image list",
        "image delete debian",
    ] {
        refused(
            words,
            expect![[r#"
                error: the context has no PlasmaVMC; add it: photon context update NAME --plasmavmc-endpoint URL
            "#]],
        );
    }
}

#[test]
fn instance_gets_something_new() {
    for words in ["vm resize web", "vm launch debian --no-network --network shop", "vm exec web", "vm launch"]
    {
        let told = ended(&Home::new(), words).stderr;
        assert!(told.contains("try '--help'") && !told.contains("PlasmaVMC"), "{words}: {told}");
    }
}

#[test]
fn project_can_be_named_anywhere() {
    let help = Home::new().must(&["vm", "volume", "create", "--help"]);
    assert!(help.contains("--project <NAME>"), "{help}");
    let examples = Home::new().must(&["image", "import", "--help"]);
    assert!(examples.contains("photon image import - --name alpine"), "{examples}");
}
