//! Enables IPv4 forwarding per interface, and remembers in the kernel where PrismNET did so.
//!
//! Any nonzero value enables forwarding, and PrismNET writes 2. On those interfaces, its firewall forwards
//! only replies to guests. When the operator or Docker sets `ip_forward`, the kernel resets all interfaces to
//! 1, and the restriction ends.

use std::{collections::BTreeSet, fs, io, path::PathBuf};

use nix::{libc::RTN_UNICAST, net::if_::if_nametoindex};

use super::{links::Link, netlink::Netlink, routes};

const SETTINGS: &str = "/proc/sys/net/ipv4/conf";
const OFF: &str = "0\n";
const FOR_NAT: &str = "2\n";

/// The interfaces that forward only for NAT.
#[derive(Debug, Default)]
pub(super) struct Forwarding {
    pub(super) interfaces: BTreeSet<u32>,
    /// The paths of the sysctls that are still off.
    pending: Vec<PathBuf>,
}

impl Forwarding {
    /// Finds the interfaces at which replies can arrive, among the routed ones and those of an earlier
    /// search.
    pub(super) fn find(netlink: &mut Netlink, earlier: &BTreeSet<u32>) -> io::Result<Self> {
        let mut candidates = earlier.clone();
        for route in routes::read(netlink)? {
            if route.kind == RTN_UNICAST && route.destination.addr().is_ipv4() {
                candidates.extend(route.interfaces);
            }
        }
        let mut forwarding = Self::default();
        for index in candidates {
            // The interface may have been deleted since.
            let Ok(link) = Link::find_by_index(netlink, index) else { continue };
            let path = PathBuf::from(SETTINGS).join(link.name).join("forwarding");
            match fs::read_to_string(&path).as_deref() {
                Ok(OFF) => forwarding.pending.push(path),
                Ok(FOR_NAT) => {}
                _ => continue,
            }
            forwarding.interfaces.insert(index);
        }
        Ok(forwarding)
    }

    /// Call this after the firewall restricts the interfaces.
    pub(super) fn enable(&self) -> io::Result<()> {
        self.pending.iter().try_for_each(|path| fs::write(path, FOR_NAT))
    }
}

/// Returns the interfaces at which PrismNET has enabled forwarding, with or without routes.
pub(super) fn enabled_interfaces() -> io::Result<BTreeSet<u32>> {
    let mut interfaces = BTreeSet::new();
    for entry in fs::read_dir(SETTINGS)? {
        let entry = entry?;
        if fs::read_to_string(entry.path().join("forwarding")).is_ok_and(|value| value == FOR_NAT) {
            interfaces.extend(if_nametoindex(entry.file_name().as_os_str()).ok());
        }
    }
    Ok(interfaces)
}

/// Disables forwarding wherever PrismNET enabled it.
pub(super) fn disable() -> io::Result<()> {
    for entry in fs::read_dir(SETTINGS)? {
        let path = entry?.path().join("forwarding");
        let is_ours = || fs::read_to_string(&path).is_ok_and(|value| value == FOR_NAT);
        if is_ours() {
            // The write also fails if the interface has just been deleted, as the NAT link is at this time.
            fs::write(&path, OFF).or_else(|error| if is_ours() { Err(error) } else { Ok(()) })?;
        }
    }
    Ok(())
}
