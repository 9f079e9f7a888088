//! Ports and configuration of PlasmaVMC.
//!
//! PlasmaVMC stores its images in LightningSTOR, which must be ready to issue an access key. Its processes
//! therefore start last.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::{Layout, process_name, toml_path};
use crate::files::{SECRET_MODE, write};

/// The QEMU executable.
pub const QEMU: &str = "qemu-system-x86_64";
/// The first UID of the range that guests run as.
pub const FIRST_USER: u32 = 1_900_000_000;
/// The number of guest UIDs for each PlasmaVMC process.
pub const USERS: u32 = 65_536;
/// LightningSTOR moves the key to the system project only if it has this comment.
const IMAGES_KEY_COMMENT: &str = "images of virtual machines";

/// A PlasmaVMC process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host {
    /// Process number, starting at 1.
    pub id: u64,
    /// gRPC port.
    pub port: u16,
    /// Port for `/metrics`, `/livez` and `/readyz`.
    pub admin_port: u16,
    /// EC2 API port, served in plaintext on loopback.
    pub ec2_port: u16,
    /// True if the process runs instances, which requires root and QEMU. Otherwise it only serves the API.
    pub has_machine: bool,
    /// The first UID of this process's guests. The ranges of processes on one node must not overlap.
    pub first_user: u32,
}

impl Host {
    /// Returns the process name, which is also used in its file names.
    pub fn name(&self) -> String {
        process_name("plasmavmc", self.id)
    }
}

impl Layout {
    /// Returns the path of the JSON file with PlasmaVMC's access key for its image store in LightningSTOR.
    pub(crate) fn images_key(&self) -> PathBuf {
        self.pki().join("images-key.json")
    }

    /// Creates the image store's access key if it is missing. `photon` runs a CLI command and returns its
    /// stdout. LightningSTOR must be ready.
    ///
    /// # Errors
    /// If the command fails or the key file cannot be written.
    pub fn make_images_key(&self, photon: impl FnOnce(&[&str]) -> Result<String>) -> Result<()> {
        let key_file = self.images_key();
        if self.hosts.is_empty() || self.storage.is_empty() || key_file.exists() {
            return Ok(());
        }
        let key_json =
            photon(&["--output", "json", "storage", "key", "create", "--comment", IMAGES_KEY_COMMENT])?;
        write(&key_file, &key_json, SECRET_MODE)
    }

    /// Returns the path and contents of each PlasmaVMC configuration file. The contents include a secret key.
    ///
    /// # Errors
    /// If the image store's key file is missing or invalid.
    pub fn host_configs(&self) -> Result<Vec<(PathBuf, String)>> {
        let file = |host: &Host| self.host_config(host).map(|text| (self.config(&host.name()), text));
        self.hosts.iter().map(file).collect()
    }

    /// Calls [`Layout::make_images_key`], then writes PlasmaVMC's configuration files, overwriting existing
    /// ones.
    pub fn prepare_hosts(&self, photon: impl FnOnce(&[&str]) -> Result<String>) -> Result<()> {
        self.make_images_key(photon)?;
        self.host_configs()?.iter().try_for_each(|(file, text)| write(file, text, SECRET_MODE))
    }

    /// Reads the paths of a process's storage pools from its current configuration file.
    pub(crate) fn pool_paths(&self, process: &str) -> Vec<PathBuf> {
        let config = fs::read_to_string(self.config(process)).unwrap_or_default();
        let config: toml::Table = config.parse().unwrap_or_default();
        let pools = config.get("node").and_then(|node| node.get("pools")?.as_table());
        pools.into_iter().flatten().filter_map(|(_, pool)| Some(pool.get("path")?.as_str()?.into())).collect()
    }

    fn host_config(&self, host: &Host) -> Result<String> {
        let node =
            format!("[node]\nname = \"{}\"\nfirst_user = {}\n\n", self.node_name(host.id), host.first_user);
        // Prefer the PrismNET process with the same ID, which represents the same node.
        let net = self.nets.iter().find(|net| net.id == host.id).or_else(|| self.nets.first());
        let networks = net.map(|net| format!("[networks]\napi = \"{}\"\n\n", self.endpoint(net.port)));
        Ok(format!(
            "data_dir = {}\nsealing_keys_file = {}\n\n{}\n[metadata]\n{}\n{}{}{}{}{}",
            toml_path(&self.folder.join(host.name())),
            toml_path(&self.sealing_keys()),
            self.common_sections("plasmavmc", &host.id.to_string(), host.port, host.admin_port),
            self.metadata_settings("plasmavmc"),
            if host.has_machine { node.as_str() } else { "" },
            networks.unwrap_or_default(),
            self.ec2_config(host),
            self.images_config()?,
            self.registry_section(host.id),
        ))
    }

