//! `photon vm top` and `photon vm usage`, and their counterparts for nodes.

use anyhow::Result;
use clap::{Args, ValueEnum};
use photon_runtime::output::{Row, remark};
use plasmavmc_proto::v1::{
    GetInstanceUsageRequest, GetNodeUsageRequest, ListInstanceUsageRequest, ListNodeUsageRequest,
    UsageFigures, UsageHistory,
};
use serde::Serialize;

use super::{Session, check_response, name_or_id, parse::format_size};
use crate::{selection::list::ProjectRow, timestamp::format_time};

pub(super) const TOP_EXAMPLES: &str = "Examples:
  photon vm top
  photon vm top --sort disk --limit 10
  watch photon vm top
Nodes take a sample every 10 seconds. CPU is a percentage of the instance's vCPUs.";

pub(super) const HISTORY_EXAMPLES: &str = "Examples:
  photon vm usage web
  photon vm usage web --range month --peak";

/// Options of the commands that show current usage.
#[derive(Debug, Args)]
pub(crate) struct Top {
    /// The figure to sort by. Disk and network are bytes in both directions.
    #[arg(long, value_enum, ignore_case = true, default_value = "cpu")]
    sort: SortKey,
    /// Show only the first rows.
    #[arg(long, value_name = "ROWS")]
    limit: Option<usize>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SortKey {
    Cpu,
    Memory,
    Disk,
    Network,
}

/// Options of the commands that show a history.
#[derive(Debug, Args)]
pub(crate) struct HistoryOptions {
    /// How far back to look. The steps are 10 seconds, 5 minutes, 30 minutes and 2 hours.
    #[arg(long, value_enum, ignore_case = true, default_value = "hour")]
    range: Range,
    /// Show the highest sample of each step instead of the mean.
    #[arg(long)]
    peak: bool,
}

/// Numbered like `UsageRange` in the APIs.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Range {
    Hour = 1,
    Day = 2,
    Week = 3,
    Month = 4,
}

/// Usage figures, with the API's field names.
#[derive(Debug, Default, Serialize)]
struct Figures {
    cpu_percent: Option<f32>,
    memory_bytes: Option<f32>,
    memory_total_bytes: Option<f32>,
    disk_read_bytes_per_s: Option<f32>,
    disk_written_bytes_per_s: Option<f32>,
    disk_operations_per_s: Option<f32>,
    network_received_bytes_per_s: Option<f32>,
    network_sent_bytes_per_s: Option<f32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    disk_used_percent: Option<f32>,
}

#[derive(Debug, Serialize)]
struct InstanceRow {
    id: String,
    name: String,
    project_id: String,
    node: String,
    cpus: u32,
    #[serde(flatten)]
    figures: Figures,
}

#[derive(Debug, Serialize)]
struct NodeRow {
    name: String,
    #[serde(flatten)]
    figures: Figures,
}

#[derive(Debug, Serialize)]
struct PointRow {
    unix_ms: u64,
    #[serde(flatten)]
    figures: Figures,
}

impl Top {
    /// Sorts rows in descending order, and applies the limit.
    fn arrange<R>(&self, rows: &mut Vec<R>, figures: fn(&R) -> &Figures) {
        rows.sort_by(|one, other| figures(other).get(self.sort).total_cmp(&figures(one).get(self.sort)));
        rows.truncate(self.limit.unwrap_or(usize::MAX));
    }
}

impl HistoryOptions {
    pub(crate) fn range(&self) -> i32 {
        self.range as i32
    }

    pub(crate) fn select<T>(&self, mean: T, peak: T) -> T {
        if self.peak { peak } else { mean }
    }
}

impl From<Option<UsageFigures>> for Figures {
    fn from(figures: Option<UsageFigures>) -> Self {
        let figures = figures.unwrap_or_default();
        Self {
            cpu_percent: figures.cpu_percent,
            memory_bytes: figures.memory_bytes,
            memory_total_bytes: figures.memory_total_bytes,
            disk_read_bytes_per_s: figures.disk_read_bytes_per_s,
            disk_written_bytes_per_s: figures.disk_written_bytes_per_s,
            disk_operations_per_s: figures.disk_operations_per_s,
            network_received_bytes_per_s: figures.network_received_bytes_per_s,
            network_sent_bytes_per_s: figures.network_sent_bytes_per_s,
            disk_used_percent: figures.disk_used_percent,
        }
    }
}

impl Figures {
    fn get(&self, key: SortKey) -> f32 {
        let parts = match key {
            SortKey::Cpu => [self.cpu_percent, None],
            SortKey::Memory => [self.memory_bytes, None],
            SortKey::Disk => [self.disk_read_bytes_per_s, self.disk_written_bytes_per_s],
            SortKey::Network => [self.network_received_bytes_per_s, self.network_sent_bytes_per_s],
        };
        parts.into_iter().flatten().sum()
    }

    /// Returns `leading`, followed by the figures that all tables show.
    fn cells(&self, mut leading: Vec<String>) -> Vec<String> {
        leading.extend([
            cell(self.cpu_percent, percent),
            cell(self.memory_bytes, bytes),
            cell(self.disk_read_bytes_per_s, bytes),
            cell(self.disk_written_bytes_per_s, bytes),
            cell(self.disk_operations_per_s, |rate| format!("{rate:.0}")),
            cell(self.network_received_bytes_per_s, bytes),
            cell(self.network_sent_bytes_per_s, bytes),
        ]);
        leading
    }
}

