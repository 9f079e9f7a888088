//! `flaredb namespace`: creates, shows, updates and deletes namespaces.

use clap::{Subcommand, ValueEnum};
use flaredb_client::commands::describe;
use flaredb_proto::v1::{self, CreateNamespaceRequest, NamespaceMode, UpdateNamespaceRequest};
use photon_runtime::operator::{NonInteractive, confirm};
use serde::Serialize;

use super::{
    Options,
    output::{self, Row},
};
use crate::status::mode_name;

/// Namespace subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum NamespaceCommand {
    /// Create a namespace.
    Create {
        /// Namespace name: lower-case letters, digits and hyphens.
        name: String,
        /// Consistency mode. Strong: writes compare versions, reads are up to date. Eventual: last writer
        /// wins, any node serves reads.
        #[arg(long, value_enum, default_value = "strong")]
        mode: Mode,
        /// Required prefix for all keys.
        #[arg(long, default_value = "")]
        key_prefix: String,
        /// Maximum number of records; 0: unlimited.
        #[arg(long, default_value_t = 0)]
        keys_max: u64,
        /// Maximum total size of keys and values in bytes; 0: unlimited.
        #[arg(long, default_value_t = 0)]
        bytes_max: u64,
    },
    /// List namespaces that you may read.
    List,
    /// Show one namespace.
    #[command(alias = "show")]
    Describe {
        /// Namespace name.
        name: String,
    },
    /// Change a namespace's quotas.
    #[command(group = clap::ArgGroup::new("quota").required(true).multiple(true))]
    Update {
        /// Namespace name.
        name: String,
        /// Maximum number of records; 0: unlimited.
        #[arg(long, group = "quota")]
        keys_max: Option<u64>,
        /// Maximum total size of keys and values in bytes; 0: unlimited.
        #[arg(long, group = "quota")]
        bytes_max: Option<u64>,
    },
    /// Delete a namespace and all its records.
    Delete {
        /// Namespace name.
        name: String,
        /// Skip confirmation. Required without a terminal.
        #[arg(long)]
        yes: bool,
    },
}

/// A namespace's immutable consistency mode.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Mode {
    /// Linearizable.
    Strong,
    /// Last writer wins.
    Eventual,
}

impl From<Mode> for NamespaceMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Strong => Self::Strong,
            Mode::Eventual => Self::Eventual,
        }
    }
}

#[derive(Serialize)]
struct NamespaceRow {
    name: String,
    id: u32,
    mode: &'static str,
    key_prefix: String,
    keys: u64,
    bytes: u64,
    keys_max: u64,
    bytes_max: u64,
    revision: u64,
    oldest_revision: u64,
}

impl From<v1::Namespace> for NamespaceRow {
    fn from(namespace: v1::Namespace) -> Self {
        Self {
            id: namespace.id,
            mode: mode_name(namespace.mode()),
            key_prefix: output::format_bytes(&namespace.key_prefix),
            keys: namespace.keys,
            bytes: namespace.bytes,
            keys_max: namespace.keys_max,
            bytes_max: namespace.bytes_max,
            revision: namespace.revision,
            oldest_revision: namespace.oldest_revision,
            name: namespace.name,
        }
    }
}

impl Row for NamespaceRow {
    const COLUMNS: &'static [&'static str] =
        &["NAME", "ID", "MODE", "PREFIX", "KEYS", "BYTES", "REVISION", "OLDEST"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.id.to_string(),
            self.mode.to_owned(),
            self.key_prefix.clone(),
            format_usage(self.keys, self.keys_max),
            format_usage(self.bytes, self.bytes_max),
            self.revision.to_string(),
            self.oldest_revision.to_string(),
        ]
    }
}

fn format_usage(count: u64, limit: u64) -> String {
    if limit == 0 { count.to_string() } else { format!("{count}/{limit}") }
}

pub(crate) async fn run(command: NamespaceCommand, options: &Options) -> anyhow::Result<()> {
    let client = options.connect.client().await?;
    let namespaces = client.namespaces();
    match command {
        NamespaceCommand::Create { name, mode, key_prefix, keys_max, bytes_max } => {
            let mode = NamespaceMode::from(mode).into();
            let key_prefix = output::parse_bytes(&key_prefix)?;
            let request = CreateNamespaceRequest { name, mode, key_prefix, keys_max, bytes_max };
            let namespace = namespaces.create(request).await?;
            Ok(options.output.row(&NamespaceRow::from(namespace))?)
        }
        NamespaceCommand::List => {
            let rows: Vec<NamespaceRow> = namespaces.list().await?.into_iter().map(Into::into).collect();
            Ok(options.output.rows(&rows)?)
        }
        NamespaceCommand::Describe { name } => {
            let namespace = describe(&client, &name).await?;
            Ok(options.output.row(&NamespaceRow::from(namespace))?)
        }
        NamespaceCommand::Update { name, keys_max, bytes_max } => {
            let namespace = namespaces.update(UpdateNamespaceRequest { name, keys_max, bytes_max }).await?;
            Ok(options.output.row(&NamespaceRow::from(namespace))?)
        }
        NamespaceCommand::Delete { name, yes } => {
            let cluster = options.connect.endpoints()?.join(", ");
            let prompt =
                format!("This deletes every record of namespace {name:?} in the cluster at {cluster}.");
            confirm(&prompt, yes, NonInteractive::Refused)?;
            namespaces.delete(&name).await?;
            output::remark(&format!("namespace {name} is deleted"));
            Ok(())
        }
    }
}
