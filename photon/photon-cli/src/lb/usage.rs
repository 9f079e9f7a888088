//! `photon lb usage`: a load balancer's traffic over time, summed over all nodes.

use anyhow::Result;
use fiberlb_proto::v1::{GetLoadBalancerUsageRequest, UsageFigures, usage_client::UsageClient};
use photon_runtime::output::Row;
use serde::Serialize;

use super::{Session, check_response};
use crate::{
    timestamp::format_time,
    vm::usage::{HistoryOptions, bytes, print_warnings},
};

pub(super) const EXAMPLES: &str = "Examples:
  photon lb usage web
  photon lb usage web --range week --peak";

/// One step of the history, with the API's field names.
#[derive(Debug, Serialize)]
struct PointRow {
    unix_ms: u64,
    active_connections: f32,
    connections_per_s: f32,
    requests_per_s: f32,
    errors_per_s: f32,
    server_errors_per_s: f32,
    received_bytes_per_s: f32,
    sent_bytes_per_s: f32,
}

impl PointRow {
    fn new(unix_ms: u64, figures: UsageFigures) -> Self {
        Self {
            unix_ms,
            active_connections: figures.active_connections,
            connections_per_s: figures.connections_per_s,
            requests_per_s: figures.requests_per_s,
            errors_per_s: figures.errors_per_s,
            server_errors_per_s: figures.server_errors_per_s,
            received_bytes_per_s: figures.received_bytes_per_s,
            sent_bytes_per_s: figures.sent_bytes_per_s,
        }
    }
}

impl Row for PointRow {
    const COLUMNS: &'static [&'static str] =
        &["TIME", "OPEN", "CONNECTIONS/S", "REQUESTS/S", "FAILED/S", "5XX/S", "IN/S", "OUT/S"];

    fn cells(&self) -> Vec<String> {
        let counts = [
            self.active_connections,
            self.connections_per_s,
            self.requests_per_s,
            self.errors_per_s,
            self.server_errors_per_s,
        ];
        let mut cells = vec![format_time(self.unix_ms)];
        cells.extend(counts.map(|count| format!("{count:.2}")));
        cells.extend([self.received_bytes_per_s, self.sent_bytes_per_s].map(bytes));
        cells
    }
}

pub(super) async fn run(balancer: &str, options: &HistoryOptions, session: &Session) -> Result<()> {
    let request = GetLoadBalancerUsageRequest {
        project: session.project(),
        load_balancer: balancer.to_owned(),
        range: options.range(),
    };
    let mut client = UsageClient::new(session.client.channel.clone());
    let response = client.get_load_balancer_usage(session.request(request)).await;
    let history =
        check_response(response, || format!("could not get the usage of load balancer {balancer}"))?;
    print_warnings(&history.warnings);
    let points = history.points.iter();
    let rows = points.map(|point| {
        PointRow::new(point.unix_ms, options.select(point.mean, point.peak).unwrap_or_default())
    });
    Ok(session.output.rows(&rows.collect::<Vec<_>>())?)
}
