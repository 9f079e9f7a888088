//! Free ports of the loopback interface.
//!
//! They are drawn below the range from which the kernel takes ports for outgoing connections, so that no client gets
//! one between the draw and the server's bind, and at random, so that two runs at once do not meet. One run draws none
//! twice: a node that is down has its ports all the same. For that reason, scenarios that run side by side draw from disjoint sets.

use std::{
    collections::BTreeSet,
    env,
    net::{TcpListener, UdpSocket},
    ops::Range,
    sync::{Mutex, PoisonError},
};

use anyhow::{Result, ensure};
use rand::RngExt as _;
use xtask::runner::{SLOT_VARIABLE, SLOTS_MAX};

/// Above the well-known services, below Linux's default `ip_local_port_range`.
pub(crate) const DRAWN_FROM: Range<u16> = 10_000..32_000;

/// What this process has drawn.
static DRAWN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// Draws for one port before the machine counts as full.
const DRAWS_MAX: usize = 1_000;

/// So many different ports that are free, for TCP and for UDP.
///
/// # Errors
/// When too many ports are taken.
pub(crate) fn free(count: usize) -> Result<Vec<u16>> {
    let mut drawn = DRAWN.lock().unwrap_or_else(PoisonError::into_inner);
    let slot: Option<u16> = env::var(SLOT_VARIABLE).ok().map(|slot| slot.parse()).transpose()?;
    let mut ports = Vec::new();
    for _ in 0..count * DRAWS_MAX {
        if ports.len() == count {
            break;
        }
        let port = rand::rng().random_range(DRAWN_FROM);
        if slot.is_none_or(|slot| port % SLOTS_MAX == slot) && !drawn.contains(&port) && is_free(port) {
            drawn.insert(port);
            ports.push(port);
        }
    }
    ensure!(ports.len() == count, "there are no {count} free ports in {DRAWN_FROM:?}");
    Ok(ports)
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok() && UdpSocket::bind(("127.0.0.1", port)).is_ok()
}
