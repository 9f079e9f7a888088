//! Scripted actions and faults.

use std::time::Duration;

use chainfire_gossip::Gossip;
use rand::RngExt as _;

use super::{
    net::Block,
    node::{Node, metadata},
    report::Kill,
    world::{SimEvent, World},
};

/// How long a leaving node keeps announcing its departure. Matches the driver.
const LEAVE_DURATION: Duration = Duration::from_millis(500);

/// A scripted action.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    /// Kills a random healthy node.
    Kill,
    /// Sets or clears the network fault.
    Block(Option<Block>),
    /// Restarts a node with the given generation.
    Restart { node: usize, generation: u64 },
    /// Changes a node's metadata.
    Rename(usize),
    /// Starts a graceful leave.
    Leave(usize),
    /// Stops a node's process.
    Stop(usize),
}

impl World {
    pub(crate) fn apply_action(&mut self, action: Action) {
        match action {
            Action::Kill => self.kill(),
            Action::Block(block) => self.net.block = block,
            Action::Restart { node, generation } => {
                self.nodes[node] = Node::new(node, generation, &mut self.net.rng);
                self.call(node, None, Gossip::begin);
            }
            Action::Rename(node) => {
                let renamed = metadata(node, "renamed");
                self.nodes[node].metadata = renamed.clone();
                self.nodes[node].gossip.set_metadata(renamed);
            }
            Action::Leave(node) => {
                self.nodes[node].left = true;
                self.call(node, None, Gossip::leave);
                self.schedule_after(LEAVE_DURATION, SimEvent::Action(Action::Stop(node)));
            }
            Action::Stop(node) => self.nodes[node].alive = false,
        }
    }

    fn kill(&mut self) {
        let candidates = self.healthy().into_iter().collect::<Vec<_>>();
        let node = candidates[self.net.rng.random_range(0..candidates.len())];
        self.nodes[node].alive = false;
        let unknown = Duration::MAX;
        self.report.kills.push(Kill { node, at: self.now, known_after: unknown, marked_after: unknown });
    }

    pub(crate) fn freeze(&mut self, node: usize) {
        let until = self.now + self.random_duration(300, 6000);
        self.nodes[node].frozen_since = Some(self.now);
        self.nodes[node].frozen_until = Some(until);
        self.schedule_at(until, SimEvent::Thaw(node));
    }

    /// Resumes a frozen node. It randomly handles either its timers or its queued packets first.
    pub(crate) fn thaw(&mut self, node: usize) {
        self.nodes[node].frozen_since = None;
        self.nodes[node].frozen_until = None;
        let timers_first = self.net.rng.random::<bool>();
        if timers_first {
            self.call(node, None, Gossip::wake);
        }
        for packet in std::mem::take(&mut self.nodes[node].inbox) {
            self.receive(node, packet);
        }
        self.call(node, None, Gossip::wake);
        let delay = self.random_duration(1000, 4000);
        self.schedule_after(delay, SimEvent::Freeze(node));
    }
}
