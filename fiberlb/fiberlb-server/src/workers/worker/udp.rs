//! A worker's UDP frontends.

use std::rc::Rc;

use tokio::{net::UdpSocket, task::spawn_local};

use super::{Worker, update_or_close};
use crate::{
    plan::Plan,
    proxy::{Frontend, udp},
    workers::udp::BoundUdp,
};

impl Worker {
    /// Applies a plan to the UDP frontends, opening new ones before closing old ones.
    pub(super) fn apply_udp_plan(&mut self, plan: &Plan, sockets: Vec<BoundUdp>) {
        for (address, socket) in sockets {
            let Some(listener) = plan.udp_listeners.get(&address) else { continue };
            match UdpSocket::from_std(socket) {
                Ok(socket) => {
                    // A frontend has several sockets if the previous process had more workers.
                    let open = || Frontend::new(address.port(), self.routes.route(listener));
                    let frontend = self.udp_frontends.entry(address).or_insert_with(open);
                    let task = udp::serve(
                        socket,
                        Rc::clone(frontend),
                        frontend.register_connection(),
                        Rc::clone(&self.context),
                    );
                    drop(spawn_local(task));
                }
                Err(error) => {
                    tracing::error!(%address, %error, "could not register a UDP socket; this worker will not receive on it")
                }
            }
        }
        let Self { context, routes, udp_frontends, closed, .. } = self;
        udp_frontends.retain(|address, frontend| {
            update_or_close(frontend, plan.udp_listeners.get(address), context, routes, closed)
        });
    }
}