impl ProjectRow for InstanceRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for InstanceRow {
    const COLUMNS: &'static [&'static str] = &[
        "INSTANCE",
        "NODE",
        "VCPUS",
        "CPU",
        "MEMORY",
        "READ/S",
        "WRITTEN/S",
        "IOPS",
        "NET IN/S",
        "NET OUT/S",
    ];

    fn cells(&self) -> Vec<String> {
        self.figures.cells(vec![name_or_id(&self.name, &self.id), self.node.clone(), self.cpus.to_string()])
    }
}

impl Row for NodeRow {
    const COLUMNS: &'static [&'static str] =
        &["NODE", "CPU", "MEMORY", "READ/S", "WRITTEN/S", "IOPS", "NET IN/S", "NET OUT/S", "DISK USED"];

    fn cells(&self) -> Vec<String> {
        let mut cells = self.figures.cells(vec![self.name.clone()]);
        cells.push(cell(self.figures.disk_used_percent, percent));
        cells
    }
}

impl Row for PointRow {
    const COLUMNS: &'static [&'static str] =
        &["TIME", "CPU", "MEMORY", "READ/S", "WRITTEN/S", "IOPS", "NET IN/S", "NET OUT/S"];

    fn cells(&self) -> Vec<String> {
        self.figures.cells(vec![format_time(self.unix_ms)])
    }
}

fn cell(value: Option<f32>, format: fn(f32) -> String) -> String {
    value.map_or_else(|| "-".to_owned(), format)
}

fn percent(value: f32) -> String {
    format!("{value:.1}%")
}

/// Formats a number of bytes.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
pub(crate) fn bytes(value: f32) -> String {
    format_size(value.round() as u64)
}

/// Prints why figures may be missing.
pub(crate) fn print_warnings(warnings: &[String]) {
    warnings.iter().for_each(|warning| remark(&format!("warning: {warning}")));
}

pub(super) async fn top(options: &Top, session: &Session) -> Result<()> {
    let request = session.request(ListInstanceUsageRequest { project: session.project() });
    let response = session.client.usage().list_instance_usage(request).await;
    let response = check_response(response, || "could not get the usage of instances".to_owned())?;
    print_warnings(&response.warnings);
    let rows = response.instances.into_iter().map(|instance| InstanceRow {
        id: instance.id,
        name: instance.name,
        project_id: instance.project_id,
        node: instance.node,
        cpus: instance.cpus,
        figures: instance.figures.into(),
    });
    let mut rows = rows.collect();
    options.arrange(&mut rows, |row: &InstanceRow| &row.figures);
    session.print_list(&rows).await
}

pub(super) async fn top_nodes(options: &Top, session: &Session) -> Result<()> {
    let response = session.client.usage().list_node_usage(session.request(ListNodeUsageRequest {})).await;
    let response = check_response(response, || "could not get the usage of nodes".to_owned())?;
    print_warnings(&response.warnings);
    let rows =
        response.nodes.into_iter().map(|node| NodeRow { name: node.name, figures: node.figures.into() });
    let mut rows = rows.collect();
    options.arrange(&mut rows, |row: &NodeRow| &row.figures);
    Ok(session.output.rows(&rows)?)
}

pub(super) async fn instance_history(
    instance: &str,
    options: &HistoryOptions,
    session: &Session,
) -> Result<()> {
    let request = GetInstanceUsageRequest {
        project: session.project(),
        instance: instance.to_owned(),
        range: options.range(),
    };
    let response = session.client.usage().get_instance_usage(session.request(request)).await;
    let history = check_response(response, || format!("could not get the usage of instance {instance}"))?;
    print_history(&history, options, session)
}

pub(super) async fn node_history(node: &str, options: &HistoryOptions, session: &Session) -> Result<()> {
    let request = GetNodeUsageRequest { node: node.to_owned(), range: options.range() };
    let response = session.client.usage().get_node_usage(session.request(request)).await;
    let history = check_response(response, || format!("could not get the usage of node {node}"))?;
    print_history(&history, options, session)
}

fn print_history(history: &UsageHistory, options: &HistoryOptions, session: &Session) -> Result<()> {
    print_warnings(&history.warnings);
    let points = history.points.iter();
    let rows = points.map(|point| PointRow {
        unix_ms: point.unix_ms,
        figures: options.select(point.mean, point.peak).into(),
    });
    Ok(session.output.rows(&rows.collect::<Vec<_>>())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn top_sorts_by_both_directions_and_shows_unknown_figures_as_dashes() {
        let node = |name: &str, read, written| NodeRow {
            name: name.to_owned(),
            figures: Figures {
                disk_read_bytes_per_s: read,
                disk_written_bytes_per_s: written,
                ..Figures::default()
            },
        };
        let mut rows = vec![
            node("new", None, None),
            node("reads", Some(3_000.0), None),
            node("both", Some(2_048.0), Some(2_048.0)),
        ];

        Top { sort: SortKey::Disk, limit: Some(2) }.arrange(&mut rows, |row| &row.figures);

        assert_eq!(rows.iter().map(|row| row.name.as_str()).collect::<Vec<_>>(), ["both", "reads"]);
        assert_eq!(rows[0].cells(), ["both", "-", "-", "2 KiB", "2 KiB", "-", "-", "-", "-"]);
    }
}
