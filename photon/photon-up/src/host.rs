//! The part of `photon node add`, `node replace` and `upgrade` that runs on a host, as root.
//!
//! The operator's command starts `photon host` through SSH, sends it a [`Request`] as JSON, and reads
//! [`Event`]s. The two programs can be of different releases, so fields are only ever added.
//!
//! # Invariants
//! - An inspection changes nothing.
//! - A change runs in a systemd unit of its own, so it finishes without its caller. A host runs one at a time.
//! - A join token is only in memory and in a file system in memory, and never on a command line.

mod debian;
mod installation;
mod join;
mod restart;
mod settings;
mod step;
mod upgrade;

use std::{
    io::{Read as _, stdin},
    net::IpAddr,
    path::PathBuf,
};

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use photon_runtime::{feature_level, output, version};
use serde::{Deserialize, Serialize};

pub use self::step::UNIT as STEP_UNIT;
use crate::{Servers, exits::now_ms, install, paths::Paths};

/// Starts each line with an [`Event`], because a login script may print other lines.
pub const EVENT_PREFIX: &str = "photon-host: ";
/// Has a directory for each uploaded package, with the file `package.deb` or `package.tar`, and its contents
/// in `tree`.
pub const PACKAGES_DIR: &str = "/var/cache/photon/packages";
const REQUEST_BYTES_MAX: u64 = 1 << 20;

/// What the operator's command asks of a host.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Request {
    /// Identifies a change. A request with the ID of the last change only reports on it.
    pub id: String,
    /// The directory of the package to install, below [`PACKAGES_DIR`].
    pub package: Option<PathBuf>,
    /// How to join a cloud. Without it, the request is an upgrade.
    pub join: Option<Join>,
    /// All other voters run the package, so the databases change their format after this upgrade.
    pub is_last_voter: bool,
}

/// The options of a join.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Join {
    /// The cloud's CA certificate.
    pub ca_pem: String,
    /// The addresses of its voters.
    pub voters: Vec<IpAddr>,
    /// The join token. An inspection has none, and nor has a request to a member.
    pub token: Option<String>,
    /// The node's name. Default: the host name.
    pub name: Option<String>,
    /// The node's address. Default: the one from which it reaches the voters.
    pub address: Option<IpAddr>,
    /// The node stores no objects.
    pub no_object_disks: bool,
}

impl std::fmt::Debug for Join {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Join").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The result of an inspection.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Facts {
    /// The release number of the inspecting program.
    pub version: String,
    /// Its commit, or empty if that is unknown.
    pub commit: String,
    /// Its feature level.
    pub feature_level: u32,
    /// The name that the node has or would get. Empty in a cloud without an address.
    pub name: String,
    /// The address that the node has or would get.
    pub address: Option<IpAddr>,
    /// Describes the form in which the package is or would be installed.
    pub form: String,
    /// The inspecting program is installed, and no upgrade is unfinished.
    pub is_installed: bool,
    /// The host's clock.
    pub unix_ms: u64,
}

impl Facts {
    /// The version and commit, as `photon --version` prints them.
    pub fn build(&self) -> String {
        if self.commit.is_empty() {
            self.version.clone()
        } else {
            format!("{} ({})", self.version, self.commit)
        }
    }
}

/// A line of the output.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Event {
    /// The result of an inspection.
    Facts(Facts),
    /// A line of a change's progress. A repeated request gets all lines again.
    Progress(String),
    /// The change has succeeded.
    Done,
    /// The change has failed.
    Failed(String),
}

/// Arguments of `photon host`.
#[derive(Clone, Debug, Args)]
pub struct HostCommand {
    /// What to do with the request.
    #[arg(value_enum)]
    action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Action {
    /// Check that the request on stdin would succeed.
    Inspect,
    /// Start the request on stdin in a unit, and report on it.
    Run,
    /// Run the started request. Only the unit calls this.
    Work,
}

impl HostCommand {
    /// Runs the action.
    ///
    /// # Errors
    /// If an inspection finds an obstacle, or a change cannot be started. A failed change is an [`Event`].
    pub fn run(&self, servers: Servers) -> Result<()> {
        match self.action {
            Action::Inspect => {
                let request = read_request()?;
                step::wait_until_idle();
                emit(&Event::Facts(inspect(&request, servers)?))
            }
            Action::Run => step::run(&read_request()?),
            Action::Work => step::work(|request| {
                let paths = node_paths()?;
                match &request.join {
                    Some(options) => join::run(&paths, options, request.package.as_deref()),
                    None => upgrade::run(&paths, request),
                }
            }),
        }
    }
}

fn inspect(request: &Request, servers: Servers) -> Result<Facts> {
    let paths = node_paths()?;
    install::check(&paths, servers)?;
    let facts = match &request.join {
        Some(options) => join::inspect(&paths, options, request.package.as_deref())?,
        None => upgrade::inspect(&paths, request)?,
    };
    Ok(Facts {
        version: version::NUMBER.to_owned(),
        commit: version::commit().unwrap_or_default().to_owned(),
        feature_level: feature_level::CURRENT,
        unix_ms: now_ms(),
        ..facts
    })
}

/// The paths of the node that systemd runs, or else the defaults.
fn node_paths() -> Result<Paths> {
    match install::installed_data_dir().and_then(|data_dir| Paths::of_node(&data_dir)) {
        Some(paths) => Ok(paths),
        None => Paths::find(None),
    }
}

fn read_request() -> Result<Request> {
    serde_json::from_reader(stdin().take(REQUEST_BYTES_MAX)).context("the request is incomplete")
}

fn emit(event: &Event) -> Result<()> {
    Ok(output::line(&format!("{EVENT_PREFIX}{}", serde_json::to_string(event)?))?)
}
