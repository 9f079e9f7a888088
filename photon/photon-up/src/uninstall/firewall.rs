//! Removes PrismNET's rules from nftables, iptables and firewalld.
//!
//! A failed query means that the tool or its kernel support is missing, so that it has added no rules.

use std::path::Path;

use anyhow::Result;

use super::running::is_shared;
use crate::install::{command_output, run_command};

const TABLES: [&str; 3] = ["table ip prismnet", "table inet prismnet_encryption", "table ip prismnet_guard"];
const IPTABLES_RULES: [[&str; 3]; 3] =
    [["FORWARD", "-i", NAT_LINK], ["FORWARD", "-o", NAT_LINK], ["INPUT", "-i", BALANCER_LINKS]];
const NAT_LINK: &str = "pnh20000ffe";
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
    for [chain, direction, link] in IPTABLES_RULES {
        let iptables = |command| {
            run_command("iptables", &["--wait", "30", command, chain, direction, link, "-j", "ACCEPT"])
        };
        while iptables("--check").is_ok() {
            iptables("--delete")?;
        }
    }
    Ok(())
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
