//! PlasmaVMC's configuration.

mod ec2;

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use metadata_store::MetadataConfig;
use photon_registry::{About, RegistryConfig};
use photon_runtime::{
    AuthConfig, CommonRef, ConfigError, Context, HasCommon, LogConfig, Secret, ServerConfig, Service as _,
    TlsConfig, machine,
};
use serde::{Deserialize, Serialize};

pub use self::ec2::Ec2Config;
use crate::PlasmaVmc;

const ZONE_BYTES_MAX: usize = 63;
/// How many users guests have, one each.
const USERS: u32 = 65_536;
/// Between those that systemd gives to containers and those that it keeps for itself, nobody has any.
const FIRST_USER: u32 = 1_900_000_000;
/// Linux has no user of the last number.
const FIRST_USER_MAX: u32 = u32::MAX - USERS;
/// What S3 takes as the name of a bucket.
const BUCKET_BYTES: std::ops::RangeInclusive<usize> = 3..=63;

/// Everything that can be configured.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The control API's listener.
    pub server: ServerConfig,
    /// The certificate of the process.
    pub tls: TlsConfig,
    /// Who may use the control API.
    pub auth: AuthConfig,
    /// What is logged.
    pub log: LogConfig,
    /// Where instances are kept.
    pub metadata: MetadataConfig,
    /// Where the control API is registered, so that others find it.
    pub registry: RegistryConfig,
    /// The machine's part: instances run here. Without this section, the process serves the control API alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeConfig>,
    /// Where the data of images is. Without this section, there are no images.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub images: Option<ImagesConfig>,
    /// Whose networks instances are in.
    pub networks: NetworksConfig,
    /// Where EC2's API is spoken. Without this section, it is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ec2: Option<Ec2Config>,
    /// Where the machine keeps its guests with their disks, and images while they are in use or on their way.
    pub data_dir: PathBuf,
    /// The keys that the secrets of backup targets are sealed under. Without it, backups go to the storage of images only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sealing_keys_file: Option<PathBuf>,
}

/// `[node]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// What the machine is called, by PrismNET as well. No two have the same name. Empty: the host's name.
    pub name: String,
    /// Where it stands. Machines of one zone may fail together.
    pub zone: String,
    /// Where other machines write to the copies of their volumes that are here. Default: where the control API is reached.
    pub address: Option<IpAddr>,
    /// How processors are virtualized.
    pub accelerator: Accelerate,
    /// The program of QEMU; without a folder, it is looked for in `PATH`.
    pub qemu: PathBuf,
    /// How many virtual processors instances may have here. Default: 4 for each that the machine has.
    pub cpus: Option<u32>,
    /// How much memory they may have. Default: all but 1 GiB.
    pub memory_mib: Option<u64>,
    /// How much room their disks may take. Default: what is free in `data_dir`.
    pub disk_gib: Option<u64>,
    /// The first of 65,536 user ids that nobody else has. Each guest runs as one of them.
    pub first_user: u32,
    /// The folder with UEFI firmware, as the Debian package `ovmf` has it.
    pub ovmf_dir: PathBuf,
}

/// How processors are virtualized.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Accelerate {
    /// By the processor, if it does so fast enough; otherwise by QEMU.
    #[default]
    Auto,
    /// By the processor (KVM). Where that is not there, the process does not start.
    Kvm,
    /// By QEMU (TCG), which emulates them.
    Tcg,
}

/// `[images]`: object storage that speaks S3, LightningSTOR's or another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ImagesConfig {
    /// Its URL.
    pub endpoint: String,
    /// What requests are signed for.
    pub region: String,
    /// The bucket that images are in. It is made if it is not there.
    pub bucket: String,
    /// The access key's id.
    pub access_key: String,
    /// Its secret.
    pub secret_key: Secret,
}

/// `[networks]`: PrismNET.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetworksConfig {
    /// URL of its control API, which is called with this process's own certificate.
    pub api: String,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            server: ServerConfig::default(),
            tls: TlsConfig::default(),
            auth: AuthConfig::default(),
            log: LogConfig::default(),
            metadata: MetadataConfig::default(),
            registry: RegistryConfig::default(),
            node: None,
            images: None,
            networks: NetworksConfig::default(),
            ec2: None,
            sealing_keys_file: None,
            data_dir: PathBuf::from("/var/lib/plasmavmc"),
        }
    }
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            name: String::new(),
            zone: String::new(),
            address: None,
            accelerator: Accelerate::Auto,
            qemu: PathBuf::from("qemu-system-x86_64"),
            cpus: None,
            memory_mib: None,
            disk_gib: None,
            first_user: FIRST_USER,
            ovmf_dir: PathBuf::from("/usr/share/OVMF"),
        }
    }
}

