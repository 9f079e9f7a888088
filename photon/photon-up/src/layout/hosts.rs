//! PlasmaVMC's part of a cloud on one machine.
//!
//! It has its images in LightningSTOR, which gives it a key once it is ready. So these processes start after all others.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::{Layout, numbered, quoted};
use crate::files::{SECRET, write};

/// The program that virtual machines run in.
pub const QEMU: &str = "qemu-system-x86_64";
/// The first of the users that guests run as, and how many of them each process has.
pub const FIRST_USER: u32 = 1_900_000_000;
/// See [`FIRST_USER`].
pub const USERS: u32 = 65_536;
/// LightningSTOR moves the key to the system project only if it has this comment.
const COMMENT: &str = "images of virtual machines";

/// A process of PlasmaVMC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host {
    /// From 1.
    pub id: u64,
    /// gRPC.
    pub port: u16,
    /// `/metrics`, `/livez`, `/readyz`.
    pub admin_port: u16,
    /// EC2's API, in plaintext: it is on loopback.
    pub ec2_port: u16,
    /// Instances run on its machine, which takes root and QEMU. Without, it serves the API alone.
    pub has_machine: bool,
    /// The first user that its guests run as. Several processes on one machine have none in common.
    pub first_user: u32,
}

impl Host {
    /// What the process and its files are called.
    pub fn name(&self) -> String {
        numbered("plasmavmc", self.id)
    }
}

impl Layout {
    /// The key by which PlasmaVMC has its images in LightningSTOR, as `photon` has printed it.
    pub(crate) fn images_key(&self) -> PathBuf {
        self.pki().join("images-key.json")
    }

    /// Has `photon` make that key, if there is none yet, by a command that says what it has printed. LightningSTOR has to be ready for it.
    ///
    /// # Errors
    /// When there is no key, or the folder cannot be written.
    pub fn make_images_key(&self, photon: impl FnOnce(&[&str]) -> Result<String>) -> Result<()> {
        let kept = self.images_key();
        if self.hosts.is_empty() || self.storage.is_empty() || kept.exists() {
            return Ok(());
        }
        let printed = photon(&["--output", "json", "storage", "key", "create", "--comment", COMMENT])?;
        write(&kept, &printed, SECRET)
    }

    /// The configuration file of each of PlasmaVMC's processes, and what is to be in it, which is secret.
    ///
    /// # Errors
    /// When there is no key for the images.
    pub fn host_configs(&self) -> Result<Vec<(PathBuf, String)>> {
        let file = |host: &Host| self.host_config(host).map(|text| (self.config(&host.name()), text));
        self.hosts.iter().map(file).collect()
    }

    /// Makes the key and writes the files, whatever is there.
    ///
    /// # Errors
    /// As of [`Layout::make_images_key`].
    pub fn prepare_hosts(&self, photon: impl FnOnce(&[&str]) -> Result<String>) -> Result<()> {
        self.make_images_key(photon)?;
        self.host_configs()?.iter().try_for_each(|(file, text)| write(file, text, SECRET))
    }

    fn host_config(&self, host: &Host) -> Result<String> {
        let node =
            format!("[node]\nname = \"{}\"\nfirst_user = {}\n\n", self.machine_of(host.id), host.first_user);
        // That of the same machine, where there is one.
        let net = self.nets.iter().find(|net| net.id == host.id).or_else(|| self.nets.first());
        let networks = net.map(|net| format!("[networks]\napi = \"{}\"\n\n", self.endpoint(net.port)));
        Ok(format!(
            "data_dir = {}\nsealing_keys_file = {}\n\n{}\n[metadata]\n{}\n{}{}{}{}{}",
            quoted(&self.folder.join(host.name())),
            quoted(&self.sealing_keys()),
            self.common("plasmavmc", &host.id.to_string(), host.port, host.admin_port),
            self.metadata("plasmavmc"),
            if host.has_machine { node.as_str() } else { "" },
            networks.unwrap_or_default(),
            self.ec2_config(host),
            self.images_config()?,
            self.registry(host.id),
        ))
    }

