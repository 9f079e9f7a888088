//! PlasmaVMC's configuration.

mod ec2;
mod pools;

use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
};

use metadata_store::MetadataConfig;
use photon_registry::{RegistryConfig, ServiceInfo};
use photon_runtime::{
    AuthConfig, CommonRef, ConfigError, Context, HasCommon, LogConfig, Secret, ServerConfig, Service as _,
    TlsConfig, machine,
};
use serde::{Deserialize, Serialize};

pub use self::{ec2::Ec2Config, pools::PoolConfig};
use crate::PlasmaVmc;

const FENCING_TIMES_S: std::ops::RangeInclusive<u64> = crate::leases::DURATION_MIN.as_secs()..=600;
const ZONE_BYTES_MAX: usize = 63;
/// The number of UIDs reserved for guests, one per guest.
const GUEST_UID_COUNT: u32 = 65_536;
/// Lies in the unused range between systemd's container UIDs and its reserved ones.
const DEFAULT_FIRST_UID: u32 = 1_900_000_000;
/// `u32::MAX` is not a valid UID on Linux.
const FIRST_UID_MAX: u32 = u32::MAX - GUEST_UID_COUNT;
/// The valid lengths of an S3 bucket name.
const BUCKET_BYTES: std::ops::RangeInclusive<usize> = 3..=63;

/// The server's configuration file.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The control API's listener.
    pub server: ServerConfig,
    /// The certificate of the process.
    pub tls: TlsConfig,
    /// Authentication for the control API.
    pub auth: AuthConfig,
    /// Logging.
    pub log: LogConfig,
    /// The metadata store.
    pub metadata: MetadataConfig,
    /// The service registry in which the control API is advertised.
    pub registry: RegistryConfig,
    /// Runs instances on this node. Without this section, the process only serves the control API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeConfig>,
    /// Object storage for image data. Without this section, images are unavailable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub images: Option<ImagesConfig>,
    /// The PrismNET service that provides instances' networks.
    pub networks: NetworksConfig,
    /// The EC2-compatible API. Disabled without this section.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ec2: Option<Ec2Config>,
    /// The directory for guest state, disks, and images that are in use or being transferred.
    pub data_dir: PathBuf,
    /// The file with the keys that encrypt backup targets' secrets. Without it, backups can only go to the
    /// image storage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sealing_keys_file: Option<PathBuf>,
}

/// `[node]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// The node's unique name, which must match its name in PrismNET. Default: the host name.
    pub name: String,
    /// The node's failure domain.
    pub zone: String,
    /// The address at which other nodes write to their volume replicas on this node. Default: the control
    /// API's address.
    pub address: Option<IpAddr>,
    /// How processors are virtualized.
    pub accelerator: Accelerate,
    /// The QEMU executable. A bare name is looked up in `PATH`.
    pub qemu: PathBuf,
    /// The vCPUs available to instances. Default: 4 per host CPU.
    pub cpus: Option<u32>,
    /// The memory available to instances. Default: all but 1 GiB.
    pub memory_mib: Option<u64>,
    /// The disk space available to volumes in `data_dir`. Default: its free space.
    pub disk_gib: Option<u64>,
    /// Additional directories for volumes, by name. At most 32.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: BTreeMap<String, PoolConfig>,
    /// The first of 65,536 otherwise unused UIDs. Each guest runs as one of them.
    pub first_user: u32,
    /// The directory with UEFI firmware, laid out as in Debian's `ovmf` package.
    pub ovmf_dir: PathBuf,
    /// How long instances that fail over keep running while this node cannot reach the database, from 8 to
    /// 600 seconds. Other nodes wait a quarter longer before they restart them.
    pub fencing_time_s: u64,
    /// How long the node with a disk's replica may be down before the disk is copied in full to another one.
    /// A node that returns sooner receives only the changes.
    pub replica_wait_s: u32,
}

/// How processors are virtualized.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Accelerate {
    /// KVM if it is available and fast enough, otherwise TCG.
    #[default]
    Auto,
    /// Hardware virtualization, however slow. The process fails to start if KVM is unavailable.
    Kvm,
    /// Software emulation by QEMU.
    Tcg,
}