impl Default for ImagesConfig {
    fn default() -> Self {
        Self {
            endpoint: "http://127.0.0.1:9000".to_owned(),
            region: "us-east-1".to_owned(),
            bucket: "plasmavmc".to_owned(),
            access_key: String::new(),
            secret_key: Secret::default(),
        }
    }
}

impl Default for NetworksConfig {
    fn default() -> Self {
        Self { api: "https://127.0.0.1:7204".to_owned() }
    }
}

impl HasCommon for Config {
    fn common(&self) -> CommonRef<'_> {
        CommonRef { server: &self.server, tls: &self.tls, auth: &self.auth, log: &self.log }
    }
}

impl Config {
    /// Checks what the types do not say.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.node.as_ref().map_or(Ok(()), |node| node.check(&self.data_dir))?;
        self.images.as_ref().map_or(Ok(()), ImagesConfig::check)?;
        check_url("networks.api", &self.networks.api)?;
        self.ec2.as_ref().map_or(Ok(()), Ec2Config::check)?;
        self.registry.check()?;
        self.registry.check_reached_at(self.server.listen)
    }

    /// Where other machines ask this process, as a URL.
    pub(crate) fn asked_at(&self, context: &Context) -> String {
        match self.registry.address.is_empty() {
            true => About::control_api(PlasmaVmc::NAME, context).address,
            false => self.registry.address.clone(),
        }
    }
}

impl NodeConfig {
    fn check(&self, data_dir: &Path) -> Result<(), ConfigError> {
        machine::check(&self.name)?;
        let is_char = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
        if self.zone.len() > ZONE_BYTES_MAX || !self.zone.bytes().all(is_char) {
            let accepted = format!("at most {ZONE_BYTES_MAX} letters, digits, '.', '_' and '-'");
            return Err(ConfigError::invalid("node.zone", format!("{:?}", self.zone), accepted));
        }
        if let Some(address) =
            self.address.filter(|address| address.is_unspecified() || address.is_multicast())
        {
            let accepted = "the address of one of the node's interfaces";
            return Err(ConfigError::invalid("node.address", address.to_string(), accepted));
        }
        let capacity = [
            ("node.cpus", self.cpus.map(u64::from)),
            ("node.memory_mib", self.memory_mib),
            ("node.disk_gib", self.disk_gib),
        ];
        if let Some((key, _)) = capacity.into_iter().find(|(_, found)| *found == Some(0)) {
            return Err(ConfigError::invalid(key, "0", "at least 1"));
        }
        if !(USERS..=FIRST_USER_MAX).contains(&self.first_user) {
            let accepted =
                format!("{USERS} to {FIRST_USER_MAX}, the first of {USERS} that are otherwise unused");
            return Err(ConfigError::invalid("node.first_user", self.first_user.to_string(), accepted));
        }
        if !data_dir.is_absolute() {
            let accepted = "an absolute path: each guest runs in a folder of its own";
            return Err(ConfigError::invalid("data_dir", format!("{data_dir:?}"), accepted));
        }
        Ok(())
    }

    /// What the machine is called.
    pub(crate) fn machine(&self) -> Result<String, ConfigError> {
        machine::name(&self.name)
    }
}

impl ImagesConfig {
    fn check(&self) -> Result<(), ConfigError> {
        check_url("images.endpoint", &self.endpoint)?;
        let is_char = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
        if !BUCKET_BYTES.contains(&self.bucket.len()) || !self.bucket.bytes().all(is_char) {
            let accepted = "3 to 63 lowercase letters, digits, '-' and '.'";
            return Err(ConfigError::invalid("images.bucket", format!("{:?}", self.bucket), accepted));
        }
        let is_set = [
            ("images.region", !self.region.is_empty()),
            ("images.access_key", !self.access_key.is_empty()),
            ("images.secret_key", !self.secret_key.expose().is_empty()),
        ];
        match is_set.into_iter().find(|(_, is_set)| !is_set) {
            Some((key, _)) => Err(ConfigError::invalid(key, "nothing", "what the object storage has given")),
            None => Ok(()),
        }
    }
}

fn check_url(key: &str, found: &str) -> Result<(), ConfigError> {
    let host = found.strip_prefix("https://").or_else(|| found.strip_prefix("http://"));
    match host.is_some_and(|host| !host.is_empty()) {
        true => Ok(()),
        false => Err(ConfigError::invalid(key, format!("{found:?}"), "a URL, such as https://10.0.0.5:7204")),
    }
}

#[cfg(test)]
mod tests;
