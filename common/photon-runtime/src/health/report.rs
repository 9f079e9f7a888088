//! The readiness report: the body of `/readyz`. It is also sent as metadata of gRPC health checks, whose
//! protocol cannot carry a reason.

use std::net::SocketAddr;

use serde_json::{Value, json};
use tonic::metadata::{BinaryMetadataValue, MetadataMap, MetadataValue};

use super::{Health, Readiness};
use crate::{levels, version};

/// The metadata key of the JSON report in `grpc.health.v1.Health/Check` responses for the whole process.
pub const PROCESS_METADATA: &str = "photon-process-bin";

/// A larger report is omitted, because peers accept only 16 KiB of headers in total.
const METADATA_BYTES_MAX: usize = 8 << 10;

/// Identifies the process in its readiness report.
#[derive(Debug, Clone)]
pub(crate) struct ProcessInfo {
    pub(crate) service: &'static str,
    pub(crate) node: String,
    /// The gRPC address, so that an operator who knows only the HTTP port can find it.
    pub(crate) grpc: SocketAddr,
}

impl ProcessInfo {
    /// Builds the readiness report.
    pub(crate) fn report(&self, readiness: &Readiness) -> Value {
        json!({
            "ready": readiness.is_ready(),
            "service": self.service,
            "node": self.node,
            "version": version::NUMBER,
            "commit": version::commit(),
            "feature_level": levels::CURRENT,
            "grpc": self.grpc,
            "draining": readiness.draining,
            "conditions": readiness.conditions,
        })
    }

    /// Adds the report and the fixes of its warnings to a response's metadata, as far as they fit.
    pub(super) fn attach_report(&self, health: &Health, readiness: &Readiness, metadata: &mut MetadataMap) {
        let mut report = self.report(readiness);
        report["peers"] = json!(health.peers(readiness));
        let without_fixes = report.to_string();
        report["fixes"] = json!(health.fixes(readiness));
        let text = Some(report.to_string()).filter(|text| text.len() <= METADATA_BYTES_MAX);
        let text = text.unwrap_or(without_fixes);
        if text.len() <= METADATA_BYTES_MAX {
            let value: BinaryMetadataValue = MetadataValue::from_bytes(text.as_bytes());
            metadata.insert_bin(PROCESS_METADATA, value);
        }
    }
}
