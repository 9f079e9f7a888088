//! Exports the call counters under the names of go-grpc-prometheus, for dashboards and alerts written for Go
//! servers.
//!
//! The final status of a stream is not recorded, so streams appear only in `grpc_server_started`.

use std::{collections::BTreeSet, fmt, sync::Arc};

use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter, counter::Counter, family::Family},
};
use tonic::Code;

use super::{CODE_COUNT, CallLabels};
use crate::grpc::RpcPath;

/// Exports the counters in `calls` for the RPCs in `rpcs`. Clones share the state.
#[derive(Clone, Debug)]
pub(super) struct GoMetrics {
    pub(super) rpcs: Arc<Mutex<BTreeSet<RpcPath>>>,
    pub(super) calls: Family<CallLabels, Counter>,
}

impl GoMetrics {
    pub(super) fn add(&self, rpc: RpcPath) {
        self.rpcs.lock().insert(rpc);
    }

    fn counts_by_code(&self, rpc: &RpcPath) -> Vec<(Code, u64)> {
        let codes = (0..).take(CODE_COUNT).map(Code::from_i32);
        let counts = codes.filter_map(|code| {
            let labels = CallLabels { rpc: rpc.path(), code: format!("{code:?}") };
            Some((code, self.calls.get(&labels)?.get()))
        });
        counts.collect()
    }
}

impl Collector for GoMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let rpcs = self.rpcs.lock().clone();
        if rpcs.is_empty() {
            return Ok(());
        }
        let help = "Calls started, by RPC";
        let mut started =
            encoder.encode_descriptor("grpc_server_started", help, None, MetricType::Counter)?;
        for rpc in &rpcs {
            let total = self.counts_by_code(rpc).iter().map(|(_, calls)| calls).sum::<u64>();
            ConstCounter::new(total).encode(started.encode_family(&labels(rpc))?)?;
        }
        let help = "Calls completed, by RPC and code";
        let mut handled =
            encoder.encode_descriptor("grpc_server_handled", help, None, MetricType::Counter)?;
        for rpc in rpcs.iter().filter(|rpc| rpc_type(rpc) == "unary") {
            for (code, calls) in self.counts_by_code(rpc) {
                let labels = labels(rpc).into_iter().chain([("grpc_code", go_code_name(code))]);
                let labels = labels.collect::<Vec<_>>();
                ConstCounter::new(calls).encode(handled.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

fn labels(rpc: &RpcPath) -> Vec<(&'static str, String)> {
    vec![
        ("grpc_service", rpc.service.clone()),
        ("grpc_method", rpc.method.clone()),
        ("grpc_type", rpc_type(rpc).to_owned()),
    ]
}

fn rpc_type(rpc: &RpcPath) -> &'static str {
    match (rpc.client_streaming, rpc.server_streaming) {
        (false, false) => "unary",
        (true, false) => "client_stream",
        (false, true) => "server_stream",
        (true, true) => "bidi_stream",
    }
}

/// Returns grpc-go's spelling of a status code.
fn go_code_name(code: Code) -> String {
    match code {
        Code::Ok => "OK".to_owned(),
        Code::Cancelled => "Canceled".to_owned(),
        other => format!("{other:?}"),
    }
}
