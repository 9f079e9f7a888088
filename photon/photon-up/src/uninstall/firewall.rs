//! Removes PrismNET's rules from nftables, iptables and firewalld.
//!
//! A failed query means that the tool or its kernel support is missing, so that it has added no rules.

use std::path::Path;

use anyhow::Result;

use super::running::is_shared;
use crate::install::{command_output, run_command};

const TABLES: [&str; 3] = ["table ip prismnet", "table inet prismnet_encryption", "table ip prismnet_guard"];
/// The program, the chain and the match of each rule that accepts.
const IPTABLES_RULES: [(&str, &str, &str); 7] = [
    ("iptables", "INPUT", "-i pnh21+"),
    ("iptables", "FORWARD", "-i pnh20000ffe"),
    ("iptables", "FORWARD", "-o pnh20000ffe"),
    ("iptables", "FORWARD", FROM_BRIDGE_PORT),
    ("iptables", "FORWARD", TO_BRIDGE_PORT),
    ("ip6tables", "FORWARD", FROM_BRIDGE_PORT),
    ("ip6tables", "FORWARD", TO_BRIDGE_PORT),
];
const FROM_BRIDGE_PORT: &str = "-m physdev --physdev-in pnb+ --physdev-is-bridged";
const TO_BRIDGE_PORT: &str = "-m physdev --physdev-out pnb+ --physdev-is-bridged";
/// Marks the tables and chains of iptables-nft that PrismNET has created for those rules.
const COMMENT: &str = "comment \"created by PrismNET\"";
const BALANCER_LINKS: &str = "pnh21+";

pub(super) fn clean() -> Result<()> {
    let listing = command_output("nft", &["list", "tables"]).unwrap_or_default();
    let exists = |table: &str| listing.lines().any(|line| line == table);
    // From another network namespace, `firewall-cmd` would reach the host's daemon.
    if exists("table inet firewalld") || is_shared(Path::new("/proc/1"), "ns/net") {
        // The policy is unsafe without the guard table, so it goes first.
        clean_firewalld()?;
    }
    for table in TABLES.into_iter().filter(|table| exists(table)) {
        run_command("nft", &["delete", table])?;
    }
    for (program, chain, selector) in IPTABLES_RULES {
        delete_rule(program, chain, selector)?;
    }
    ["ip", "ip6"].into_iter().try_for_each(delete_empty_chains)
}

/// Reads the listing, because `--check` would load the kernel modules that a rule needs.
fn delete_rule(program: &str, chain: &str, selector: &str) -> Result<()> {
    let listing = command_output(program, &["--wait", "30", "--list-rules", chain]).unwrap_or_default();
    let rule = format!("-A {chain} {selector} -j ACCEPT");
    let command = format!("--wait 30 --delete {chain} {selector} -j ACCEPT");
    let args: Vec<_> = command.split(' ').collect();
    listing.lines().filter(|line| *line == rule).try_for_each(|_| run_command(program, &args))
}

/// Deletes the chains and the table that PrismNET has created, unless another program uses them.
fn delete_empty_chains(family: &str) -> Result<()> {
    let list = || command_output("nft", &["list", "table", family, "filter"]).unwrap_or_default();
    let listing = list();
    for chain in ["INPUT", "FORWARD"] {
        if is_unused_chain(&listing, chain) {
            run_command("nft", &["delete", "chain", family, "filter", chain])?;
        }
    }
    if list().lines().map(str::trim).skip(1).eq([COMMENT, "}"]) {
        run_command("nft", &["delete", "table", family, "filter"])?;
    }
    Ok(())
}

fn is_unused_chain(listing: &str, chain: &str) -> bool {
    let header = format!("chain {chain} {{");
    let lines = listing.lines().map(str::trim).skip_while(|line| *line != header).skip(1);
    let body: Vec<_> = lines.take_while(|line| *line != "}").collect();
    matches!(body[..], [COMMENT, hook] if hook.ends_with("policy accept;"))
}

fn clean_firewalld() -> Result<()> {
    let run = |args: &[&str]| run_command("firewall-cmd", args);
    if run(&["--state"]).is_err() {
        return Ok(());
    }
    if run(&["--permanent", "--zone=trusted", "--query-interface", BALANCER_LINKS]).is_ok() {
        run(&["--permanent", "--zone=trusted", "--remove-interface", BALANCER_LINKS])?;
    }
    if run(&["--permanent", "--info-policy=prismnet"]).is_ok() {
        run(&["--permanent", "--delete-policy=prismnet"])?;
    }
    if run(&["--info-policy=prismnet"]).is_ok() {
        run(&["--reload"])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chain_is_unused_only_if_ours_empty_and_accepting() {
        let listing = |comment: &str, policy: &str, rule: &str| {
            let hook = format!("type filter hook forward priority filter; policy {policy};");
            let lines = ["table ip filter {", COMMENT, "chain FORWARD {", comment, &hook, rule, "}", "}"];
            lines.into_iter().filter(|line| !line.is_empty()).collect::<Vec<_>>().join("\n\t")
        };
        assert!(is_unused_chain(&listing(COMMENT, "accept", ""), "FORWARD"));
        assert!(!is_unused_chain(&listing(COMMENT, "accept", ""), "INPUT"));
        assert!(!is_unused_chain(&listing("", "accept", ""), "FORWARD"));
        assert!(!is_unused_chain(&listing(COMMENT, "drop", ""), "FORWARD"));
        assert!(!is_unused_chain(&listing(COMMENT, "accept", "counter reject"), "FORWARD"));
    }
}
