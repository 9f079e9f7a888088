//! LightningSTOR's configuration.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use ipnet::IpNet;
use metadata_store::{Backend, MetadataConfig};
use photon_registry::RegistryConfig;
use photon_runtime::{
    AuthConfig, CommonRef, ConfigError, HasCommon, LogConfig, OpenTls, ServerConfig, TlsConfig,
};
use serde::{Deserialize, Serialize};

use crate::storage::{data::GRACE_S, placement::ErasureCode};

/// The complete server configuration.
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
    /// The metadata store for buckets and objects.
    pub metadata: MetadataConfig,
    /// Registration of the control API for service discovery.
    pub registry: RegistryConfig,
    /// The S3 listener.
    pub s3: S3Config,
    /// Scheduling of bucket lifecycle rules.
    pub lifecycle: LifecycleConfig,
    /// The data directory, unless `disks.folders` is set.
    pub data_dir: PathBuf,
    /// Disks, redundancy and repair.
    pub disks: DisksConfig,
    /// The file of keys that encrypt secret access keys. Create it with `photon pki sealing-key`.
    pub sealing_keys_file: PathBuf,
}

/// `[s3]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct S3Config {
    /// The S3 listen address.
    pub listen: SocketAddr,
    /// `off` for plaintext, `server` for TLS. Default: TLS if the process has a certificate.
    pub tls: Option<OpenTls>,
    /// An additional TLS-only address, for remote clients when `listen` is plaintext on loopback.
    pub tls_listen: Option<SocketAddr>,
    /// The region that the service reports. Requests may be signed for any.
    pub region: String,
    /// The DNS names of the S3 endpoint. Buckets can be addressed as subdomains of each.
    pub domains: Vec<String>,
    /// Addresses or CIDR ranges of reverse proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` headers
    /// are trusted.
    pub trusted_proxies: Vec<String>,
    /// Which requests are logged.
    pub access_log: AccessLog,
}

/// Which S3 requests are logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessLog {
    /// No requests.
    Off,
    /// Requests that created, configured or deleted a bucket.
    #[default]
    Buckets,
    /// All requests except reads, including rejected ones.
    Writes,
    /// All requests.
    All,
}

/// `[lifecycle]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LifecycleConfig {
    /// The interval between lifecycle runs.
    pub interval_s: u64,
    /// The length of a lifecycle day. Shorten it only for tests.
    pub day_s: u64,
}

impl Default for LifecycleConfig {
    fn default() -> Self {
        Self { interval_s: 3_600, day_s: 24 * 3_600 }
    }
}

/// `[disks]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DisksConfig {
    /// The data directories, one per disk. Default: `data_dir`.
    pub folders: Vec<PathBuf>,
    /// Which of these directories may become new disks. Those that are in use stay so.
    pub accept: AcceptedFolders,
    /// The redundancy scheme, until `photon storage scheme` sets one. With too few nodes, data is replicated.
    pub redundancy: Redundancy,
    /// The delay before an unresponsive or failed disk's data is rebuilt elsewhere.
    pub away_after_s: u64,
    /// How long deleted data is kept for in-flight reads.
    pub grace_s: u64,
    /// The percentage of disk capacity that may hold deleted data for backups.
    pub backup_percent: u8,
    /// How often all data is read and checked.
    pub scrub_interval_s: u64,
    /// The scrub rate limit of this process.
    pub scrub_bytes_per_s: u64,
    /// The rate limit for moving data onto this process's disks.
    pub repair_bytes_per_s: u64,
}

/// Which directories may become new disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum AcceptedFolders {
    /// `data_dir`, and existing directories that share their file system with neither `/` nor another disk.
    #[default]
    Drives,
    /// All. Those on one file system are one failure domain.
    Folders,
    /// All, and each counts as a drive of its own.
    Unchecked,
    /// None: the node serves objects that other nodes store.
    None,
}

/// A redundancy scheme.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Redundancy {
    /// Three replicas.
    #[serde(rename = "copies")]
    Copies,
    /// Two data shards and one parity shard.
    #[serde(rename = "2+1")]
    TwoAndOne,
    /// Four data shards and two parity shards.
    #[default]
    #[serde(rename = "4+2")]
    FourAndTwo,
}

impl Default for DisksConfig {
    fn default() -> Self {
        Self {
            folders: Vec::new(),
            accept: AcceptedFolders::default(),
            redundancy: Redundancy::default(),
            away_after_s: 600,
            grace_s: GRACE_S,
            backup_percent: 10,
            scrub_interval_s: 14 * 24 * 3_600,
            scrub_bytes_per_s: 32 << 20,
            repair_bytes_per_s: 256 << 20,
        }
    }
}

