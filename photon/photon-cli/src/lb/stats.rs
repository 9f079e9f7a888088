//! `photon lb stats`: traffic counters for each listener of a load balancer, summed over all nodes.

use anyhow::Result;
use fiberlb_proto::v1::{GetLoadBalancerStatsRequest, ListenerStats};
use photon_runtime::output::Row;
use serde::Serialize;

use super::{Session, check_response, name_or_id, rows::ListenerRow};

/// A listener's traffic counters, with the API's field names.
#[derive(Debug, Serialize)]
struct StatsRow {
    listener: ListenerRow,
    /// The listener's display name, for the table only.
    #[serde(skip)]
    display_name: String,
    active_connections: u64,
    total_connections: u64,
    total_requests: u64,
    request_errors: u64,
    bytes_in: u64,
    bytes_out: u64,
}

impl From<ListenerStats> for StatsRow {
    fn from(stats: ListenerStats) -> Self {
        let listener = stats.listener.unwrap_or_default();
        Self {
            display_name: name_or_id(&listener.name, &listener.id),
            listener: listener.into(),
            active_connections: stats.active_connections,
            total_connections: stats.total_connections,
            total_requests: stats.total_requests,
            request_errors: stats.request_errors,
            bytes_in: stats.bytes_in,
            bytes_out: stats.bytes_out,
        }
    }
}

impl Row for StatsRow {
    const COLUMNS: &'static [&'static str] = &[
        "LISTENER",
        "PORT",
        "CONNECTIONS NOW",
        "CONNECTIONS",
        "REQUESTS",
        "FAILED REQUESTS",
        "BYTES IN",
        "BYTES OUT",
    ];

    fn cells(&self) -> Vec<String> {
        let numbers = [
            self.active_connections,
            self.total_connections,
            self.total_requests,
            self.request_errors,
            self.bytes_in,
            self.bytes_out,
        ];
        [self.display_name.clone(), self.listener.port()]
            .into_iter()
            .chain(numbers.map(|number| number.to_string()))
            .collect()
    }
}

/// Prints a load balancer's traffic counters.
pub(super) async fn run(balancer: &str, session: &Session) -> Result<()> {
    let request =
        GetLoadBalancerStatsRequest { project: session.project(), load_balancer: balancer.to_owned() };
    let stats = session.client.load_balancers().get_load_balancer_stats(session.request(request)).await;
    let stats =
        check_response(stats, || format!("could not get the statistics of load balancer {balancer}"))?;
    Ok(session.output.rows(&stats.listeners.into_iter().map(StatsRow::from).collect::<Vec<_>>())?)
}

#[cfg(test)]
mod tests {
    use fiberlb_proto::v1::{Listener, ListenerProtocol};

    use super::*;

    #[test]
    fn row_shows_listener_name_and_port() {
        let listener = Listener {
            name: "dns-53-udp".to_owned(),
            protocol: ListenerProtocol::Udp.into(),
            protocol_port: 53,
            ..Listener::default()
        };
        let stats = ListenerStats {
            listener: Some(listener),
            active_connections: 1,
            total_connections: 5,
            bytes_in: 300,
            bytes_out: 2_000,
            ..ListenerStats::default()
        };
        let row = StatsRow::from(stats);
        assert_eq!(row.cells(), ["dns-53-udp", "53/udp", "1", "5", "0", "0", "300", "2000"]);
    }
}