    /// Returns the `[ec2]` section. It requires LightningSTOR, which issues the access keys of EC2 clients.
    fn ec2_config(&self, host: &Host) -> String {
        let Some(storage) = self.storage.first() else { return String::new() };
        let listen = self.compat_api_listener(host.ec2_port);
        format!("[ec2]\n{listen}storage_api = \"{}\"\n\n", self.endpoint(storage.port))
    }

    fn images_config(&self) -> Result<String> {
        let Some(storage) = self.storage.first() else { return Ok(String::new()) };
        let file = self.images_key();
        let text = fs::read_to_string(&file).with_context(|| format!("{} cannot be read", file.display()))?;
        let key: Value =
            serde_json::from_str(&text).with_context(|| format!("{} is damaged", file.display()))?;
        let field = |name: &str| {
            let field = key[name].as_str().with_context(|| format!("{} has no {name}", file.display()))?;
            Ok::<_, anyhow::Error>(toml::Value::from(field))
        };
        Ok(format!(
            "[images]\nendpoint = \"http://127.0.0.1:{}\"\nregion = {}\naccess_key = {}\nsecret_key = {}\n",
            storage.s3_port,
            field("region")?,
            field("access_key")?,
            field("secret_key")?,
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::layout::{Net, Storage};

    const KEY_JSON: &str =
        r#"{"endpoint": "http://s3", "region": "us-east-1", "access_key": "PK1", "secret_key": "s\"1"}"#;

    #[test]
    fn images_key_is_created_once_and_stored_privately() {
        let dir = tempfile::tempdir().unwrap();
        let host =
            Host { id: 2, port: 1, admin_port: 2, ec2_port: 8773, has_machine: true, first_user: FIRST_USER };
        let net = |id, port| Net { id, port, admin_port: 2, neutron_port: 3, has_machine: true };
        let layout = Layout {
            storage: vec![Storage { id: 1, port: 1, admin_port: 2, s3_port: 9000 }],
            nets: vec![net(1, 7204), net(2, 7214)],
            hosts: vec![host, Host { id: 3, has_machine: false, ..host }],
            ..Layout::empty(dir.path())
        };
        fs::create_dir_all(layout.pki()).unwrap();
        fs::create_dir_all(&layout.config_folder).unwrap();
        layout.prepare_hosts(|_| Ok(KEY_JSON.to_owned())).unwrap();
        layout.prepare_hosts(|_| panic!("the existing key must be reused")).unwrap();

        let read =
            |host: &Host| fs::read_to_string(layout.config(&host.name())).unwrap().parse::<toml::Table>();
        let config = read(&layout.hosts[0]).unwrap();
        let api_only = read(&layout.hosts[1]).unwrap();
        assert_eq!(config["node"]["name"].as_str(), Some("node-2"));
        assert_eq!(config["node"]["first_user"].as_integer(), Some(FIRST_USER.into()));
        assert_eq!(config["images"]["endpoint"].as_str(), Some("http://127.0.0.1:9000"));
        assert_eq!(config["images"]["secret_key"].as_str(), Some("s\"1"));
        assert_eq!(config["ec2"]["listen"].as_str(), Some("127.0.0.1:8773"));
        assert_eq!(config["ec2"]["storage_api"].as_str(), Some("https://127.0.0.1:1"));
        assert_eq!(config["networks"]["api"].as_str(), Some("https://127.0.0.1:7214"));
        assert_eq!(api_only["networks"]["api"].as_str(), Some("https://127.0.0.1:7204"));
        assert!(api_only.get("node").is_none());
        for secret in [layout.images_key(), layout.config("plasmavmc-2")] {
            assert_eq!(fs::metadata(secret).unwrap().permissions().mode() & 0o777, 0o600);
        }
    }
}