impl From<Redundancy> for ErasureCode {
    fn from(redundancy: Redundancy) -> Self {
        match redundancy {
            Redundancy::Copies => Self::Copies,
            Redundancy::TwoAndOne => Self::TwoAndOne,
            Redundancy::FourAndTwo => Self::FourAndTwo,
        }
    }
}

impl Config {
    pub(crate) fn disk_dirs(&self) -> Vec<PathBuf> {
        match &self.disks.folders[..] {
            [] => vec![self.data_dir.clone()],
            dirs => dirs.to_vec(),
        }
    }

    /// Validates the constraints that the types do not enforce.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.s3.validate()?;
        if self.disks.grace_s > GRACE_S {
            let accepted = format!("at most {GRACE_S}");
            return Err(ConfigError::invalid("disks.grace_s", self.disks.grace_s.to_string(), accepted));
        }
        if self.disks.backup_percent > 100 {
            return Err(ConfigError::invalid(
                "disks.backup_percent",
                self.disks.backup_percent.to_string(),
                "0 to 100",
            ));
        }
        if self.lifecycle.day_s == 0 {
            return Err(ConfigError::invalid("lifecycle.day_s", "0", "1 or more"));
        }
        self.registry.check()?;
        self.registry.check_reached_at(self.server.listen)?;
        // Peers that share the metadata store must be able to reach this process's disks.
        let is_reachable = !self.server.listen.ip().is_unspecified() || !self.registry.address.is_empty();
        if self.metadata.backend != Backend::Embedded && !is_reachable {
            let accepted =
                "the address at which peers reach this node, since server.listen is a wildcard address";
            return Err(ConfigError::invalid("registry.address", "nothing", accepted));
        }
        Ok(())
    }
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
            s3: S3Config::default(),
            lifecycle: LifecycleConfig::default(),
            data_dir: PathBuf::from("/var/lib/lightningstor"),
            disks: DisksConfig::default(),
            sealing_keys_file: PathBuf::from("/etc/photon/sealing.toml"),
        }
    }
}

impl Default for S3Config {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 9000)),
            tls: None,
            tls_listen: None,
            region: "us-east-1".to_owned(),
            domains: Vec::new(),
            trusted_proxies: Vec::new(),
            access_log: AccessLog::default(),
        }
    }
}

impl HasCommon for Config {
    fn common(&self) -> CommonRef<'_> {
        CommonRef { server: &self.server, tls: &self.tls, auth: &self.auth, log: &self.log }
    }
}

impl S3Config {
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        if self.tls == Some(OpenTls::Mutual) {
            return Err(ConfigError::invalid(
                "s3.tls",
                "\"mutual\"",
                "\"off\" or \"server\": S3's clients have no certificates",
            ));
        }
        if !is_label(&self.region) {
            let accepted = "lower-case letters, digits and hyphens, such as us-east-1";
            return Err(ConfigError::invalid("s3.region", format!("{:?}", self.region), accepted));
        }
        if let Some(invalid) = self.trusted_proxies.iter().find(|text| parse_network(text).is_none()) {
            return Err(ConfigError::invalid(
                "s3.trusted_proxies",
                format!("{invalid:?}"),
                "IP addresses or ranges, such as 10.0.0.0/24",
            ));
        }
        let is_domain = |name: &String| name.split('.').all(is_label) && name.parse::<IpAddr>().is_err();
        if let Some(invalid) = self.domains.iter().find(|name| !is_domain(name)) {
            let accepted = "names of hosts in lower case, without a port, such as s3.example.com";
            return Err(ConfigError::invalid("s3.domains", format!("{invalid:?}"), accepted));
        }
        Ok(())
    }

    /// Returns the URL that clients use for the listener at `address`.
    pub(crate) fn endpoint(&self, tls: OpenTls, address: SocketAddr) -> String {
        let scheme = if tls == OpenTls::Off { "http" } else { "https" };
        match self.domains.first() {
            Some(name) => format!("{scheme}://{name}:{}", address.port()),
            None => format!("{scheme}://{address}"),
        }
    }
}

fn is_label(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// A CIDR range, or one address.
pub(crate) fn parse_network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| Some(text.parse::<IpAddr>().ok()?.to_canonical().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domains_must_be_host_names() {
        let config = |name: &str| S3Config { domains: vec![name.to_owned()], ..S3Config::default() };
        config("s3.example.com").validate().unwrap();
        for invalid in
            ["", "S3.example.com", "s3.example.com:9000", "http://s3.example.com", "10.0.0.1", "a..b"]
        {
            let error = config(invalid).validate().unwrap_err().to_string();
            assert!(error.contains("s3.domains") && error.contains(&format!("{invalid:?}")), "{error}");
        }
    }
}