    /// Its clients have their access keys from LightningSTOR.
    fn ec2_config(&self, host: &Host) -> String {
        let Some(storage) = self.storage.first() else { return String::new() };
        let listen = self.open_port(host.ec2_port);
        format!("[ec2]\n{listen}storage_api = \"{}\"\n\n", self.endpoint(storage.port))
    }

    fn images_config(&self) -> Result<String> {
        let Some(storage) = self.storage.first() else { return Ok(String::new()) };
        let file = self.images_key();
        let text = fs::read_to_string(&file).with_context(|| format!("{} cannot be read", file.display()))?;
        let key: Value =
            serde_json::from_str(&text).with_context(|| format!("{} is damaged", file.display()))?;
        let part = |name: &str| {
            let part = key[name].as_str().with_context(|| format!("{} has no {name}", file.display()))?;
            Ok::<_, anyhow::Error>(toml::Value::from(part))
        };
        Ok(format!(
            "[images]\nendpoint = \"http://127.0.0.1:{}\"\nregion = {}\naccess_key = {}\nsecret_key = {}\n",
            storage.s3_port,
            part("region")?,
            part("access_key")?,
            part("secret_key")?,
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::layout::{Net, Storage};

    const PRINTED: &str =
        r#"{"endpoint": "http://s3", "region": "us-east-1", "access_key": "PK1", "secret_key": "s\"1"}"#;

    #[test]
    fn images_are_kept_by_a_key_that_is_made_once_and_shown_to_nobody() {
        let folder = tempfile::tempdir().unwrap();
        let host =
            Host { id: 2, port: 1, admin_port: 2, ec2_port: 8773, has_machine: true, first_user: FIRST_USER };
        let net = |id, port| Net { id, port, admin_port: 2, neutron_port: 3, has_machine: true };
        let layout = Layout {
            storage: vec![Storage { id: 1, port: 1, admin_port: 2, s3_port: 9000 }],
            nets: vec![net(1, 7204), net(2, 7214)],
            hosts: vec![host, Host { id: 3, has_machine: false, ..host }],
            ..Layout::empty(folder.path())
        };
        fs::create_dir_all(layout.pki()).unwrap();
        fs::create_dir_all(&layout.config_folder).unwrap();
        layout.prepare_hosts(|_| Ok(PRINTED.to_owned())).unwrap();
        layout.prepare_hosts(|_| panic!("there is a key")).unwrap();

        let read =
            |host: &Host| fs::read_to_string(layout.config(&host.name())).unwrap().parse::<toml::Table>();
        let [config, api_alone] = [0, 1].map(|number| read(&layout.hosts[number]).unwrap());
        assert_eq!(config["node"]["name"].as_str(), Some("node-2"));
        assert_eq!(config["node"]["first_user"].as_integer(), Some(FIRST_USER.into()));
        assert_eq!(config["images"]["endpoint"].as_str(), Some("http://127.0.0.1:9000"));
        assert_eq!(config["images"]["secret_key"].as_str(), Some("s\"1"));
        assert_eq!(config["ec2"]["listen"].as_str(), Some("127.0.0.1:8773"));
        assert_eq!(config["ec2"]["storage_api"].as_str(), Some("https://127.0.0.1:1"));
        assert_eq!(config["networks"]["api"].as_str(), Some("https://127.0.0.1:7214"));
        assert_eq!(api_alone["networks"]["api"].as_str(), Some("https://127.0.0.1:7204"));
        assert!(api_alone.get("node").is_none());
        for secret in [layout.images_key(), layout.config("plasmavmc-2")] {
            assert_eq!(fs::metadata(secret).unwrap().permissions().mode() & 0o777, 0o600);
        }
    }
}
