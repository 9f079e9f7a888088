//! Feature levels, which delay a migration or a new restriction until all nodes support it.
//!
//! Each process includes the level of its build in its health report. [`require`] queries all processes on
//! every call. No level is stored, so a downgrade or a restore cannot leave a stale one behind. A node that
//! is down blocks the caller until it returns or is removed. Servers wait on a [`FeatureGate`].
//!
//! Version 0.1.0 reports no level, which counts as 0. Level 1 only adds the report. Each later level has a
//! constant. From [`RELEASE_0_5`] on, all changes of a release share one level.

mod gate;
mod prober;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use futures::{StreamExt as _, stream};
use serde::Deserialize;
use tokio::time::timeout;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

pub use self::gate::FeatureGate;
pub use crate::levels::{
    APPLICATIONS, CURRENT, DISASTER_RECOVERY, FAILOVER_CAPACITY, INSTANCE_PROTECTION, LAN_NETWORKS,
    OBJECT_PLACEMENT, OWNERS, PROJECT_ISOLATION, RELEASE_0_5, SECRET_ROTATION, USER_CREDENTIALS, USERS,
};
use crate::{BoxError, ClientTls, errors::chain, health::PROCESS_METADATA, read_text, roster::Roster};

/// In a cloud without a roster, this file beside the CA certificate lists the URL of each process, one per
/// line.
pub const ENDPOINTS_FILE: &str = "endpoints.txt";

const ROSTER_FILE: &str = "machines.toml";
/// The control ports of every node in a roster: five services, `photon-join`, and ChainFire or its agent.
const NODE_PORTS: [u16; 7] = [7201, 7202, 7203, 7204, 7205, 7206, 7401];
/// FlareDB runs on voters only.
const VOTER_PORT: u16 = 7001;
const PROBES_MAX: usize = 32;
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a feature level is not confirmed. Callers report it in a health condition and try again
/// later.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FeatureLevelError {
    /// The list of nodes is missing, damaged or empty.
    #[error("cannot list the cloud's processes from {}", file.display())]
    UnknownNodes {
        /// The roster, or [`ENDPOINTS_FILE`].
        file: PathBuf,
        /// The problem with the file.
        source: BoxError,
    },
    /// A process did not report its level.
    #[error("the feature level of {endpoint} is unknown: {reason}; start the process, or remove its node")]
    Unavailable {
        /// The URL of the process.
        endpoint: String,
        /// The failure of the health check.
        reason: String,
    },
    /// A process runs an earlier version.
    #[error("{endpoint} has feature level {actual}, but {required} is required; upgrade its node")]
    Outdated {
        /// The URL of the process.
        endpoint: String,
        /// The level that it reports.
        actual: u32,
        /// The level that the caller needs.
        required: u32,
    },
}

#[derive(Deserialize)]
struct Report {
    #[serde(default)]
    feature_level: u32,
}

/// Confirms that every process on every node runs with at least the `required` level. They need not be ready.
///
/// `ca_file` is a service's `tls.ca` or a command's CA certificate; the list of nodes is beside it. The
/// result holds for this moment: an older node can still join or start later.
///
/// # Errors
/// When the nodes are unknown, or for the first process that is outdated or does not answer in 5 seconds.
pub async fn require(
    required: u32,
    ca_file: &Path,
    credentials: &ClientTls,
) -> Result<(), FeatureLevelError> {
    let mut probes = stream::iter(endpoints(ca_file)?)
        .map(|endpoint| require_at(required, endpoint, credentials))
        .buffer_unordered(PROBES_MAX);
    while let Some(result) = probes.next().await {
        result?;
    }
    Ok(())
}

/// Returns the URLs of the processes that [`require`] queries.
///
/// # Errors
/// [`FeatureLevelError::UnknownNodes`]
pub fn endpoints(ca_file: &Path) -> Result<Vec<String>, FeatureLevelError> {
    let roster = ca_file.with_file_name(ROSTER_FILE);
    let has_roster = roster.try_exists().unwrap_or(true);
    let file = if has_roster { roster } else { ca_file.with_file_name(ENDPOINTS_FILE) };
    let result = if has_roster { read_roster(&file) } else { read_list(&file) };
    let source = match result {
        Ok(endpoints) if endpoints.is_empty() => "the list is empty".into(),
        Ok(endpoints) => return Ok(endpoints),
        Err(error) => error,
    };
    Err(FeatureLevelError::UnknownNodes { file, source })
}

fn read_roster(file: &Path) -> Result<Vec<String>, BoxError> {
    let mut endpoints = Vec::new();
    for node in Roster::parse(&read_text(file)?)?.machines {
        for port in NODE_PORTS.into_iter().chain(node.voter.then_some(VOTER_PORT)) {
            endpoints.push(format!("https://{}", SocketAddr::new(node.address, port)));
        }
    }
    Ok(endpoints)
}

fn read_list(file: &Path) -> Result<Vec<String>, BoxError> {
    Ok(read_text(file)?.split_whitespace().map(str::to_owned).collect())
}

async fn require_at(
    required: u32,
    endpoint: String,
    credentials: &ClientTls,
) -> Result<(), FeatureLevelError> {
    let actual = level_at(&endpoint, credentials).await?;
    if actual >= required { Ok(()) } else { Err(FeatureLevelError::Outdated { endpoint, actual, required }) }
}

async fn level_at(endpoint: &str, credentials: &ClientTls) -> Result<u32, FeatureLevelError> {
    let reason = match timeout(PROBE_TIMEOUT, probe(endpoint, credentials)).await {
        Ok(Ok(level)) => return Ok(level),
        Ok(Err(error)) => chain(error.as_ref()).to_string(),
        Err(_elapsed) => format!("no answer in {} s", PROBE_TIMEOUT.as_secs()),
    };
    Err(FeatureLevelError::Unavailable { endpoint: endpoint.to_owned(), reason })
}

async fn probe(endpoint: &str, credentials: &ClientTls) -> Result<u32, BoxError> {
    let channel = credentials.endpoint(endpoint)?.connect_lazy();
    let mut client = HealthClient::with_interceptor(channel, credentials.bearer());
    let response = client.check(HealthCheckRequest::default()).await;
    let response = response.map_err(|status| credentials.explain(&status))?;
    let report = response.metadata().get_bin(PROCESS_METADATA).ok_or("the response has no health report")?;
    Ok(serde_json::from_slice::<Report>(&report.to_bytes()?)?.feature_level)
}
