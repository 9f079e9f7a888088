//! `photon lb stats`: what has passed at the listeners of a load balancer, on all machines together.

use anyhow::Result;
use fiberlb_proto::v1::{GetLoadBalancerStatsRequest, ListenerStats};
use photon_runtime::output::Row;
use serde::Serialize;

use super::{Session, answer, called, rows::ListenerRow};

/// What has passed at a listener, as the API has it.
#[derive(Debug, Serialize)]
struct StatsRow {
    listener: ListenerRow,
    /// What the listener is called, for people.
    #[serde(skip)]
    called: String,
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
            called: called(&listener.name, &listener.id),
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
        [self.called.clone(), self.listener.port()]
            .into_iter()
            .chain(numbers.map(|number| number.to_string()))
            .collect()
    }
}

/// Shows what has passed at a load balancer.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(balancer: &str, session: &Session) -> Result<()> {
    let request =
        GetLoadBalancerStatsRequest { project: session.project(), load_balancer: balancer.to_owned() };
    let stats = session.client.load_balancers().get_load_balancer_stats(session.request(request)).await;
    let stats = answer(stats, || format!("could not get the statistics of load balancer {balancer}"))?;
    Ok(session.output.rows(&stats.listeners.into_iter().map(StatsRow::from).collect::<Vec<_>>())?)
}

#[cfg(test)]
mod tests {
    use fiberlb_proto::v1::{Listener, ListenerProtocol};

    use super::*;

    #[test]
    fn listener_is_told_by_its_name_and_port() {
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
