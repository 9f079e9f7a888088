//! Metrics of calls and connections. Cardinality is bounded by the declared RPCs and gRPC's codes.

mod go_compat;

use std::sync::{Arc, OnceLock};

use http::Response;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
};
use tokio::time::Instant;
use tonic::{Code, Status};

use self::go_compat::GoMetrics;
use super::RpcPath;
use crate::{connections::Connections, metrics::Metrics};

/// The buckets range from a cached read on loopback to the default deadline.
const BUCKETS_S: [f64; 14] =
    [0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 10.0];
const CODE_COUNT: usize = 17;

/// The gRPC server's metrics. Clones share the state.
#[derive(Clone, Debug)]
pub(crate) struct GrpcMetrics {
    calls: Family<CallLabels, Counter>,
    seconds: Family<RpcLabels, Histogram>,
    /// Calls in flight, streams not counted.
    pub(super) in_flight: Gauge,
    /// Open connections.
    pub(super) connections: Gauge,
    /// Connections refused or evicted because too many were open.
    pub(super) refused: Counter,
    go_metrics: GoMetrics,
}

/// One RPC's series, resolved once.
pub(super) struct RpcMetrics {
    rpc: String,
    by_code: [OnceLock<Counter>; CODE_COUNT],
    calls: Family<CallLabels, Counter>,
    seconds: Histogram,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CallLabels {
    rpc: String,
    code: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RpcLabels {
    rpc: String,
}

impl GrpcMetrics {
    /// Registers the metrics of one server.
    pub(crate) fn new(metrics: &Metrics, connections: &Connections) -> Self {
        let calls = Family::default();
        let go_metrics = GoMetrics { rpcs: Arc::default(), calls: Family::clone(&calls) };
        metrics.register_unprefixed(|registry| registry.register_collector(Box::new(go_metrics.clone())));
        let grpc = Self {
            calls,
            seconds: Family::new_with_constructor(|| Histogram::new(BUCKETS_S)),
            in_flight: Gauge::default(),
            connections: connections.open.clone(),
            refused: Counter::default(),
            go_metrics,
        };
        metrics.register(|registry| {
            registry.register("grpc_calls", "Calls by RPC and status code", grpc.calls.clone());
            registry.register("grpc_call_seconds", "Time until the response headers", grpc.seconds.clone());
            registry.register(
                "grpc_calls_in_flight",
                "Calls in flight, streams not counted",
                grpc.in_flight.clone(),
            );
            registry.register("grpc_connections", "Open connections", grpc.connections.clone());
            let help = "Connections refused or evicted because server.connections_max was reached";
            registry.register("grpc_connections_refused", help, grpc.refused.clone());
        });
        grpc
    }

    /// Also exports the RPC's counters under go-grpc-prometheus names.
    pub(super) fn export_go_metrics(&self, rpc: RpcPath) {
        self.go_metrics.add(rpc);
    }

    pub(super) fn for_rpc(&self, path: &str) -> RpcMetrics {
        let rpc = path.to_owned();
        let seconds = self.seconds.get_or_create(&RpcLabels { rpc: rpc.clone() }).clone();
        RpcMetrics { rpc, by_code: Default::default(), calls: self.calls.clone(), seconds }
    }
}

impl RpcMetrics {
    /// Records the status code and latency of a call.
    pub(super) fn record<B>(&self, started_at: Instant, response: &Response<B>) {
        // tonic stores an error response's status in the extensions. Errors later in a stream are not visible
        // here.
        let code = response.extensions().get().map_or(Code::Ok, Status::code);
        if let Some(counter) = self.by_code.get(usize::try_from(code as i32).unwrap_or(CODE_COUNT)) {
            counter.get_or_init(|| self.counter(code)).inc();
        }
        self.seconds.observe(started_at.elapsed().as_secs_f64());
    }

    fn counter(&self, code: Code) -> Counter {
        self.calls.get_or_create(&CallLabels { rpc: self.rpc.clone(), code: format!("{code:?}") }).clone()
    }
}
