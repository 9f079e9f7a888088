//! The same counters under the names that servers in Go have for them (go-grpc-prometheus), for dashboards and alerts that
//! were made for such a server.
//!
//! How a stream ended is not counted, so of streams there is only how many began.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter, counter::Counter, family::Family},
};
use tonic::Code;

use super::{CODES, CallLabels};
use crate::grpc::RpcPath;

/// RPCs that are told of so, and what is counted of all. Clones are of the same.
#[derive(Clone, Debug)]
pub(super) struct InGo {
    pub(super) rpcs: Arc<Mutex<BTreeSet<RpcPath>>>,
    pub(super) calls: Family<CallLabels, Counter>,
}

impl InGo {
    pub(super) fn add(&self, rpc: RpcPath) {
        self.rpcs.lock().unwrap_or_else(PoisonError::into_inner).insert(rpc);
    }

    /// How many calls had each answer.
    fn answers(&self, rpc: &RpcPath) -> Vec<(Code, u64)> {
        let codes = (0..).take(CODES).map(Code::from_i32);
        let answers = codes.filter_map(|code| {
            let labels = CallLabels { rpc: rpc.path(), code: format!("{code:?}") };
            Some((code, self.calls.get(&labels)?.get()))
        });
        answers.collect()
    }
}

impl Collector for InGo {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let rpcs = self.rpcs.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if rpcs.is_empty() {
            return Ok(());
        }
        let help = "Calls that began, by RPC";
        let mut started =
            encoder.encode_descriptor("grpc_server_started", help, None, MetricType::Counter)?;
        for rpc in &rpcs {
            let begun = self.answers(rpc).iter().map(|(_, calls)| calls).sum::<u64>();
            ConstCounter::new(begun).encode(started.encode_family(&labels(rpc))?)?;
        }
        let help = "Calls that ended, by RPC and code";
        let mut handled =
            encoder.encode_descriptor("grpc_server_handled", help, None, MetricType::Counter)?;
        for rpc in rpcs.iter().filter(|rpc| kind(rpc) == "unary") {
            for (code, calls) in self.answers(rpc) {
                let labels = labels(rpc).into_iter().chain([("grpc_code", name(code))]);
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
        ("grpc_type", kind(rpc).to_owned()),
    ]
}

fn kind(rpc: &RpcPath) -> &'static str {
    match (rpc.client_streaming, rpc.server_streaming) {
        (false, false) => "unary",
        (true, false) => "client_stream",
        (false, true) => "server_stream",
        (true, true) => "bidi_stream",
    }
}

/// A code as Go writes it.
fn name(code: Code) -> String {
    match code {
        Code::Ok => "OK".to_owned(),
        Code::Cancelled => "Canceled".to_owned(),
        other => format!("{other:?}"),
    }
}
