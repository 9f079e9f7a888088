//! Admits PrismNET's traffic in firewalld.

use std::{io, sync::Arc, time::Duration};

use photon_runtime::next_tick;
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, timeout_at},
};

use super::{has_nat, host_links, nftables};
use crate::{
    encryption::command::{run, run_with_timeout},
    plan::Plan,
};

const INTERVAL: Duration = Duration::from_secs(5);
/// On a busy host, one call of `firewall-cmd` can take over ten seconds. A retry repeats all of them.
const FIREWALLD_TIMEOUT: Duration = Duration::from_secs(60);
const FIREWALLD_RETRY_DELAY: Duration = Duration::from_secs(30);

/// firewalld's own table may be locked, so it is configured through its API, permanently. That needs root:
/// the systemd unit runs the same commands before it drops privileges. The policy's late priority lets the
/// operator's policies decide first.
const FIREWALLD_SETUP: [&str; 7] = [
    "firewall-cmd -q --permanent --new-policy prismnet || true",
    "firewall-cmd -q --permanent --policy prismnet --set-priority 32000",
    "firewall-cmd -q --permanent --policy prismnet --add-ingress-zone ANY",
    "firewall-cmd -q --permanent --policy prismnet --add-egress-zone ANY",
    "firewall-cmd -q --permanent --policy prismnet \
     --add-rich-rule \"rule family=ipv4 source address=198.19.255.254 accept\"",
    "firewall-cmd -q --permanent --zone trusted --add-interface pnh21+",
    "firewall-cmd -q --zone trusted --query-interface pnh21+ || firewall-cmd -q --reload",
];

/// The policy can match only the guests' source address, so that must not be accepted from other links.
const GUARD_RULE: &str = "ip saddr 198.19.255.254 iifname != \"pnh20000ffe\" drop";
const GUARD_CHAIN: &str = "ip prismnet_guard forward";

#[derive(Debug, Default)]
pub(super) struct Firewall {
    firewalld_tried_at: Option<Instant>,
}

impl Firewall {
    pub(super) async fn run(mut self, mut plans: watch::Receiver<Arc<Plan>>) {
        let needs_rules = |plan: &Plan| has_nat(plan) || host_links(plan).any(|link| link.is_vip());
        loop {
            let is_needed = needs_rules(&plans.borrow());
            if let Err(error) = self.ensure_firewalld(is_needed).await {
                tracing::warn!(%error, "could not configure firewalld");
            }
            let change = plans.wait_for(|plan| needs_rules(plan) != is_needed);
            if matches!(timeout_at(next_tick(INTERVAL).deadline(), change).await, Ok(Err(_))) {
                return;
            }
        }
    }

    async fn ensure_firewalld(&mut self, is_needed: bool) -> io::Result<()> {
        // The table also proves that firewalld manages this network namespace.
        if matches!(spawn_blocking(|| nftables::has_inet_table("firewalld")).await, Ok(Ok(false))) {
            return Ok(());
        }
        let Ok(rules) = run("nft", "--terse list table inet firewalld").await else { return Ok(()) };
        let guard = run("nft", &format!("list chain {GUARD_CHAIN}")).await;
        if !guard.is_ok_and(|listing| listing.contains(GUARD_RULE)) {
            let commands = format!(
                "add table ip prismnet_guard; \
                 add chain {GUARD_CHAIN} {{ type filter hook forward priority filter; }}; \
                 flush chain {GUARD_CHAIN}; add rule {GUARD_CHAIN} {GUARD_RULE}"
            );
            run("nft", &commands).await?;
        }
        let is_due = self.firewalld_tried_at.is_none_or(|time| time.elapsed() >= FIREWALLD_RETRY_DELAY);
        if is_needed && is_due && !rules.contains("pnh21*") {
            self.firewalld_tried_at = Some(Instant::now());
            for command in FIREWALLD_SETUP {
                run_with_timeout("sh", "", command, FIREWALLD_TIMEOUT).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use prismnet_fabric::reserved::NAT_NETWORK;
    use prismnet_proto::hosts::{ALIASES, alias_interface};

    use super::*;
    use crate::plan::hosts::{NAT_GUESTS, interface_index};

    #[test]
    fn rules_name_the_real_links() {
        let nat_link = interface_index(NAT_NETWORK);
        assert!(GUARD_RULE.contains(&format!("{NAT_GUESTS} iifname != \"pnh{nat_link:08x}\"")));
        assert_eq!(alias_interface((*ALIASES.end()).into()).unwrap() >> 24, 0x21);
        assert_eq!(interface_index(0xff_ffff) >> 24, 0x20);
    }
}
