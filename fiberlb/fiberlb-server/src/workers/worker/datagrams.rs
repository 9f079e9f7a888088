//! A worker's part in listeners for UDP.

use std::rc::Rc;

use tokio::{net::UdpSocket, task::spawn_local};

use super::{Worker, keep};
use crate::{
    plan::Plan,
    proxy::{Frontend, udp},
    workers::datagrams::BoundUdp,
};

impl Worker {
    /// Opens new doors before it closes old ones.
    pub(super) fn serve_datagrams(&mut self, plan: &Plan, sockets: Vec<BoundUdp>) {
        for (address, socket) in sockets {
            let Some(listener) = plan.datagrams.get(&address) else { continue };
            match UdpSocket::from_std(socket) {
                Ok(socket) => {
                    // There are several sockets if the process before this one had more workers.
                    let open = || Frontend::new(address.port(), self.routes.route(listener));
                    let door = self.hatches.entry(address).or_insert_with(open);
                    let served = udp::serve(socket, Rc::clone(door), door.enter(), Rc::clone(&self.worker));
                    drop(spawn_local(served));
                }
                Err(error) => {
                    tracing::error!(%address, %error, "one worker cannot receive datagrams; the others do")
                }
            }
        }
        let Self { worker, routes, hatches, closed, .. } = self;
        hatches.retain(|address, door| keep(door, plan.datagrams.get(address), worker, routes, closed));
    }
}
