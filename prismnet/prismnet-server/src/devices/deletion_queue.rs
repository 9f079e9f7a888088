//! Interfaces that go: no packet passes any more, and their names are free at once, but it takes the kernel some 30 milliseconds to delete one. So
//! that happens on a thread of its own, and nobody waits for it.

use std::{
    collections::BTreeSet,
    io, mem,
    thread::{self, JoinHandle},
};

use photon_runtime::errors::chain;
use rtnetlink::{LinkUnspec, packet_route::RouteNetlinkMessage};

use super::{
    links::Links,
    netlink::{Netlink, unless_gone},
};

/// The kernel deletes several almost as fast as one. While it deletes too many, nobody else gets anything done.
const AT_ONCE: usize = 8;

/// Interfaces that are going.
#[derive(Debug, Default)]
pub(super) struct DeletionQueue {
    /// By their indices, until the kernel says that they are gone.
    pub(super) buried: BTreeSet<u32>,
    waiting: Vec<u32>,
    digger: Option<JoinHandle<()>>,
}

impl DeletionQueue {
    /// Stops an interface, and returns its new name. It is deleted by [`DeletionQueue::dig`].
    pub(super) fn bury(&mut self, kernel: &mut Netlink, index: u32) -> io::Result<String> {
        let mut change = |link| unless_gone(kernel.order(RouteNetlinkMessage::SetLink(link), 0));
        // Older kernels rename no interface that is up.
        change(LinkUnspec::new_with_index(index).down().build())?;
        let name = format!("pnx{index:x}");
        change(LinkUnspec::new_with_index(index).name(name.as_str()).build())?;
        self.buried.insert(index);
        self.waiting.push(index);
        Ok(name)
    }

    /// Deletes what was buried, beside everything else. `mark` is a group that no other interface is in.
    pub(super) fn dig(&mut self, mark: u32) -> io::Result<()> {
        if self.waiting.is_empty() || self.digger.as_ref().is_some_and(|digger| !digger.is_finished()) {
            return Ok(());
        }
        let (mut kernel, waiting) = (Netlink::open()?, mem::take(&mut self.waiting));
        let work = move || {
            for some in waiting.chunks(AT_ONCE) {
                if let Err(error) = delete(&mut kernel, some, mark) {
                    tracing::warn!(error = %chain(&error), "could not remove unused interfaces");
                }
            }
        };
        self.digger = Some(thread::Builder::new().name("graves".to_owned()).spawn(work)?);
        Ok(())
    }

    /// Waits until everything that was buried is deleted. Returns whether there was anything.
    pub(super) fn wait(&mut self, mark: u32) -> io::Result<bool> {
        let mut is_any = false;
        loop {
            if let Some(digger) = self.digger.take() {
                is_any = true;
                digger.join().map_err(|_panic| io::Error::other("the thread has panicked"))?;
            }
            if self.waiting.is_empty() {
                return Ok(is_any);
            }
            self.dig(mark)?;
        }
    }

    /// Forgets what is gone.
    pub(super) fn learn(&mut self, links: &Links) {
        self.buried.retain(|index| links.has(*index));
    }
}

fn delete(kernel: &mut Netlink, some: &[u32], mark: u32) -> io::Result<()> {
    for index in some {
        let marked = LinkUnspec::new_with_index(*index).link_group(mark).build();
        unless_gone(kernel.order(RouteNetlinkMessage::SetLink(marked), 0))?;
    }
    let all = LinkUnspec::new_with_index(0).link_group(mark).build();
    unless_gone(kernel.order(RouteNetlinkMessage::DelLink(all), 0))
}
