//! `watch`: prints changes as they happen.

use bytes::Bytes;
use clap::Args;
use futures::TryStreamExt as _;
use photon_runtime::output::Row;
use serde::Serialize;

use super::{Environment, data::parse_bytes_arg, format_bytes};

/// Stream changes until interrupted with Ctrl-C.
#[derive(Debug, Args)]
pub struct Watch {
    /// Namespace name.
    pub(super) namespace: String,
    /// Filter by key prefix. For binary data, use base64:...
    #[arg(long, default_value = "")]
    prefix: String,
    /// Start at this revision, within the retained history; 0: start now.
    #[arg(long, default_value_t = 0, value_name = "REVISION")]
    from: u64,
    /// Exit after this many changes; 0: never.
    #[arg(long, default_value_t = 0)]
    count: u64,
}

/// One change of one record.
#[derive(Serialize)]
struct EventRow {
    revision: u64,
    kind: &'static str,
    key: String,
    previous_version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
}

impl Row for EventRow {
    const COLUMNS: &'static [&'static str] = &["REVISION", "KIND", "KEY", "VALUE"];

    fn cells(&self) -> Vec<String> {
        let value = self.value.clone().unwrap_or_default();
        vec![self.revision.to_string(), self.kind.to_owned(), self.key.clone(), value]
    }
}

fn event_row(revision: u64, key: &[u8], value: Option<Bytes>, previous_version: u64) -> EventRow {
    let kind = match (&value, previous_version) {
        (None, _) => "delete",
        (Some(_), 0) => "create",
        (Some(_), _) => "update",
    };
    EventRow {
        revision,
        kind,
        key: format_bytes(key),
        previous_version,
        value: value.map(|value| format_bytes(&value)),
    }
}

impl Watch {
    pub(super) async fn run(self, environment: Environment<'_>) -> anyhow::Result<()> {
        let prefix = parse_bytes_arg("prefix", &self.prefix)?;
        let client = environment.client.await?;
        let mut revisions = client.watch(&self.namespace, prefix, self.from).await?;
        let mut event_count = 0;
        while let Some(revision) = revisions.try_next().await? {
            for event in revision.events {
                let change = event_row(revision.revision, &event.key, event.value, event.previous_version);
                environment.output.item(&change)?;
                event_count += 1;
                if event_count == self.count {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
