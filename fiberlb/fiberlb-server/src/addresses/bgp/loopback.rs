//! The machine's loopback interface, on which there are the addresses that all machines have.
//!
//! Each address is lent to it for some seconds, and lent again for as long as it is served. So the interface forgets what a process that was
//! killed has left there. What is there for good is somebody else's, and never touched.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    time::Duration,
};

use super::super::netlink;

/// What the kernel calls the interface, on every machine (`LOOPBACK_IFINDEX`).
const INTERFACE: u32 = 1;
const LENT_FOR_S: u32 = 10;
pub(super) const LENT_AGAIN_EVERY: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Loopback {
    /// The addresses that are served, and whether each is lent.
    has: BTreeMap<IpAddr, bool>,
    /// Those that the interface does not take. Each is complained about once.
    refused: BTreeSet<IpAddr>,
}

/// The addresses that are lent to the interface, by whichever process.
pub(super) fn lent() -> io::Result<BTreeSet<IpAddr>> {
    let there = netlink::list(INTERFACE)?;
    Ok(there.into_iter().filter_map(|(address, is_lent)| is_lent.then_some(address)).collect())
}

impl Loopback {
    /// Has the interface have these addresses and no others of ours. `is_due`: it is time to lend them again.
    pub(super) fn keep(&mut self, wanted: &BTreeSet<IpAddr>, is_due: bool) {
        for (address, is_lent) in self.has.extract_if(.., |address, _| !wanted.contains(address)) {
            if is_lent && let Err(error) = netlink::remove(INTERFACE, address) {
                tracing::warn!(%address, %error, "could not remove an address from loopback; it will expire");
            }
        }
        self.refused.retain(|address| wanted.contains(address));
        let is_kept = |address: &IpAddr| !is_due && self.has.contains_key(address);
        let due: Vec<IpAddr> = wanted.iter().copied().filter(|address| !is_kept(address)).collect();
        if due.is_empty() {
            return;
        }
        let there = match netlink::list(INTERFACE) {
            Ok(there) => there,
            // Without knowing whose they are, they are left as they are until the next time.
            Err(error) => {
                tracing::warn!(%error, "could not list the loopback addresses");
                return;
            }
        };
        for address in due {
            let lent = match there.get(&address) {
                Some(false) => Ok(false),
                _ => netlink::renew(INTERFACE, address, LENT_FOR_S).map(|()| true),
            };
            self.note(address, lent);
        }
    }

    fn note(&mut self, address: IpAddr, lent: io::Result<bool>) {
        match lent {
            Ok(is_lent) => {
                self.has.insert(address, is_lent);
                self.refused.remove(&address);
            }
            Err(error) => {
                self.has.remove(&address);
                if self.refused.insert(address) {
                    tracing::warn!(%address, %error, "could not add an address to loopback; CAP_NET_ADMIN is required");
                }
            }
        }
    }

    /// The addresses that are there.
    pub(super) fn has(&self) -> BTreeSet<IpAddr> {
        self.has.keys().copied().collect()
    }
}
