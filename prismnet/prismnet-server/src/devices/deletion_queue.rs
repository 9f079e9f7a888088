//! Deletes interfaces in the background, because the kernel needs about 30 ms for each. A queued interface is
//! set down and renamed immediately, which stops its traffic and frees its name.

use std::{
    collections::BTreeSet,
    io, mem,
    thread::{self, JoinHandle},
};

use photon_runtime::errors::chain;
use rtnetlink::{LinkUnspec, packet_route::RouteNetlinkMessage};

use super::{
    links::Links,
    netlink::{Netlink, ignore_enodev},
};

/// The kernel deletes a batch almost as fast as one interface, but a large batch blocks other network
/// configuration.
const BATCH_SIZE: usize = 8;

/// Interfaces that are pending deletion.
#[derive(Debug, Default)]
pub(super) struct DeletionQueue {
    /// The indexes of all queued interfaces, until the kernel reports them as deleted.
    pub(super) deleting: BTreeSet<u32>,
    /// The indexes not yet handed to a worker.
    queued: Vec<u32>,
    worker: Option<JoinHandle<()>>,
}

impl DeletionQueue {
    /// Sets an interface down, renames it and queues it for [`DeletionQueue::start_worker`]. Returns its new
    /// name.
    pub(super) fn enqueue(&mut self, netlink: &mut Netlink, index: u32) -> io::Result<String> {
        let mut change = |link| ignore_enodev(netlink.execute(RouteNetlinkMessage::SetLink(link), 0));
        // Older kernels cannot rename an interface that is up.
        change(LinkUnspec::new_with_ifindex(index).down().build())?;
        let name = format!("pnx{index:x}");
        change(LinkUnspec::new_with_ifindex(index).name(name.as_str()).build())?;
        self.deleting.insert(index);
        self.queued.push(index);
        Ok(name)
    }

    /// Starts a thread that deletes the queued interfaces, unless one is running. No other interface may be
    /// in `deletion_group`.
    pub(super) fn start_worker(&mut self, deletion_group: u32) -> io::Result<()> {
        if self.queued.is_empty() || self.worker.as_ref().is_some_and(|worker| !worker.is_finished()) {
            return Ok(());
        }
        let mut netlink = Netlink::open()?;
        let queued = mem::take(&mut self.queued);
        let work = move || {
            for batch in queued.chunks(BATCH_SIZE) {
                if let Err(error) = delete(&mut netlink, batch, deletion_group) {
                    tracing::warn!(error = %chain(&error), "could not remove unused interfaces");
                }
            }
        };
        self.worker = Some(thread::Builder::new().name("link-deletion".to_owned()).spawn(work)?);
        Ok(())
    }

    /// Waits until all queued interfaces are deleted. Returns whether there were any.
    pub(super) fn wait(&mut self, deletion_group: u32) -> io::Result<bool> {
        let mut had_work = false;
        loop {
            if let Some(worker) = self.worker.take() {
                had_work = true;
                worker.join().map_err(|_panic| io::Error::other("the thread has panicked"))?;
            }
            if self.queued.is_empty() {
                return Ok(had_work);
            }
            self.start_worker(deletion_group)?;
        }
    }

    /// Stops tracking interfaces that no longer exist.
    pub(super) fn prune(&mut self, links: &Links) {
        self.deleting.retain(|index| links.contains(*index));
    }
}

fn delete(netlink: &mut Netlink, batch: &[u32], deletion_group: u32) -> io::Result<()> {
    for index in batch {
        let set_group = LinkUnspec::new_with_ifindex(*index).link_group(deletion_group).build();
        ignore_enodev(netlink.execute(RouteNetlinkMessage::SetLink(set_group), 0))?;
    }
    let whole_group = LinkUnspec::new_with_ifindex(0).link_group(deletion_group).build();
    ignore_enodev(netlink.execute(RouteNetlinkMessage::DelLink(whole_group), 0))
}
