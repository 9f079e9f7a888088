//! Configures a port's interface inside a network namespace with the port's addresses and routes.
//!
//! External changes, such as a rename, are preserved. PrismNET marks its own addresses and routes, and
//! removes only those.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::{
        fd::{AsRawFd as _, RawFd},
        unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    },
    path::Path,
    thread,
};

use ipnet::IpNet;
use nix::sched::{CloneFlags, setns, unshare};
use rtnetlink::{LinkUnspec, packet_route::RouteNetlinkMessage};

use super::{
    addressing,
    error::DeviceError,
    links::{Link, Links},
    netlink::Netlink,
};
use crate::plan::LocalPort;

/// An open handle to a network namespace.
#[derive(Debug)]
pub(super) struct Namespace {
    file: File,
    path: String,
}

/// A namespace's device and inode numbers, which identify it regardless of its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NamespaceId(u64, u64);

/// Returns the identity of the namespace currently at `path`, or `None` if the path cannot be read.
pub(super) fn identity(path: &str) -> Option<NamespaceId> {
    fs::metadata(path).ok().map(|metadata| NamespaceId(metadata.dev(), metadata.ino()))
}

impl Namespace {
    /// Opens a namespace by its file.
    pub(super) fn open(path: &str) -> Result<Self, DeviceError> {
        // Open without blocking, so that a path to a FIFO cannot stall the other ports.
        let file = OpenOptions::new().read(true).custom_flags(nix::libc::O_NONBLOCK).open(path);
        let file = file.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => DeviceError::NoNamespace(path.to_owned()),
            _ => DeviceError::EnterNamespace(path.to_owned(), error),
        });
        Ok(Self { file: file?, path: path.to_owned() })
    }

    /// Creates a namespace that lives as long as the handle. `label` stands for its path in error messages.
    pub(super) fn create(label: &str) -> io::Result<Self> {
        let worker = thread::Builder::new().name("namespace".to_owned()).spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            File::open("/proc/thread-self/ns/net")
        })?;
        let file = worker.join().unwrap_or_else(|_panic| Err(io::Error::other("the thread has panicked")));
        Ok(Self { file: file?, path: label.to_owned() })
    }

    /// Returns the file descriptor used to move an interface into the namespace.
    pub(super) fn descriptor(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    /// Runs `work` on a temporary thread inside the namespace.
    pub(super) fn run_inside<T: Send>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send,
    ) -> Result<T, DeviceError> {
        let result = thread::scope(|scope| {
            let worker = thread::Builder::new().name("namespace".to_owned());
            let worker = worker.spawn_scoped(scope, || {
                setns(&self.file, CloneFlags::CLONE_NEWNET)?;
                work()
            })?;
            worker.join().unwrap_or_else(|_panic| Err(io::Error::other("the thread has panicked")))
        });
        result.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => DeviceError::NotNamespace(self.path.clone()),
            _ => DeviceError::EnterNamespace(self.path.clone(), error),
        })
    }

    /// Returns whether the namespace contains the veth peer of the host interface `host_index`.
    pub(super) fn has_peer(&self, interface: &str, host_index: u32) -> Result<bool, DeviceError> {
        let mut netlink = self.run_inside(Netlink::open)?;
        Ok(find_peer(&mut netlink, interface, host_index).is_ok())
    }

    /// Gives the veth peer of `host_index` the port's MAC address, MTU, addresses and routes, and brings it
    /// up.
    pub(super) fn configure_peer(
        &self,
        interface: &str,
        host_index: u32,
        plug: &LocalPort,
    ) -> Result<(), DeviceError> {
        let mut netlink = self.run_inside(Netlink::open)?;
        let configure_error = |error| DeviceError::Configure(interface.to_owned(), error);
        let link = find_peer(&mut netlink, interface, host_index).map_err(configure_error)?;
        let change =
            LinkUnspec::new_with_ifindex(link.index).address(plug.mac.0.to_vec()).mtu(plug.mtu.into());
        netlink.execute(RouteNetlinkMessage::SetLink(change.build()), 0).map_err(configure_error)?;
        let existing = addressing::addresses(&mut netlink, link.index).map_err(configure_error)?;
        for address in plug.addresses.difference(&existing) {
            let address_error = |error| DeviceError::Address(interface.to_owned(), *address, error);
            match addressing::add_address(&mut netlink, link.index, *address) {
                // IPv6 is disabled by default in this namespace, as in Docker's.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied && is_ipv6(*address) => {
                    self.allow_ipv6(interface)?;
                    addressing::add_address(&mut netlink, link.index, *address).map_err(address_error)?;
                }
                result => result.map_err(address_error)?,
            }
        }
        for address in existing.difference(&plug.addresses) {
            addressing::remove_address(&mut netlink, link.index, *address).map_err(configure_error)?;
        }
        let up = LinkUnspec::new_with_ifindex(link.index).up().build();
        netlink.execute(RouteNetlinkMessage::SetLink(up), 0).map_err(configure_error)?;
        let existing = addressing::routes(&mut netlink, link.index).map_err(configure_error)?;
        for (destination, next_hop) in existing.iter().filter(|(to, _)| !plug.routes.contains_key(*to)) {
            addressing::remove_route(&mut netlink, link.index, *destination, *next_hop)
                .map_err(configure_error)?;
        }
        for (destination, next_hop) in &plug.routes {
            if existing.get(destination) != Some(next_hop) {
                let route_error = |error| DeviceError::Route(interface.to_owned(), *destination, error);
                addressing::put_route(&mut netlink, link.index, *destination, *next_hop)
                    .map_err(route_error)?;
            }
        }
        Ok(())
    }

    fn allow_ipv6(&self, interface: &str) -> Result<(), DeviceError> {
        let sysctl = Path::new("/proc/sys/net/ipv6/conf").join(interface).join("disable_ipv6");
        // Ignore errors: the caller's retry reports any remaining problem.
        self.run_inside(|| {
            drop(fs::write(sysctl, "0"));
            Ok(())
        })
    }
}

/// Finds the veth peer of the host interface `host_index`. If several links match, prefers the one named
/// `interface`.
pub(super) fn find_peer(netlink: &mut Netlink, interface: &str, host_index: u32) -> io::Result<Link> {
    let links = Links::read(netlink)?;
    let peers = links.all().filter(|link| link.kind == "veth" && link.peer_or_parent == Some(host_index));
    let peer = peers.max_by_key(|link| link.name == interface);
    peer.cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn is_ipv6(address: IpNet) -> bool {
    address.addr().is_ipv6()
}
