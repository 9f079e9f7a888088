//! Leases in ChainFire, which settle who keeps an address. Nobody waits for them: without ChainFire, the machines go by what they hear.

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

/// Before the key of each address.
const PREFIX: &str = "/holders/fiberlb/";
/// ChainFire may give some more.
const TTL_S: i64 = 3;
const RENEWED_EVERY: Duration = Duration::from_secs(1);
const FAREWELL_AT_MOST: Duration = Duration::from_secs(2);

/// Whose the lease of each address is.
pub(super) type LeaseTable = BTreeMap<IpAddr, Lease>;

#[derive(Debug)]
pub(super) struct Leases {
    client: Client,
    machine: String,
    lease: Option<i64>,
    own: BTreeSet<IpAddr>,
}

fn key(address: IpAddr) -> String {
    format!("{PREFIX}{address}")
}

impl Leases {
    pub(super) fn new(client: Client, machine: String) -> Self {
        Self { client, machine, lease: None, own: BTreeSet::new() }
    }

    /// Claims the addresses that are disputed, again and again, and tells whose they are.
    pub(super) async fn run(
        &mut self,
        mut disputed: watch::Receiver<BTreeSet<IpAddr>>,
        told: &watch::Sender<LeaseTable>,
    ) -> Infallible {
        loop {
            let addresses = disputed.borrow_and_update().clone();
            match self.claim(&addresses).await {
                Ok(found) => drop(told.send_replace(found)),
                Err(error) => {
                    tracing::debug!(error = %chain(&error), "could not check whose the addresses are");
                    // Whoever was another machine's stays so: two that have it are worse than none that asks.
                    told.send_modify(|told| told.retain(|_, lease| *lease == Lease::Others));
                }
            }
            // A machine that takes an address claims it at once.
            drop(timeout(RENEWED_EVERY, disputed.changed()).await);
        }
    }

    async fn claim(&mut self, addresses: &BTreeSet<IpAddr>) -> Result<LeaseTable, Error> {
        let mut told = LeaseTable::new();
        if addresses.is_empty() && self.own.is_empty() {
            return Ok(told);
        }
        let lease = self.renew().await?;
        while let Some(left) = self.own.difference(addresses).next().copied() {
            self.client.give_up(&key(left), &self.machine).await?;
            self.own.remove(&left);
        }
        for address in addresses {
            let mut holder = self.client.claim(&key(*address), &self.machine, lease).await?;
            if holder == self.machine && !self.own.contains(address) {
                // It may be under the lease of the process before this one, which ends soon.
                self.client.give_up(&key(*address), &self.machine).await?;
                holder = self.client.claim(&key(*address), &self.machine, lease).await?;
            }
            let is_own = holder == self.machine;
            if is_own {
                self.own.insert(*address);
            }
            told.insert(*address, if is_own { Lease::Own } else { Lease::Others });
        }
        Ok(told)
    }

    /// The lease of this process, made anew if it has ended.
    async fn renew(&mut self) -> Result<i64, Error> {
        if let Some(lease) = self.lease {
            match self.client.keep_alive(lease).renew().await {
                Ok(_left) => return Ok(lease),
                Err(Error::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let (lease, _ttl_s) = self.client.grant(TTL_S).await?;
        self.lease = Some(lease);
        Ok(lease)
    }

    /// Gives up everything.
    pub(super) async fn end(self) {
        if let Some(lease) = self.lease {
            // Otherwise it ends by itself.
            drop(timeout(FAREWELL_AT_MOST, self.client.revoke(lease)).await);
        }
    }
}
