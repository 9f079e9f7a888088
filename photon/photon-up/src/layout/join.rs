//! The layout of the `photon-join` service.

use super::{Layout, quoted};

/// The process of `photon-join`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinService {
    /// gRPC, for operators. Machines ask at a port of their own.
    pub port: u16,
    /// `/metrics`, `/livez`, `/readyz`.
    pub admin_port: u16,
}

impl JoinService {
    /// Its ports on every machine.
    pub const USUAL: Self = Self { port: 7206, admin_port: 7306 };
}

impl Layout {
    pub(super) fn door_config(&self, door: JoinService) -> String {
        format!(
            "{}\n[metadata]\n{}\n[join]\nlisten = \"{}\"\nname = \"{}\"\ncredentials = {}\n",
            self.common("photon-join", "1", door.port, door.admin_port),
            self.metadata("photon-join"),
            photon_join::reached_at(self.address),
            self.machine.as_deref().unwrap_or_default(),
            quoted(&self.pki()),
        )
    }
}
