//! ChainFire leases, which decide which node keeps a contested address. Failover never waits for them:
//! without ChainFire, the nodes rely on heartbeats alone.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    net::IpAddr,
    time::Duration,
};

use photon_registry::{Client, Error};
use photon_runtime::errors::chain;
use tokio::{sync::watch, time::timeout};

use super::election::Lease;

/// The key prefix for address holders.
const PREFIX: &str = "/holders/fiberlb/";
/// The requested TTL. ChainFire may grant a longer one.
const TTL_S: i64 = 3;
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
const REVOKE_TIMEOUT: Duration = Duration::from_secs(2);

/// The lease holder of each address.
pub(super) type LeaseTable = BTreeMap<IpAddr, Lease>;

#[derive(Debug)]
pub(super) struct Leases {
    client: Client,
    node: String,
    lease: Option<i64>,
    claimed: BTreeSet<IpAddr>,
}

fn key(address: IpAddr) -> String {
    format!("{PREFIX}{address}")
}

impl Leases {
    pub(super) fn new(client: Client, node: String) -> Self {
        Self { client, node, lease: None, claimed: BTreeSet::new() }
    }

    /// Repeatedly claims the `disputed` addresses, and publishes their holders to `table`.
    pub(super) async fn run(
        &mut self,
        mut disputed: watch::Receiver<BTreeSet<IpAddr>>,
        table: &watch::Sender<LeaseTable>,
    ) -> Infallible {
        loop {
            let addresses = disputed.borrow_and_update().clone();
            match self.claim(&addresses).await {
                Ok(holders) => drop(table.send_replace(holders)),
                Err(error) => {
                    tracing::debug!(error = %chain(&error), "could not check the address leases");
                    // Keep treating other nodes' leases as held: two holders of an address are worse than a
                    // delayed takeover.
                    table.send_modify(|holders| holders.retain(|_, lease| *lease == Lease::OtherNode));
                }
            }
            let is_idle = addresses.is_empty() && self.claimed.is_empty();
            if is_idle && disputed.changed().await.is_ok() {
                continue;
            }
            // Wake early on a change, so that a newly taken address is claimed immediately.
            drop(timeout(RENEW_INTERVAL, disputed.changed()).await);
        }
    }

    async fn claim(&mut self, addresses: &BTreeSet<IpAddr>) -> Result<LeaseTable, Error> {
        let mut table = LeaseTable::new();
        if addresses.is_empty() && self.claimed.is_empty() {
            return Ok(table);
        }
        let lease = self.renew().await?;
        while let Some(released) = self.claimed.difference(addresses).next().copied() {
            self.client.give_up(&key(released), &self.node).await?;
            self.claimed.remove(&released);
        }
        for address in addresses {
            let mut holder = self.client.claim(&key(*address), &self.node, lease).await?;
            if holder == self.node && !self.claimed.contains(address) {
                // The key may be attached to the previous process's lease, which expires soon. Move it to
                // ours.
                self.client.give_up(&key(*address), &self.node).await?;
                holder = self.client.claim(&key(*address), &self.node, lease).await?;
            }
            let is_own = holder == self.node;
            if is_own {
                self.claimed.insert(*address);
            }
            table.insert(*address, if is_own { Lease::Own } else { Lease::OtherNode });
        }
        Ok(table)
    }

    /// Renews this process's lease, or acquires a new one if it has expired.
    async fn renew(&mut self) -> Result<i64, Error> {
        if let Some(lease) = self.lease {
            match self.client.keep_alive(lease).renew().await {
                Ok(_remaining) => return Ok(lease),
                Err(Error::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let (lease, _ttl_s) = self.client.grant(TTL_S).await?;
        self.lease = Some(lease);
        Ok(lease)
    }

    /// Revokes the lease, which releases all claims.
    pub(super) async fn end(self) {
        if let Some(lease) = self.lease {
            // If this fails, the lease expires anyway.
            drop(timeout(REVOKE_TIMEOUT, self.client.revoke(lease)).await);
        }
    }
}
