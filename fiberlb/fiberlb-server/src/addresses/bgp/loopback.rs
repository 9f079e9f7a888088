//! Assigns the anycast addresses to the loopback interface.
//!
//! Each address has a lifetime of a few seconds and is renewed while it is served, so the kernel removes the
//! addresses of a killed process. Permanent addresses were not added by FiberLB and are never modified.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    time::Duration,
};

use super::super::netlink;

/// The loopback interface's index, which is the same on every host (`LOOPBACK_IFINDEX`).
const INTERFACE: u32 = 1;
const ADDRESS_LIFETIME_S: u32 = 10;
pub(super) const RENEW_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Loopback {
    /// The served addresses, each with whether it is one of our expiring ones instead of a permanent one.
    assigned: BTreeMap<IpAddr, bool>,
    /// The addresses that could not be added. Each failure is logged once.
    failed: BTreeSet<IpAddr>,
}

/// The expiring addresses on the interface, regardless of which process added them.
pub(super) fn expiring_addresses() -> io::Result<BTreeSet<IpAddr>> {
    let existing = netlink::list(INTERFACE)?;
    Ok(existing.into_iter().filter_map(|(address, is_expiring)| is_expiring.then_some(address)).collect())
}

impl Loopback {
    /// Adds the `desired` addresses and removes our others. If `is_due`, also renews the existing ones.
    pub(super) fn reconcile(&mut self, desired: &BTreeSet<IpAddr>, is_due: bool) {
        for (address, is_expiring) in self.assigned.extract_if(.., |address, _| !desired.contains(address)) {
            if is_expiring && let Err(error) = netlink::remove(INTERFACE, address) {
                tracing::warn!(%address, %error, "could not remove an address from loopback; it will expire");
            }
        }
        self.failed.retain(|address| desired.contains(address));
        let is_current = |address: &IpAddr| !is_due && self.assigned.contains_key(address);
        let due: Vec<IpAddr> = desired.iter().copied().filter(|address| !is_current(address)).collect();
        if due.is_empty() {
            return;
        }
        let existing = match netlink::list(INTERFACE) {
            Ok(existing) => existing,
            // Permanent addresses cannot be identified without the list, so change nothing until the next
            // call.
            Err(error) => {
                tracing::warn!(%error, "could not list the loopback addresses");
                return;
            }
        };
        for address in due {
            let result = match existing.get(&address) {
                Some(false) => Ok(false),
                _ => netlink::renew(INTERFACE, address, ADDRESS_LIFETIME_S).map(|()| true),
            };
            self.record_result(address, result);
        }
    }

    fn record_result(&mut self, address: IpAddr, result: io::Result<bool>) {
        match result {
            Ok(is_expiring) => {
                self.assigned.insert(address, is_expiring);
                self.failed.remove(&address);
            }
            Err(error) => {
                self.assigned.remove(&address);
                if self.failed.insert(address) {
                    tracing::warn!(%address, %error, "could not add an address to loopback; CAP_NET_ADMIN is required");
                }
            }
        }
    }

    /// The served addresses that are on the interface.
    pub(super) fn assigned(&self) -> BTreeSet<IpAddr> {
        self.assigned.keys().copied().collect()
    }
}
