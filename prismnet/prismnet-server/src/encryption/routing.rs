//! Routes VXLAN into the tunnel, and drops it on all other interfaces.
//!
//! The routes and the firewall rules each prevent plain VXLAN from leaving, so flushing one of them leaks
//! nothing. Routes and routing rules have the protocol `kernel`, because systemd-networkd deletes others.

use std::{io, net::IpAddr};

use super::command::{run, run_with_input, tolerate};

const ROUTE_TABLE: u32 = 20_558;
/// Ahead of the rules that VPN clients add.
const RULE_PRIORITY: u32 = 8;
const FILTER_TABLE: &str = "inet prismnet_encryption";

#[derive(Debug)]
pub(super) struct Routing {
    interface: String,
    address: IpAddr,
    vxlan_port: u16,
    /// The firewall table as `nft` listed it after this process had written it.
    listing: Option<String>,
}

impl Routing {
    pub(super) fn new(interface: String, address: IpAddr, vxlan_port: u16) -> Self {
        Self { interface, address, vxlan_port, listing: None }
    }

    /// Checks that the kernel would accept the firewall rules.
    pub(super) async fn check_filter(&self) -> io::Result<()> {
        run_with_input("nft", "--check --file -", &self.ruleset()).await.map(drop)
    }

    /// Drops VXLAN outside the tunnel, in both directions.
    pub(super) async fn ensure_filter(&mut self) -> io::Result<()> {
        let list = format!("--stateless list table {FILTER_TABLE}");
        if self.listing.is_none() || run("nft", &list).await.ok() != self.listing {
            run_with_input("nft", "--file -", &self.ruleset()).await?;
            self.listing = Some(run("nft", &list).await?);
        }
        Ok(())
    }

    /// Adds the tunnel's route, and the rule with which decrypted packets pass `rp_filter`.
    pub(super) async fn ensure_route(&self) -> io::Result<()> {
        let Self { interface, address, vxlan_port, .. } = self;
        self.ip(&format!("route replace default dev {interface} src {address} metric 1")).await?;
        // The reverse-path check ignores ports if all rules with ports have `iif lo`.
        self.add_rule(&format!("from {address} sport {vxlan_port}")).await
    }

    /// Sends the node's own VXLAN packets into the tunnel, or discards them if it is missing.
    pub(super) async fn ensure_redirect(&self) -> io::Result<()> {
        self.ip("route replace blackhole default metric 2").await?;
        self.add_rule(&format!("iif lo dport {}", self.vxlan_port)).await
    }

    pub(super) async fn remove(&self) -> io::Result<()> {
        // If a tool is not installed, it cannot have added anything to remove.
        let missing = "is not installed";
        let delete = format!("add table {FILTER_TABLE}; delete table {FILTER_TABLE}");
        tolerate(run("nft", &delete).await, missing)?;
        tolerate(self.ip("rule flush").await, missing)?;
        // This fails if the table was never created. Without the rules, its routes have no effect.
        drop(self.ip("route flush").await);
        self.remove_other_family().await;
        Ok(())
    }

    /// Removes the rules and routes that served the node's earlier addresses.
    pub(super) async fn remove_obsolete(&self) -> io::Result<()> {
        self.remove_other_family().await;
        let listing = self.ip("rule list").await?;
        for source in rule_sources(&listing).filter(|source| *source != self.address) {
            self.ip(&format!("rule delete priority {RULE_PRIORITY} from {source}")).await?;
        }
        Ok(())
    }

    async fn remove_other_family(&self) {
        for command in ["rule flush", "route flush"] {
            // This fails if the kernel lacks the family, or the table was never created.
            drop(ip(!self.address.is_ipv4(), command).await);
        }
    }

    /// Packets from the VXLAN port are dropped too: a local UDP service would send its reply to such a
    /// forged packet through the tunnel, where it would pass as this node's VXLAN.
    ///
    /// ICMP errors about VXLAN are dropped, because they would quote the decrypted packet on the LAN. The
    /// offsets are those of the quoted protocol and destination port, in bits.
    fn ruleset(&self) -> String {
        let Self { interface, vxlan_port, .. } = self;
        format!(
            r#"add table {FILTER_TABLE}
            delete table {FILTER_TABLE}
            table {FILTER_TABLE} {{
                chain input {{
                    type filter hook input priority raw;
                    udp dport {vxlan_port} iifname != "{interface}" counter drop
                    udp sport {vxlan_port} iifname != "{interface}" counter drop
                }}
                chain output {{
                    type filter hook output priority raw;
                    udp dport {vxlan_port} oifname != "{interface}" counter drop
                    icmp type {{ 3, 5, 11, 12 }} @th,136,8 17 @th,240,16 {vxlan_port} counter drop
                    icmpv6 type 1-4 @th,112,8 17 @th,400,16 {vxlan_port} counter drop
                }}
                chain forward {{
                    type filter hook forward priority raw;
                    iifname "{interface}" counter drop
                }}
            }}
            "#
        )
    }

    async fn add_rule(&self, selector: &str) -> io::Result<()> {
        let result = self.ip(&format!("rule add priority {RULE_PRIORITY} ipproto 17 {selector}")).await;
        tolerate(result, "File exists")
    }

    async fn ip(&self, command: &str) -> io::Result<String> {
        ip(self.address.is_ipv4(), command).await
    }
}

async fn ip(is_ipv4: bool, command: &str) -> io::Result<String> {
    let family = if is_ipv4 { "-4" } else { "-6" };
    run("ip", &format!("{family} {command} table {ROUTE_TABLE} protocol kernel")).await
}

/// Parses lines such as `8: from 192.0.2.1 ipproto udp sport 4789 lookup 20558`.
fn rule_sources(listing: &str) -> impl Iterator<Item = IpAddr> {
    listing.lines().filter_map(|line| line.split_whitespace().nth(2)?.parse().ok())
}
