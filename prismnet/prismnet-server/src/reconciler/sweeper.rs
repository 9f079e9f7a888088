//! Removes guests' entries from the host's connection table after their flows expire.
//!
//! Budgets count the program's flows. The host would keep its own entry for up to five days longer, even
//! after the port is deleted.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use prismnet_ebpf::{FlowTable, Kernel};
use prismnet_fabric::reserved::NAT_NETWORK;
use prismnet_proto::hosts::alias_interface;

use crate::{
    devices::{
        DeviceSpecs, DeviceState,
        conntrack::{self, Connection},
    },
    metadata::records::PlugRecord,
    plan::hosts::NAT_GUESTS,
};

const INTERVAL: Duration = Duration::from_secs(3);

/// The interface and address of each load balancer's port, by its alias.
type Vips = BTreeMap<IpAddr, (u32, IpAddr)>;

#[derive(Debug, Default)]
pub(super) struct Sweeper {
    last: Option<(Instant, JoinHandle<()>)>,
}

impl Sweeper {
    /// Starts a sweep in another thread, if one is due.
    pub(super) fn sweep_if_due(
        &mut self,
        kernel: &Kernel,
        specs: &DeviceSpecs,
        device_state: &DeviceState,
    ) -> io::Result<()> {
        let is_due = match &self.last {
            Some((start, thread)) => start.elapsed() >= INTERVAL && thread.is_finished(),
            None => specs.uplinks.contains_key(&NAT_NETWORK) || !device_state.vips.is_empty(),
        };
        if !is_due || conntrack::capacity().is_none() {
            return Ok(());
        }
        let vips = device_state.vips.values().filter_map(|id| {
            let plug = specs.plugs.get(id)?;
            let PlugRecord::Host { address: alias, .. } = plug.attachment else { return None };
            let interface = device_state.local.devices.get(id)?.interface;
            let address = plug.addresses.first()?.addr();
            Some((alias, (interface, address)))
        });
        let vips: Vips = vips.collect();
        let flows = kernel.flow_table().map_err(io::Error::other)?;
        let thread = thread::Builder::new().name("conntrack".to_owned()).spawn(move || {
            if let Err(error) = conntrack::delete(|connection| is_stale(connection, &flows, &vips)) {
                tracing::warn!(%error, "could not remove guests' entries from the connection table");
            }
        })?;
        self.last = Some((Instant::now(), thread));
        Ok(())
    }
}

fn is_stale(
    Connection { protocol, source, destination }: Connection,
    flows: &FlowTable,
    vips: &Vips,
) -> bool {
    let has_flow = match vips.get(&destination.ip()) {
        Some((interface, address)) => {
            flows.contains(*interface, protocol, SocketAddr::new(*address, destination.port()), source)
        }
        None if source.ip() == NAT_GUESTS => flows.contains_nat(protocol, source, destination),
        None => return alias_interface(destination.ip()).is_some(),
    };
    matches!(has_flow, Ok(false))
}
