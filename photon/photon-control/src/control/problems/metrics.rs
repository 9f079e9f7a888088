//! Exports the latest report as metrics.

use std::fmt;

use prometheus_client::{collector::Collector, encoding::DescriptorEncoder, metrics::MetricType};
use tokio::sync::watch;

use super::monitor::Latest;

#[derive(Debug)]
pub(super) struct ProblemMetrics(pub(super) watch::Receiver<Latest>);

impl Collector for ProblemMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(Ok(report)) = self.0.borrow().clone() else { return Ok(()) };

        let help = "1 for each problem that photon doctor lists";
        let mut metric = encoder.encode_descriptor("problems", help, None, MetricType::Gauge)?;
        for problem in &report.problems {
            let labels = [
                ("id", escape(&problem.id)),
                ("kind", escape(&problem.kind)),
                ("subject", escape(&problem.subject)),
                ("severity", escape(&problem.severity)),
            ];
            metric.encode_family(&labels)?.encode_gauge(&1_i64)?;
        }

        let help = "Time since the last completed evaluation of the problems began";
        let mut metric = encoder.encode_descriptor("problems_age_seconds", help, None, MetricType::Gauge)?;
        metric.encode_gauge(&report.started_at.elapsed().as_secs_f64())?;

        let name = "certificate_expiry_timestamp_seconds";
        let help = "When the first of a node's certificates expires";
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for node in &report.nodes {
            let expiry_s = node.inspection.certificate_expires_unix_s.cast_signed();
            metric.encode_family(&[("node", escape(&node.name))])?.encode_gauge(&expiry_s)?;
        }

        if let Some(backup_ms) = report.last_backup_ms {
            let name = "last_backup_timestamp_seconds";
            let help = "When the last successful backup was taken; 0 if there is none";
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            metric.encode_gauge(&(backup_ms / 1_000).cast_signed())?;
        }
        Ok(())
    }
}

/// The encoder writes label values unchanged.
fn escape(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"")
}
