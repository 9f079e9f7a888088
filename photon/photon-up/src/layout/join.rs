//! The layout of the `photon-join` service.

use std::net::SocketAddr;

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
            "{}\n[metadata]\n{}\n[join]\nlisten = \"{}\"\nname = \"{}\"\ncredentials = {}\nconfig_dir = {}\n{}",
            self.common("photon-join", "1", door.port, door.admin_port),
            self.metadata("photon-join"),
            photon_join::reached_at(self.address),
            self.machine.as_deref().unwrap_or_default(),
            quoted(&self.pki()),
            quoted(&self.config_folder),
            self.console_config(door).unwrap_or_default()
        )
    }

    fn console_config(&self, join: JoinService) -> Option<String> {
        let port = self.console_port?;
        let setting = |(key, port): (&str, Option<u16>)| {
            Some(format!("{key} = \"{}\"\n", SocketAddr::new(self.address, port?)))
        };
        let public = setting(("tls_listen", self.is_public.then_some(port))).unwrap_or_default();
        let apis = [
            ("cloud", Some(join.port)),
            ("fiberlb", self.balancers.first().map(|process| process.port)),
            ("flashdns", self.dns.map(|process| process.port)),
            ("lightningstor", self.storage.first().map(|process| process.port)),
            ("plasmavmc", self.hosts.first().map(|process| process.port)),
            ("prismnet", self.nets.first().map(|process| process.port)),
        ];
        let apis: String = apis.into_iter().filter_map(setting).collect();
        Some(format!("\n[console]\nlisten = \"127.0.0.1:{port}\"\n{public}\n[console.apis]\n{apis}"))
    }
}
