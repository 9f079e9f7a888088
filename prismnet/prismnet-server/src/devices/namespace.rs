//! The end of a port that is in a network namespace: an interface with the port's addresses and routes.
//!
//! What others have given to the interface stays, such as another name: addresses and routes of PrismNET's are marked, and only those ever go.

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
use crate::plan::Plug;

/// A network namespace that is open.
#[derive(Debug)]
pub(super) struct Namespace {
    file: File,
    path: String,
}

/// Which namespace it is, whatever its file is called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity(u64, u64);

/// Which namespace a file leads to at the moment; `None`: to none.
pub(super) fn identity(path: &str) -> Option<Identity> {
    fs::metadata(path).ok().map(|about| Identity(about.dev(), about.ino()))
}

impl Namespace {
    /// Opens a namespace by its file.
    pub(super) fn open(path: &str) -> Result<Self, DeviceError> {
        // Whatever else the file may be, such as a pipe that nobody writes to, no other port waits for it.
        let opened = OpenOptions::new().read(true).custom_flags(nix::libc::O_NONBLOCK).open(path);
        let opened = opened.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => DeviceError::NoNamespace(path.to_owned()),
            _ => DeviceError::Closed(path.to_owned(), error),
        });
        Ok(Self { file: opened?, path: path.to_owned() })
    }

    /// Makes one that is there for as long as this is. `place` is what people are told of it.
    pub(super) fn create(place: &str) -> io::Result<Self> {
        let creator = thread::Builder::new().name("namespace".to_owned()).spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            File::open("/proc/thread-self/ns/net")
        })?;
        let created =
            creator.join().unwrap_or_else(|_panic| Err(io::Error::other("the thread has panicked")));
        Ok(Self { file: created?, path: place.to_owned() })
    }

    /// By which the kernel is told where to put an interface.
    pub(super) fn descriptor(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    /// Does something on a thread that has entered the namespace, and ends.
    pub(super) fn visit<T: Send>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send,
    ) -> Result<T, DeviceError> {
        let visited = thread::scope(|scope| {
            let visitor = thread::Builder::new().name("namespace".to_owned());
            let visitor = visitor.spawn_scoped(scope, || {
                setns(&self.file, CloneFlags::CLONE_NEWNET)?;
                work()
            })?;
            visitor.join().unwrap_or_else(|_panic| Err(io::Error::other("the thread has panicked")))
        });
        visited.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => DeviceError::NotNamespace(self.path.clone()),
            _ => DeviceError::Closed(self.path.clone(), error),
        })
    }

    /// Whether the other end of an interface of the machine is there.
    pub(super) fn has(&self, interface: &str, other: u32) -> Result<bool, DeviceError> {
        let mut kernel = self.visit(Netlink::open)?;
        Ok(end(&mut kernel, interface, other).is_ok())
    }

    /// Gives the interface that is the other end of one of the machine's all that the port has, and puts it up.
    pub(super) fn settle(&self, interface: &str, other: u32, plug: &Plug) -> Result<(), DeviceError> {
        let mut kernel = self.visit(Netlink::open)?;
        let failed = |error| DeviceError::Change(interface.to_owned(), error);
        let link = end(&mut kernel, interface, other).map_err(failed)?;
        let change = LinkUnspec::new_with_index(link.index).address(plug.mac.0.to_vec()).mtu(plug.mtu.into());
        kernel.order(RouteNetlinkMessage::SetLink(change.build()), 0).map_err(failed)?;
        let had = addressing::addresses(&mut kernel, link.index).map_err(failed)?;
        for address in plug.addresses.difference(&had) {
            let refused = |error| DeviceError::Address(interface.to_owned(), *address, error);
            match addressing::add_address(&mut kernel, link.index, *address) {
                // Somebody has switched IPv6 off for whatever comes into the namespace, as Docker does.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied && is_ipv6(*address) => {
                    self.allow_ipv6(interface)?;
                    addressing::add_address(&mut kernel, link.index, *address).map_err(refused)?;
                }
                added => added.map_err(refused)?,
            }
        }
        for address in had.difference(&plug.addresses) {
            addressing::remove_address(&mut kernel, link.index, *address).map_err(failed)?;
        }
        let up = LinkUnspec::new_with_index(link.index).up().build();
        kernel.order(RouteNetlinkMessage::SetLink(up), 0).map_err(failed)?;
        let had = addressing::routes(&mut kernel, link.index).map_err(failed)?;
        for (destination, next_hop) in had.iter().filter(|(to, _)| !plug.routes.contains_key(*to)) {
            addressing::remove_route(&mut kernel, link.index, *destination, *next_hop).map_err(failed)?;
        }
        for (destination, next_hop) in &plug.routes {
            if had.get(destination) != Some(next_hop) {
                let refused = |error| DeviceError::Route(interface.to_owned(), *destination, error);
                addressing::put_route(&mut kernel, link.index, *destination, *next_hop).map_err(refused)?;
            }
        }
        Ok(())
    }

    fn allow_ipv6(&self, interface: &str) -> Result<(), DeviceError> {
        let switch = Path::new("/proc/sys/net/ipv6/conf").join(interface).join("disable_ipv6");
        // If that does not help, the next attempt says what is wrong.
        self.visit(|| {
            drop(fs::write(switch, "0"));
            Ok(())
        })
    }
}

/// The other end of an interface of the machine. Should there be several that look so, it is the one that is called as it was.
pub(super) fn end(kernel: &mut Netlink, interface: &str, other: u32) -> io::Result<Link> {
    let links = Links::read(kernel)?;
    let ends = links.all().filter(|link| link.kind == "veth" && link.other == Some(other));
    let end = ends.max_by_key(|link| link.name == interface);
    end.cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn is_ipv6(address: IpNet) -> bool {
    address.addr().is_ipv6()
}
