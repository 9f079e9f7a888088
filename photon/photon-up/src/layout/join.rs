//! The layout of the `photon-join` service.

use std::net::SocketAddr;

use super::{Layout, stores::DATABASE_PORT, toml_path};

/// The `photon-join` process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinService {
    /// gRPC port for operators. Nodes use a separate port to join and to refresh credentials.
    pub port: u16,
    /// Port for `/metrics`, `/livez` and `/readyz`.
    pub admin_port: u16,
}

impl JoinService {
    /// The default ports, used on every node.
    pub const USUAL: Self = Self { port: 7206, admin_port: 7306 };
}

impl Layout {
    pub(super) fn join_config(&self, join: JoinService) -> String {
        format!(
            "{}\n[metadata]\n{}\n[join]\nlisten = \"{}\"\nname = \"{}\"\ncredentials = {}\nconfig_dir = {}\n{}",
            self.common_sections("photon-join", "1", join.port, join.admin_port),
            self.metadata_settings("photon-join"),
            photon_cluster::join_service_address(self.address),
            self.machine.as_deref().unwrap_or_default(),
            toml_path(&self.pki()),
            toml_path(&self.config_folder),
            self.console_config(join).unwrap_or_default()
        )
    }

    fn console_config(&self, join: JoinService) -> Option<String> {
        let port = self.console_port?;
        let setting = |(key, port): (&str, Option<u16>)| {
            Some(format!("{key} = \"{}\"\n", SocketAddr::new(self.address, port?)))
        };
        let tls_listen = setting(("tls_listen", self.is_public.then_some(port))).unwrap_or_default();
        let apis = [
            ("cloud", Some(join.port)),
            ("fiberlb", self.balancers.first().map(|process| process.port)),
            // A worker has no FlareDB, and its console uses those of the voters.
            ("flaredb", Some(self.databases.first().map_or(DATABASE_PORT, |process| process.port))),
            ("flashdns", self.dns.map(|process| process.port)),
            ("lightningstor", self.storage.first().map(|process| process.port)),
            ("plasmavmc", self.hosts.first().map(|process| process.port)),
            ("prismnet", self.nets.first().map(|process| process.port)),
        ];
        let apis: String = apis.into_iter().filter_map(setting).collect();
        Some(format!("\n[console]\nlisten = \"127.0.0.1:{port}\"\n{tls_listen}\n[console.apis]\n{apis}"))
    }
}
