//! Finds the service of a call, and what is known of its RPC, by the request's path alone.
//!
//! The table is made once from the descriptors: a path that is not in it is no RPC of this process, and the names of
//! metrics are bounded by it.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use http::{Request, Response, Version, uri::PathAndQuery};
use prost_reflect::{DescriptorPool, MethodDescriptor};
use tonic::body::Body;
use tonic_health::pb::health_server::HealthServer;
use tonic_reflection::server::v1::{ServerReflection, ServerReflectionServer};

use super::{
    GrpcServer, Http, RpcRules,
    api::{self, Api},
    descriptors::{DescriptorError, RpcPath, rpc_paths},
    form::Form,
    json::{Call, InJson, JsonPaths},
    metrics::{GrpcMetrics, RpcMetrics},
    service::Handler,
};
use crate::health;

/// RPCs of the runtime's own services that last.
const STREAMS: [&str; 2] =
    ["/grpc.health.v1.Health/Watch", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"];

/// Every RPC of the process by its path, or by its paths if it is called in JSON as well.
pub(crate) struct Router {
    rpcs: HashMap<String, Rpc>,
    /// What users call in JSON, by the same paths, and the document about it. Nothing where there is no control API.
    api: HashMap<String, Rpc>,
    /// Answers what is no call of an RPC.
    http: Option<Rpc>,
    /// Counts calls to paths that are no RPC.
    unknown: RpcMetrics,
}

/// One RPC.
pub(super) struct Rpc {
    handler: Arc<dyn Handler>,
    /// It lasts: no deadline of ours, not counted.
    pub(super) lasts: bool,
    /// It ends by itself when the process drains.
    pub(super) finishes: bool,
    /// It is let in however many calls are in flight, and not counted among them.
    pub(super) vital: bool,
    /// Its response is many messages, so that a deadline must hold while they are sent.
    pub(super) server_streaming: bool,
    /// What its callers speak.
    pub(super) form: Form,
    pub(super) metrics: Arc<RpcMetrics>,
}

/// The services and their descriptors do not fit together: a mistake of the program, found at its start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RouterError {
    #[error(transparent)]
    Descriptors(#[from] DescriptorError),
    #[error("gRPC reflection cannot be set up")]
    Reflection(#[from] tonic_reflection::server::Error),
    #[error("service {0} is served, but not in the descriptors")]
    Undescribed(String),
    #[error("service {0} is added twice")]
    Twice(String),
    #[error("{0} is named as a stream, as vital or in JSON, but no RPC that is served")]
    NoSuchRpc(String),
    #[error("messages in JSON are not described")]
    Json(#[from] prost_reflect::DescriptorError),
}

impl Router {
    /// Routes to the services of `server` and to health and reflection. With `api_bytes_max` they are a control API, which
    /// is there in JSON as well, for messages of so many bytes.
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
        let described = described(&server.descriptors)?;
        let offered: BTreeSet<_> = server.names().filter(|name| !server.internal.contains(name)).collect();
        let mut rpcs = HashMap::new();
        for (name, handler) in server.services {
            add(&mut rpcs, (name, handler), &described, &server.rules, metrics)?;
        }
        if server.tells_in_go {
            described.into_iter().for_each(|rpc| metrics.tell_in_go(rpc));
        }
        if let Some(path) = server.rules.all().find(|path| !rpcs.contains_key(**path)) {
            return Err(RouterError::NoSuchRpc((*path).to_owned()));
        }
        let api = match api_bytes_max {
            Some(bytes_max) if !offered.is_empty() => {
                let api = Api::new(&server.descriptors, |service| offered.contains(service))?;
                in_json(&rpcs, api, bytes_max, metrics)?
            }
            _ => HashMap::new(),
        };
        for paths in server.json {
            add_json(&mut rpcs, paths)?;
        }
        let http = server.http.map(|http| add_http(&mut rpcs, http, metrics));
        Ok(Self { rpcs, api, http, unknown: metrics.of_rpc("unknown") })
    }

    pub(super) fn metrics<'a>(&'a self, rpc: Option<&'a Rpc>) -> &'a RpcMetrics {
        rpc.map_or(&self.unknown, |rpc| &rpc.metrics)
    }

    /// What answers a request. gRPC is not spoken over HTTP/1.1, which cannot say how a call ended.
    pub(super) fn find<B>(&self, request: &Request<B>) -> Option<&Rpc> {
        let path = request.uri().path();
        if Form::of(request) == Form::Grpc {
            let found = self.rpcs.get(path);
            return found.filter(|rpc| rpc.form != Form::Grpc || request.version() == Version::HTTP_2);
        }
        let found = self.api.get(path).or_else(|| self.rpcs.get(path).filter(|rpc| rpc.form != Form::Grpc));
        found.or(self.http.as_ref())
    }

    /// What the caller speaks who asks for a path that nobody serves.
    pub(super) fn form<B>(&self, request: &Request<B>) -> Form {
        match Form::of(request) {
            Form::Http if !self.api.is_empty() => Form::Json,
            form => form,
        }
    }
}

/// Adds the RPCs of a service.
fn add(
    rpcs: &mut HashMap<String, Rpc>,
    (name, handler): (&str, Box<dyn Handler>),
    described: &BTreeSet<RpcPath>,
    rules: &RpcRules,
    metrics: &GrpcMetrics,
) -> Result<(), RouterError> {
    let (handler, before) = (Arc::from(handler), rpcs.len());
    for rpc in described.iter().filter(|rpc| rpc.service == name) {
        let (path, rpc) = Rpc::new(rpc, &handler, rules, metrics);
        if rpcs.insert(path, rpc).is_some() {
            return Err(RouterError::Twice(name.to_owned()));
        }
    }
    match rpcs.len() == before {
        true => Err(RouterError::Undescribed(name.to_owned())),
        false => Ok(()),
    }
}

/// Adds RPCs under the paths at which they are called in JSON.
fn add_json(rpcs: &mut HashMap<String, Rpc>, json: JsonPaths) -> Result<(), RouterError> {
    let described = DescriptorPool::decode(json.descriptors)?;
    for (path, called) in json.paths {
        let missing = || RouterError::NoSuchRpc(called.to_owned());
        let (service, name) = called.trim_start_matches('/').split_once('/').ok_or_else(missing)?;
        let service = described.get_service_by_name(service).ok_or_else(missing)?;
        let method = service.methods().find(|method| method.name() == name).ok_or_else(missing)?;
        let rpc = rpcs.get(called).ok_or_else(missing)?;
        let rpc = rpc.in_json(PathAndQuery::from_static(called), method, json.bytes_max, Form::Gateway);
        if rpcs.insert(path.clone(), rpc).is_some() {
            return Err(RouterError::Twice(path));
        }
    }
    Ok(())
}

/// What programs find that have no client of gRPC.
fn in_json(
    rpcs: &HashMap<String, Rpc>,
    api: Api,
    bytes_max: usize,
    metrics: &GrpcMetrics,
) -> Result<HashMap<String, Rpc>, RouterError> {
    let mut found = HashMap::new();
    for (path, method) in api.calls() {
        let missing = || RouterError::NoSuchRpc(path.clone());
        let rpc = rpcs.get(&path).ok_or_else(missing)?;
        let called = path.parse::<PathAndQuery>().map_err(|_invalid| missing())?;
        // Four letters stand for three bytes.
        let rpc = rpc.in_json(called, method, bytes_max / 3 * 4, Form::Json);
        found.insert(path, rpc);
    }
    let document = Rpc::of_http(Arc::new(api), Form::Json, metrics.of_rpc(api::DOCUMENT));
    found.insert(api::DOCUMENT.to_owned(), document);
    Ok(found)
}

/// Adds the paths of plain HTTP that have rules of their own; returns what answers all others.
fn add_http(rpcs: &mut HashMap<String, Rpc>, http: Http, metrics: &GrpcMetrics) -> Rpc {
    let other = Rpc::of_http(Arc::from(http.handler), Form::Http, metrics.of_rpc("http"));
    let other = Rpc { lasts: http.lasts, finishes: http.lasts, ..other };
    let vital = || Rpc { vital: true, ..other.answered_by(Arc::clone(&other.handler)) };
    rpcs.extend(http.vital.iter().map(|path| ((*path).to_owned(), vital())));
    other
}

impl Rpc {
    fn new(
        rpc: &RpcPath,
        handler: &Arc<dyn Handler>,
        rules: &RpcRules,
        metrics: &GrpcMetrics,
    ) -> (String, Self) {
        let path = rpc.path();
        let finishes = rules.finishing.contains(path.as_str());
        let lasts = finishes || rules.streams.contains(path.as_str());
        let vital = rules.vital.contains(path.as_str());
        let metrics = Arc::new(metrics.of_rpc(&path));
        let (handler, server_streaming, form) = (Arc::clone(handler), rpc.server_streaming, Form::Grpc);
        (path, Self { handler, lasts, finishes, vital, server_streaming, form, metrics })
    }

    /// What is no RPC.
    fn of_http(handler: Arc<dyn Handler>, form: Form, metrics: RpcMetrics) -> Self {
        let metrics = Arc::new(metrics);
        Self { handler, lasts: false, finishes: false, vital: false, server_streaming: false, form, metrics }
    }

    /// The same in JSON. `path` is the RPC's own.
    fn in_json(&self, path: PathAndQuery, method: MethodDescriptor, bytes_max: usize, form: Form) -> Self {
        let call = Call { handler: Arc::clone(&self.handler), path, method, bytes_max, form };
        Self { form, ..self.answered_by(Arc::new(InJson::new(call))) }
    }

    /// The same, answered by something else.
    fn answered_by(&self, handler: Arc<dyn Handler>) -> Self {
        Self { handler, metrics: Arc::clone(&self.metrics), ..*self }
    }

    pub(super) fn call(&self, request: Request<Body>) -> impl Future<Output = Response<Body>> + Send + use<> {
        self.handler.call(request)
    }
}

fn described(descriptors: &[&[u8]]) -> Result<BTreeSet<RpcPath>, DescriptorError> {
    let mut all = BTreeSet::new();
    for encoded in descriptors {
        all.extend(rpc_paths(encoded)?);
    }
    Ok(all)
}

fn reflection(
    descriptors: &[&'static [u8]],
) -> Result<ServerReflectionServer<impl ServerReflection>, RouterError> {
    let builder = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
    let builder =
        descriptors.iter().fold(builder, |builder, set| builder.register_encoded_file_descriptor_set(set));
    Ok(builder.build_v1()?)
}
