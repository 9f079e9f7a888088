//! Maps a request's path to its handler and its RPC's rules.
//!
//! The routing table is built once from the descriptors. It lists every RPC of the process, and so also
//! bounds the cardinality of metrics.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use futures::future::BoxFuture;
use http::{Request, Response, Version, uri::PathAndQuery};
use prost_reflect::{DescriptorPool, MethodDescriptor};
use tonic::body::Body;
use tonic_health::pb::health_server::HealthServer;
use tonic_reflection::server::v1::{ServerReflection, ServerReflectionServer};

use super::{
    GrpcServer, HttpFallback, RpcRules,
    api::{self, Api},
    audited::{AuditedHandler, Auditing},
    descriptors::{DescriptorError, RpcPath, rpc_paths},
    json::{JsonHandler, JsonPaths, JsonRpc},
    local::Variant,
    metrics::{GrpcMetrics, RpcMetrics},
    protocol::Protocol,
    service::Handler,
};
use crate::{audit::policy::Policy, health};

/// The long-lived RPCs of the runtime's built-in services.
const STREAMS: [&str; 2] =
    ["/grpc.health.v1.Health/Watch", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"];

/// Routes requests by path. An RPC that is also served as JSON has several routes.
pub(crate) struct Router {
    rpcs: HashMap<String, Rpc>,
    /// The control API's JSON routes, at the same paths as gRPC, and its OpenAPI document. Empty on a port
    /// without a control API.
    api: HashMap<String, Rpc>,
    /// The fallback for requests that are not RPCs.
    http: Option<Rpc>,
    /// Counts requests that match no route.
    unknown: RpcMetrics,
}

/// The handler and the rules of one route.
pub(super) struct Rpc {
    handler: Arc<dyn Handler>,
    /// The RPC has no server deadline and does not count as an in-flight call.
    pub(super) is_long_lived: bool,
    /// A drain lets the RPC finish instead of terminating its response.
    pub(super) finishes_on_drain: bool,
    /// The RPC is exempt from the limit on in-flight calls and does not count towards it.
    pub(super) vital: bool,
    /// The response is a stream, so the deadline must also be enforced while it is sent.
    pub(super) server_streaming: bool,
    pub(super) protocol: Protocol,
    pub(super) metrics: Arc<RpcMetrics>,
    pub(super) auditing: Auditing,
}

/// The services do not match their descriptors. This is a programming error, detected at startup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RouterError {
    #[error(transparent)]
    Descriptors(#[from] DescriptorError),
    #[error("gRPC reflection cannot be set up")]
    Reflection(#[from] tonic_reflection::server::Error),
    #[error("service {0} is served, but not in the descriptors")]
    Undescribed(String),
    #[error("service {0} is added twice")]
    Duplicate(String),
    #[error("{0} is registered as a stream, as vital, for a variant or for JSON, but is not a served RPC")]
    NoSuchRpc(String),
    #[error("the descriptors of the JSON API cannot be read")]
    Json(#[from] prost_reflect::DescriptorError),
}

impl Router {
    /// Routes to the services of `server`, plus health and reflection. If `api_bytes_max` is set, the
    /// services form a control API and are also served as JSON, with that message size limit.
    pub(crate) fn new(
        server: GrpcServer,
        health: health::Server,
        metrics: &GrpcMetrics,
        api_bytes_max: Option<usize>,
    ) -> Result<Self, RouterError> {
        let reflection = reflection(&server.descriptors)?;
        let server = server
            .internal(HealthServer::new(health))
            .internal(reflection)
            .descriptors(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .descriptors(tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET)
            .streams(&STREAMS);
        let declared_rpcs = list_rpcs(&server.descriptors)?;
        let public_services: BTreeSet<_> =
            server.names().filter(|name| !server.internal.contains(name)).collect();
        let mut rpcs = HashMap::new();
        for (name, handler) in server.services {
            add_service(&mut rpcs, (name, handler), &declared_rpcs, &server.rules, metrics)?;
        }
        let mut prefixes = BTreeSet::from([""]);
        for Variant { prefix, path, handler } in server.variants {
            let Some((rpc, handler)) = rpcs.get(&path).zip(handler) else {
                return Err(RouterError::NoSuchRpc(path));
            };
            rpcs.insert(format!("{prefix}{path}"), rpc.with_handler(handler));
            prefixes.insert(prefix);
        }
        add_auditing(&mut rpcs, &server.descriptors, &prefixes)?;
        if server.has_go_metrics {
            declared_rpcs.into_iter().for_each(|rpc| metrics.export_go_metrics(rpc));
        }
        if let Some(path) = server.rules.all().find(|path| !rpcs.contains_key(**path)) {
            return Err(RouterError::NoSuchRpc((*path).to_owned()));
        }
        let api = match api_bytes_max {
            Some(bytes_max) if !public_services.is_empty() => {
                let api = Api::new(&server.descriptors, |service| public_services.contains(service))?;
                control_api_routes(&rpcs, api, bytes_max, metrics)?
            }
            _ => HashMap::new(),
        };
        for paths in server.json {
            add_json(&mut rpcs, paths)?;
        }
        let http = server.http.map(|http| add_http(&mut rpcs, http, metrics));
        Ok(Self { rpcs, api, http, unknown: metrics.for_rpc("unknown") })
    }

    pub(super) fn metrics<'a>(&'a self, rpc: Option<&'a Rpc>) -> &'a RpcMetrics {
        rpc.map_or(&self.unknown, |rpc| &rpc.metrics)
    }

    /// Finds the route for a request. gRPC requires HTTP/2, whose trailers carry the call's status.
    pub(super) fn find<B>(&self, request: &Request<B>) -> Option<&Rpc> {
        let path = request.uri().path();
        if Protocol::from_content_type(request) == Protocol::Grpc {
            let route = self.rpcs.get(path);
            return route
                .filter(|rpc| rpc.protocol != Protocol::Grpc || request.version() == Version::HTTP_2);
        }
        let route =
            self.api.get(path).or_else(|| self.rpcs.get(path).filter(|rpc| rpc.protocol != Protocol::Grpc));
        route.or(self.http.as_ref())
    }

    /// Selects the protocol of the error for a request that matches no route.
    pub(super) fn fallback_protocol<B>(&self, request: &Request<B>) -> Protocol {
        match Protocol::from_content_type(request) {
            Protocol::Http if !self.api.is_empty() => Protocol::Json,
            protocol => protocol,
        }
    }
}

fn add_service(
    rpcs: &mut HashMap<String, Rpc>,
    (name, handler): (&str, Arc<dyn Handler>),
    declared_rpcs: &BTreeSet<RpcPath>,
    rules: &RpcRules,
    metrics: &GrpcMetrics,
) -> Result<(), RouterError> {
    let count_before = rpcs.len();
    for rpc in declared_rpcs.iter().filter(|rpc| rpc.service == name) {
        let (path, rpc) = Rpc::new(rpc, &handler, rules, metrics);
        if rpcs.insert(path, rpc).is_some() {
            return Err(RouterError::Duplicate(name.to_owned()));
        }
    }
    match rpcs.len() == count_before {
        true => Err(RouterError::Undescribed(name.to_owned())),
        false => Ok(()),
    }
}

/// Makes the RPCs that change something record their calls.
fn add_auditing(
    rpcs: &mut HashMap<String, Rpc>,
    descriptors: &[&[u8]],
    prefixes: &BTreeSet<&str>,
) -> Result<(), RouterError> {
    let mut pool = DescriptorPool::new();
    for encoded in descriptors {
        pool.decode_file_descriptor_set(*encoded)?;
    }
    for service in pool.services() {
        for method in service.methods() {
            let policy = Policy::for_rpc(service.full_name(), method.name());
            for prefix in prefixes {
                let rpc = rpcs.get_mut(&format!("{prefix}/{}/{}", service.full_name(), method.name()));
                let Some(rpc) = rpc.filter(|_| policy != Policy::Never) else { continue };
                rpc.handler = Arc::new(AuditedHandler::new(Arc::clone(&rpc.handler), &method));
                rpc.auditing = Auditing::Rpc { method: method.name().into(), policy };
            }
        }
    }
    Ok(())
}

/// Adds the grpc-gateway routes.
fn add_json(rpcs: &mut HashMap<String, Rpc>, json: JsonPaths) -> Result<(), RouterError> {
    let pool = DescriptorPool::decode(json.descriptors)?;
    for (path, rpc_path) in json.paths {
        let missing = || RouterError::NoSuchRpc(rpc_path.to_owned());
        let (service, name) = rpc_path.trim_start_matches('/').split_once('/').ok_or_else(missing)?;
        let service = pool.get_service_by_name(service).ok_or_else(missing)?;
        let method = service.methods().find(|method| method.name() == name).ok_or_else(missing)?;
        let rpc = rpcs.get(rpc_path).ok_or_else(missing)?;
        let rpc =
            rpc.json_route(PathAndQuery::from_static(rpc_path), method, json.bytes_max, Protocol::Gateway);
        if rpcs.insert(path.clone(), rpc).is_some() {
            return Err(RouterError::Duplicate(path));
        }
    }
    Ok(())
}

/// Builds the control API's JSON routes, including the OpenAPI document.
fn control_api_routes(
    rpcs: &HashMap<String, Rpc>,
    api: Api,
    bytes_max: usize,
    metrics: &GrpcMetrics,
) -> Result<HashMap<String, Rpc>, RouterError> {
    let mut routes = HashMap::new();
    for (path, method) in api.calls() {
        let missing = || RouterError::NoSuchRpc(path.clone());
        let rpc = rpcs.get(&path).ok_or_else(missing)?;
        let rpc_path = path.parse::<PathAndQuery>().map_err(|_invalid| missing())?;
        // Base64 encodes three bytes as four characters.
        let rpc = rpc.json_route(rpc_path, method, bytes_max / 3 * 4, Protocol::Json);
        routes.insert(path, rpc);
    }
    let document = Rpc::plain_http(Arc::new(api), Protocol::Json, metrics.for_rpc(api::OPENAPI_PATH));
    routes.insert(api::OPENAPI_PATH.to_owned(), document);
    Ok(routes)
}

/// Adds routes for the HTTP paths that bypass the concurrency limit, and returns the fallback route.
fn add_http(rpcs: &mut HashMap<String, Rpc>, http: HttpFallback, metrics: &GrpcMetrics) -> Rpc {
    let fallback = Rpc::plain_http(Arc::from(http.handler), Protocol::Http, metrics.for_rpc("http"));
    let fallback =
        Rpc { is_long_lived: http.is_long_lived, finishes_on_drain: http.is_long_lived, ..fallback };
    let vital = || Rpc { vital: true, ..fallback.with_handler(Arc::clone(&fallback.handler)) };
    rpcs.extend(http.vital.iter().map(|path| ((*path).to_owned(), vital())));
    // Long transfers are a data path.
    Rpc { auditing: if http.is_long_lived { Auditing::Off } else { Auditing::Http }, ..fallback }
}

impl Rpc {
    fn new(
        rpc: &RpcPath,
        handler: &Arc<dyn Handler>,
        rules: &RpcRules,
        metrics: &GrpcMetrics,
    ) -> (String, Self) {
        let path = rpc.path();
        let finishes_on_drain = rules.finishing.contains(path.as_str());
        let is_long_lived = finishes_on_drain || rules.streams.contains(path.as_str());
        let vital = rules.vital.contains(path.as_str());
        let metrics = Arc::new(metrics.for_rpc(&path));
        let handler = Arc::clone(handler);
        let server_streaming = rpc.server_streaming;
        let protocol = Protocol::Grpc;
        let auditing = Auditing::Off;
        let rpc = Self {
            handler,
            is_long_lived,
            finishes_on_drain,
            vital,
            server_streaming,
            protocol,
            metrics,
            auditing,
        };
        (path, rpc)
    }

    /// Creates a route for plain HTTP requests.
    fn plain_http(handler: Arc<dyn Handler>, protocol: Protocol, metrics: RpcMetrics) -> Self {
        let metrics = Arc::new(metrics);
        Self {
            handler,
            is_long_lived: false,
            finishes_on_drain: false,
            vital: false,
            server_streaming: false,
            protocol,
            metrics,
            auditing: Auditing::Off,
        }
    }

    /// Returns the JSON route for this RPC, whose gRPC path is `path`.
    fn json_route(
        &self,
        path: PathAndQuery,
        method: MethodDescriptor,
        bytes_max: usize,
        protocol: Protocol,
    ) -> Self {
        let call = JsonRpc { handler: Arc::clone(&self.handler), path, method, bytes_max, protocol };
        Self { protocol, ..self.with_handler(Arc::new(JsonHandler::new(call))) }
    }

    fn with_handler(&self, handler: Arc<dyn Handler>) -> Self {
        Self { handler, metrics: Arc::clone(&self.metrics), auditing: self.auditing.clone(), ..*self }
    }

    pub(super) fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        self.handler.call(request)
    }
}

fn list_rpcs(descriptors: &[&[u8]]) -> Result<BTreeSet<RpcPath>, DescriptorError> {
    let mut paths = BTreeSet::new();
    for encoded in descriptors {
        paths.extend(rpc_paths(encoded)?);
    }
    Ok(paths)
}

fn reflection(
    descriptors: &[&'static [u8]],
) -> Result<ServerReflectionServer<impl ServerReflection>, RouterError> {
    let builder = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(photon_advice::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
    let builder =
        descriptors.iter().fold(builder, |builder, set| builder.register_encoded_file_descriptor_set(set));
    Ok(builder.build_v1()?)
}