/// `[images]`: LightningSTOR or any other S3-compatible object storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ImagesConfig {
    /// The S3 endpoint's URL.
    pub endpoint: String,
    /// The region used in request signatures.
    pub region: String,
    /// The bucket for images. It is created if missing.
    pub bucket: String,
    /// The access key's id.
    pub access_key: String,
    /// The access key's secret.
    pub secret_key: Secret,
}

/// `[networks]`: PrismNET.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetworksConfig {
    /// The URL of PrismNET's control API, which is called with this process's certificate.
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
            pools: BTreeMap::new(),
            first_user: DEFAULT_FIRST_UID,
            ovmf_dir: PathBuf::from("/usr/share/OVMF"),
            fencing_time_s: 60,
            replica_wait_s: 600,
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
    /// Validates the constraints that the types cannot express.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.node.as_ref().map_or(Ok(()), |node| node.check(&self.data_dir))?;
        self.images.as_ref().map_or(Ok(()), ImagesConfig::check)?;
        check_url("networks.api", &self.networks.api)?;
        self.ec2.as_ref().map_or(Ok(()), Ec2Config::check)?;
        self.registry.check()?;
        self.registry.check_reached_at(self.server.listen)
    }

    /// Returns the URL at which other nodes reach this process.
    pub(crate) fn advertised_url(&self, context: &Context) -> String {
        match self.registry.address.is_empty() {
            true => ServiceInfo::control_api(PlasmaVmc::NAME, context).address,
            false => self.registry.address.clone(),
        }
    }
}

impl NodeConfig {
    fn check(&self, data_dir: &Path) -> Result<(), ConfigError> {
        machine::check(&self.name)?;
        pools::check(&self.pools)?;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
        if self.zone.len() > ZONE_BYTES_MAX || !self.zone.bytes().all(is_allowed) {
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
        if let Some((key, _)) = capacity.into_iter().find(|(_, value)| *value == Some(0)) {
            return Err(ConfigError::invalid(key, "0", "at least 1"));
        }
        if !(GUEST_UID_COUNT..=FIRST_UID_MAX).contains(&self.first_user) {
            let accepted = format!(
                "{GUEST_UID_COUNT} to {FIRST_UID_MAX}, the first of {GUEST_UID_COUNT} that are otherwise unused"
            );
            return Err(ConfigError::invalid("node.first_user", self.first_user.to_string(), accepted));
        }
        if !FENCING_TIMES_S.contains(&self.fencing_time_s) {
            let accepted = format!("{} to {}", FENCING_TIMES_S.start(), FENCING_TIMES_S.end());
            return Err(ConfigError::invalid(
                "node.fencing_time_s",
                self.fencing_time_s.to_string(),
                accepted,
            ));
        }
        if !data_dir.is_absolute() {
            let accepted = "an absolute path, because each guest runs in its own directory";
            return Err(ConfigError::invalid("data_dir", format!("{data_dir:?}"), accepted));
        }
        Ok(())
    }

    /// Returns the configured name, or else the host name.
    pub(crate) fn node_name(&self) -> Result<String, ConfigError> {
        machine::name(&self.name)
    }
}

impl ImagesConfig {
    fn check(&self) -> Result<(), ConfigError> {
        check_url("images.endpoint", &self.endpoint)?;
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
        if !BUCKET_BYTES.contains(&self.bucket.len()) || !self.bucket.bytes().all(is_allowed) {
            let accepted = "3 to 63 lowercase letters, digits, '-' and '.'";
            return Err(ConfigError::invalid("images.bucket", format!("{:?}", self.bucket), accepted));
        }
        let is_set = [
            ("images.region", !self.region.is_empty()),
            ("images.access_key", !self.access_key.is_empty()),
            ("images.secret_key", !self.secret_key.expose().is_empty()),
        ];
        match is_set.into_iter().find(|(_, is_set)| !is_set) {
            Some((key, _)) => {
                Err(ConfigError::invalid(key, "nothing", "the value issued by the object storage"))
            }
            None => Ok(()),
        }
    }
}

fn check_url(key: &str, value: &str) -> Result<(), ConfigError> {
    let host = value.strip_prefix("https://").or_else(|| value.strip_prefix("http://"));
    match host.is_some_and(|host| !host.is_empty()) {
        true => Ok(()),
        false => Err(ConfigError::invalid(key, format!("{value:?}"), "a URL, such as https://10.0.0.5:7204")),
    }
}

#[cfg(test)]
mod tests;
