//! Applies a configuration to this node. The steps are ordered so that no failure lets plain VXLAN through.

use std::{io, net::IpAddr, path::Path};

use super::{
    files::{Files, TunnelConfig},
    records::Mode,
    routing::Routing,
    tunnel::{Tunnel, TunnelStatus},
};

#[derive(Debug)]
pub(super) struct Node {
    files: Files,
    tunnel: Tunnel,
    routing: Routing,
    /// The mode whose interface, routes and rules may exist.
    installed: Mode,
    /// An earlier process may have had another address.
    may_have_obsolete_rules: bool,
    /// True once the firewall rules have been written.
    pub(super) is_filtered: bool,
    /// The last known status. It stays after an error, so that peers keep this node's key.
    pub(super) status: TunnelStatus,
}

impl Node {
    pub(super) fn new(name: &str, address: IpAddr, vxlan_port: u16, data_dir: &Path) -> Self {
        let tunnel = Tunnel::new(name);
        Self {
            files: Files(data_dir.to_owned()),
            routing: Routing::new(tunnel.name.clone(), address, vxlan_port),
            tunnel,
            installed: Mode::Off,
            may_have_obsolete_rules: true,
            is_filtered: false,
            status: TunnelStatus::default(),
        }
    }

    /// Takes over from the previous process, and returns the configuration that it saved.
    pub(super) fn adopt(&mut self) -> TunnelConfig {
        let config = self.files.load();
        self.installed = if self.tunnel.exists() { Mode::On } else { config.mode };
        config
    }

    pub(super) async fn apply(&mut self, config: &TunnelConfig) -> io::Result<()> {
        if config.mode != Mode::On && config.mode != self.installed {
            self.remove().await?;
            self.files.remove_config()?;
        }
        self.installed = config.mode;
        match config.mode {
            Mode::Off => Ok(()),
            Mode::Testing => {
                self.routing.check_filter().await?;
                self.connect(config).await
            }
            Mode::On => {
                // Every step runs even if another fails: a full disk must not delay a revocation.
                let saved = self.files.save(config);
                let redirected = self.routing.ensure_redirect().await;
                let filtered = self.routing.ensure_filter().await;
                self.is_filtered |= filtered.is_ok();
                let connected = self.connect(config).await;
                filtered.and(redirected).and(connected).and(saved)
            }
        }
    }

    /// Removes the interface, routes and rules. The files stay.
    pub(super) async fn remove(&mut self) -> io::Result<()> {
        if self.installed != Mode::Off {
            self.is_filtered = false;
            self.status = TunnelStatus::default();
            self.routing.remove().await?;
            self.tunnel.remove().await?;
        }
        Ok(())
    }

    async fn connect(&mut self, config: &TunnelConfig) -> io::Result<()> {
        let private_key = self.files.private_key().await?;
        self.status = self.tunnel.ensure(config, &private_key).await?;
        self.routing.ensure_route().await?;
        if self.may_have_obsolete_rules {
            self.routing.remove_obsolete().await?;
            self.may_have_obsolete_rules = false;
        }
        Ok(())
    }
}
