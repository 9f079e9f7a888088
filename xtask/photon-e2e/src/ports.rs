//! Allocates free loopback ports.
//!
//! Ports are below the kernel's ephemeral range, so no outgoing connection can take one before the server
//! binds it. They are random, so concurrent runs rarely collide. A stopped node still owns its ports, so a
//! process never allocates a port twice, and concurrent scenarios use disjoint sets.

use std::{
    collections::BTreeSet,
    env,
    net::{TcpListener, UdpSocket},
    ops::Range,
};

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use rand::RngExt as _;
use xtask::runner::{SLOT_VARIABLE, SLOTS_MAX};

/// Above the well-known services, below Linux's default `ip_local_port_range`.
pub(crate) const PORT_RANGE: Range<u16> = 10_000..32_000;

/// The ports that this process has allocated.
static ALLOCATED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// Attempts per port before giving up.
const ATTEMPTS_MAX: usize = 1_000;

/// Returns `count` distinct ports that are free for both TCP and UDP.
pub(crate) fn free(count: usize) -> Result<Vec<u16>> {
    let mut allocated = ALLOCATED.lock();
    let slot: Option<u16> = env::var(SLOT_VARIABLE).ok().map(|slot| slot.parse()).transpose()?;
    let mut ports = Vec::new();
    for _ in 0..count * ATTEMPTS_MAX {
        if ports.len() == count {
            break;
        }
        let port = rand::rng().random_range(PORT_RANGE);
        if slot.is_none_or(|slot| port % SLOTS_MAX == slot) && !allocated.contains(&port) && is_free(port) {
            allocated.insert(port);
            ports.push(port);
        }
    }
    ensure!(ports.len() == count, "cannot find {count} free ports in {PORT_RANGE:?}");
    Ok(ports)
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok() && UdpSocket::bind(("127.0.0.1", port)).is_ok()
}
