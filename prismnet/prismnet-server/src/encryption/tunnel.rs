//! The WireGuard interface: the kernel's implementation if there is one, otherwise `wireguard-go`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::SocketAddr,
    os::unix::fs::MetadataExt as _,
    path::Path,
};

use ipnet::IpNet;
use nix::net::if_::if_nametoindex;
use ring::digest::{SHA256, digest};

use super::{
    command::{run, run_with_input},
    files::TunnelConfig,
};

/// Fits the largest network MTU with VXLAN's headers. A packet that is too large for the LAN is
/// fragmented after encryption, so guests keep their MTU.
const MTU: u32 = 9_200;
/// Keepalives also make idle peers repeat their handshake about every two minutes.
const KEEPALIVE_S: u32 = 25;
/// WireGuard rejects older sessions.
const SESSION_LIFETIME_S: u64 = 180;
const SOCKET_DIR: &str = "/var/run/wireguard";

#[derive(Debug, Default)]
pub(super) struct TunnelStatus {
    pub(super) public_key: String,
    pub(super) implementation: &'static str,
    /// The public keys of the peers with a session.
    pub(super) connected: BTreeSet<String>,
}

/// The output of `wg show INTERFACE dump`. It lacks `Debug` because of the private key.
#[derive(Default)]
pub(super) struct Dump {
    private_key: String,
    public_key: String,
    port: u16,
    allowed_ips: BTreeMap<String, String>,
    pub(super) connected: BTreeSet<String>,
}

impl Dump {
    pub(super) fn parse(text: &str, now_unix_s: u64) -> Self {
        let mut dump = Self::default();
        for line in text.lines() {
            let fields: Vec<&str> = line.split('\t').collect();
            match fields[..] {
                [private_key, public_key, port, _mark] => {
                    dump.private_key = private_key.to_owned();
                    dump.public_key = public_key.to_owned();
                    dump.port = port.parse().unwrap_or_default();
                }
                [key, _preshared_key, _endpoint, allowed_ips, handshake, ..] => {
                    dump.allowed_ips.insert(key.to_owned(), allowed_ips.to_owned());
                    let handshake: u64 = handshake.parse().unwrap_or_default();
                    if handshake > 0 && now_unix_s.saturating_sub(handshake) <= SESSION_LIFETIME_S {
                        dump.connected.insert(key.to_owned());
                    }
                }
                _ => {}
            }
        }
        dump
    }

    /// The arguments of `wg set` that correct the peers. Unchanged peers keep their sessions.
    pub(super) fn peer_changes(&self, config: &TunnelConfig) -> Vec<String> {
        let obsolete = self.allowed_ips.keys().filter(|key| !config.peers.contains_key(*key));
        let mut changes: Vec<_> = obsolete.map(|key| format!("peer {key} remove")).collect();
        for (key, address) in &config.peers {
            let allowed = IpNet::from(*address).to_string();
            if self.allowed_ips.get(key) != Some(&allowed) || self.port != config.port {
                let endpoint = SocketAddr::new(*address, config.port);
                changes.push(format!(
                    "peer {key} endpoint {endpoint} allowed-ips {allowed} persistent-keepalive {KEEPALIVE_S}"
                ));
            }
        }
        changes
    }
}

#[derive(Debug)]
pub(super) struct Tunnel {
    pub(super) name: String,
}

impl Tunnel {
    /// The name depends on the network namespace, because all namespaces share the directory in which
    /// `wireguard-go` names its control socket after the interface.
    pub(super) fn new(node: &str) -> Self {
        let namespace = fs::metadata("/proc/self/ns/net").map_or(0, |file| file.ino());
        let hash = digest(&SHA256, format!("{namespace} {node}").as_bytes());
        let suffix = hash.as_ref().first_chunk().copied().map_or(0, u32::from_be_bytes);
        Self { name: format!("{}{suffix:08x}", super::INTERFACE_PREFIX) }
    }

    pub(super) fn exists(&self) -> bool {
        if_nametoindex(self.name.as_str()).is_ok()
    }

    /// Creates the interface if necessary, and corrects its key, port and peers.
    pub(super) async fn ensure(&self, config: &TunnelConfig, private_key: &str) -> io::Result<TunnelStatus> {
        let name = &self.name;
        if !self.exists() {
            self.create().await?;
        }
        // This comes first because wireguard-go sets its default MTU before it starts to respond.
        let mut dump = self.dump().await?;
        run("ip", &format!("link set {name} mtu {MTU} up")).await?;
        let is_outdated = dump.private_key != private_key || dump.port != config.port;
        if is_outdated {
            let arguments = format!("set {name} listen-port {} private-key /dev/stdin", config.port);
            run_with_input("wg", &arguments, private_key).await?;
        }
        let changes = dump.peer_changes(config);
        if !changes.is_empty() {
            run("wg", &format!("set {name} {}", changes.join(" "))).await?;
        }
        if is_outdated || !changes.is_empty() {
            dump = self.dump().await?;
        }
        if dump.port != config.port {
            return Err(io::Error::other(format!("UDP port {} is in use", config.port)));
        }
        let is_userspace = Path::new(SOCKET_DIR).join(format!("{name}.sock")).exists();
        Ok(TunnelStatus {
            public_key: dump.public_key,
            implementation: if is_userspace { "wireguard-go" } else { "kernel" },
            connected: dump.connected,
        })
    }

    /// Deletes the interface, which also ends `wireguard-go`.
    pub(super) async fn remove(&self) -> io::Result<()> {
        if self.exists() {
            run("ip", &format!("link delete {}", self.name)).await?;
        }
        Ok(())
    }

    async fn create(&self) -> io::Result<()> {
        if let Err(kernel) = run("ip", &format!("link add {} type wireguard", self.name)).await
            && let Err(userspace) = run("wireguard-go", &self.name).await
        {
            return Err(io::Error::other(format!(
                "{userspace}, and the kernel's WireGuard is unavailable ({kernel})"
            )));
        }
        Ok(())
    }

    async fn dump(&self) -> io::Result<Dump> {
        let text = run("wg", &format!("show {} dump", self.name)).await?;
        Ok(Dump::parse(&text, photon_records::unix_ms() / 1_000))
    }
}
