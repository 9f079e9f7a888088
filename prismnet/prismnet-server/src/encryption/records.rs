//! The encryption setting, the nodes' reports, and the decisions that follow from them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use metadata_store::{Entity, Record, Scan, StoreError, Version};
use serde::{Deserialize, Serialize};

use crate::metadata::{ServiceStore, keys};

pub(super) const PREFIX: &str = "/prismnet/encryption/";
pub(super) const SETTING: &str = keys::ENCRYPTION_SETTING;
const NODES: &str = keys::ENCRYPTION_NODES;
/// Within FiberLB's reserved ports, so that no tenant's listener can take it.
pub(super) const DEFAULT_PORT: u16 = 7789;
/// The maximum number of nodes listed in one message.
const LISTED_NODES_MAX: usize = 5;
const NO_REPORT: &str = "has not applied the setting; its PrismNET may be down or outdated";

/// Node addresses by public key.
pub(super) type Peers = BTreeMap<String, IpAddr>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Mode {
    Off,
    /// The tunnels are up but carry no traffic. Any node's agent concludes the test.
    Testing,
    On,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Setting {
    pub(super) mode: Mode,
    pub(super) port: u16,
    /// Counts the operator's changes, so that a node recognizes a setting from an older backup.
    pub(super) generation: u64,
    /// Why the last test failed.
    pub(super) failure: Option<String>,
}

impl Setting {
    pub(super) fn new(mode: Mode, port: u16, generation: u64) -> Self {
        Self { mode, port, generation, failure: None }
    }
}

impl Entity for Setting {
    const KIND: &'static str = "EncryptionSetting";
    const SCHEMA: u32 = 1;
}

/// A node's public key and tunnel state. The node deletes it once encryption is off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) setting_version: Version,
    pub(super) address: IpAddr,
    /// Empty without a tunnel.
    pub(super) public_key: String,
    pub(super) implementation: String,
    /// The public keys of the peers with a recent handshake.
    pub(super) connected: BTreeSet<String>,
    pub(super) error: Option<String>,
}

impl Entity for Report {
    const KIND: &'static str = "EncryptionReport";
    const SCHEMA: u32 = 1;
}

/// The key of a node's report. Deleting it revokes the node's public key.
pub(crate) fn node_key(name: &str) -> String {
    format!("{NODES}{name}")
}

/// Whether the text is 32 bytes in canonical base64, as `wg` requires of a key.
pub(super) fn is_key(text: &str) -> bool {
    let [digits @ .., last, b'='] = text.as_bytes() else { return false };
    digits.len() == 42
        && digits.iter().all(|digit| digit.is_ascii_alphanumeric() || b"+/".contains(digit))
        && b"AEIMQUYcgkosw048".contains(last)
}

/// The names of all nodes in the overlay, including those that are down.
pub(super) async fn host_names(store: &ServiceStore) -> Result<BTreeSet<String>, StoreError> {
    let prefix = keys::host("");
    let hosts = photon_records::scan_keys(store, Scan::under(&prefix)).await?;
    Ok(hosts.iter().filter_map(|key| key.strip_prefix(&prefix)).map(str::to_owned).collect())
}

/// All encryption records at one revision.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) setting: Setting,
    /// Absent if no setting is stored.
    pub(super) setting_version: Version,
    pub(super) reports: BTreeMap<String, (Version, Report)>,
}

impl Cluster {
    /// Fails if the setting is unreadable. An unreadable report affects only its own node.
    pub(super) fn decode<'a>(records: impl Iterator<Item = &'a Record>) -> Result<Self, StoreError> {
        let mut cluster = Self {
            setting: Setting::new(Mode::Off, DEFAULT_PORT, 0),
            setting_version: Version::ABSENT,
            reports: BTreeMap::new(),
        };
        for record in records {
            if record.key == SETTING {
                cluster.setting = record.decode()?;
                cluster.setting_version = record.version;
            } else if let Some(name) = record.key.strip_prefix(NODES)
                && let Ok(report) = record.decode()
            {
                cluster.reports.insert(name.to_owned(), (record.version, report));
            }
        }
        Ok(cluster)
    }

    pub(super) fn report(&self, node: &str) -> Option<&Report> {
        self.reports.get(node).map(|(_, report)| report)
    }

    /// A node's peers. If a replacement has taken a lost node's address, the newer report wins.
    pub(super) fn peers(&self, node: &str, address: IpAddr) -> Peers {
        let mut reports: Vec<_> = self.reports.iter().filter(|(name, _)| *name != node).collect();
        reports.sort_by_key(|(_, (version, _))| *version);
        let mut owners = BTreeMap::new();
        for (_, (_, report)) in reports {
            let is_routable = report.address != address && report.address.is_ipv4() == address.is_ipv4();
            if is_routable && is_key(&report.public_key) {
                owners.insert(report.address, report.public_key.clone());
            }
        }
        owners.into_iter().map(|(address, key)| (key, address)).collect()
    }

    /// Why the setting is not fully in effect on a node.
    pub(super) fn problem(&self, node: &str) -> Option<String> {
        let Some(report) = self.report(node) else {
            return (self.setting.mode != Mode::Off).then(|| NO_REPORT.to_owned());
        };
        if report.setting_version != self.setting_version {
            return Some(NO_REPORT.to_owned());
        }
        if report.error.is_some() {
            return report.error.clone();
        }
        let unreachable: Vec<_> = self
            .reports
            .iter()
            .filter(|(name, (_, peer))| *name != node && !report.connected.contains(&peer.public_key))
            .map(|(name, _)| name.as_str())
            .take(LISTED_NODES_MAX)
            .collect();
        let port = self.setting.port;
        (!unreachable.is_empty())
            .then(|| format!("no handshake with {} on UDP port {port}", unreachable.join(", ")))
    }

    /// The setting that concludes the test, or `None` while the test has to continue.
    pub(super) fn test_result(&self, hosts: &BTreeSet<String>, is_overdue: bool) -> Option<Setting> {
        let has_failed = |node: &str| {
            self.report(node).is_some_and(|report| {
                report.setting_version == self.setting_version && report.error.is_some()
            })
        };
        let any_failed = hosts.iter().any(|node| has_failed(node));
        let problems: Vec<_> = hosts
            .iter()
            .filter(|node| !any_failed || has_failed(node))
            .filter_map(|node| Some(format!("{node}: {}", self.problem(node)?)))
            .take(LISTED_NODES_MAX)
            .collect();
        let Setting { port, generation, .. } = self.setting;
        if problems.is_empty() {
            return Some(Setting::new(Mode::On, port, generation));
        }
        (any_failed || is_overdue).then(|| Setting {
            mode: Mode::Off,
            port,
            generation,
            failure: Some(problems.join("; ")),
        })
    }
}
