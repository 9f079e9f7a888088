//! The server process: opens the node, registers its gRPC services with the runtime, and starts the
//! background tasks.
//!
//! No request is served before the node is open, and the node is not ready until a linearizable read has
//! succeeded.

use std::{sync::Arc, time::Duration};

use flaredb_node::{
    BackgroundTasks, MemoryUse, PEER_FINISHING, PEER_STREAMS, PEER_VITAL, RepairsHandler,
    audit::{AuditsHandler, Schedule},
    dial, open_or_rebuild, peers_only, until,
};
use flaredb_proto::v1::{
    cluster_server::ClusterServer, kv_cas_server::KvCasServer, kv_raw_server::KvRawServer,
    kv_reads_server::KvReadsServer, maintenance_server::MaintenanceServer, members_server::MembersServer,
    moves_server::MovesServer, namespace_quotas_server::NamespaceQuotasServer,
    namespaces_server::NamespacesServer, project_budgets_server::ProjectBudgetsServer,
    project_namespaces_server::ProjectNamespacesServer,
};
use flaredb_raft::Connector;
use photon_registry::ServiceInfo;
use photon_runtime::{ConfigError, Context, GrpcServer, Service, StartError, Started, Tls};
use tonic::service::interceptor::InterceptedService;

use crate::{
    capacity, cluster_time, config::Config, expiry, leader, metrics::NamespaceSizes, node::Node,
    service::Api, status, tenants::Tenants,
};

/// RPCs that are exempt from the request deadline. Watches and read streams are long-lived, and a snapshot's
/// duration depends on its size. `AddMember` and `StateHash` also scale with the data, and have their own
/// timeouts.
const STREAMS: &[&str] = &[
    "/photon.flaredb.v1.KvCas/Watch",
    "/photon.flaredb.v1.KvReads/GetEach",
    "/photon.flaredb.v1.Maintenance/SaveSnapshot",
    "/photon.flaredb.v1.Maintenance/RestoreSnapshot",
    "/photon.flaredb.v1.Cluster/AddMember",
    "/photon.flaredb.v1.Maintenance/StateHash",
];

/// RPCs that run until the client closes its stream. When the process drains, they still respond to the
/// requests already accepted.
const FINISHING: &[&str] = &["/photon.flaredb.v1.KvCas/CommitEach"];

/// The FlareDB server.
#[derive(Debug)]
pub struct FlareDb;

impl Service for FlareDb {
    const NAME: &'static str = "flaredb";
    type Config = Config;

    fn validate(config: &Config) -> Result<(), ConfigError> {
        config.check()
    }

    fn examine(config: &Config, tls: Option<&Tls>) -> Result<Vec<String>, StartError> {
        flaredb_node::examine(Self::NAME, &config.node, &config.cluster, tls)
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        context.audit.open(&config.node.data_dir);
        let storage = context.health.condition("storage");
        storage.not_ready("opening the data directory");
        // The future is boxed because it is large, and test harnesses hold several of them.
        let open = || Box::pin(Node::open(&config, Connector::new(dial(context.tls.as_ref())), &context));
        let node = open_or_rebuild(open).await?;
        let node = Arc::new(node);
        storage.ok();
        warn_if_moved(&node);
        register_metrics(&node, &context);
        start_background_tasks(&node, &config, &context);
        let number = config.node.id.to_string();
        let address = config.node.endpoint.clone();
        photon_registry::announce(
            &config.registry,
            ServiceInfo { service: Self::NAME, number, address },
            &context,
        )?;
        let tenants = Arc::new(Tenants::start(node.regions.first()?, &config, &context));
        let api = Api::new(Arc::clone(&node), Arc::clone(&tenants), context.audit.clone());
        let server = services(&node, api, &context, config.server.message_size_max())?;
        Ok(Started::from(server).tokens(tenants))
    }
}

/// Warns if the membership has another endpoint for this node, because the leader then cannot reach it.
fn warn_if_moved(node: &Node) {
    let id = node.identity.node_id;
    let endpoint = &node.endpoint;
    let mut members = node.regions.iter().flat_map(|region| region.group.status().members);
    if let Some(member) = members.find(|member| member.id == id && member.endpoint != *endpoint) {
        tracing::warn!(
            "this node last knew itself at {}; unless that was changed since, run: flaredb member update {id} {endpoint}",
            member.endpoint
        );
    }
}

/// Builds the gRPC server with all services and their request size limit.
fn services(
    node: &Node,
    api: Api,
    context: &Context,
    request_bytes_max: usize,
) -> Result<GrpcServer, StartError> {
    let audits = AuditsHandler::service(node.regions.iter().map(|region| Arc::clone(region.hosted())));
    let repairs = RepairsHandler::service(&node.host, node.regions.first()?.hosted(), context);
    let server = GrpcServer::new()
        .descriptors(flaredb_proto::FILE_DESCRIPTOR_SET)
        .descriptors(flaredb_raft::FILE_DESCRIPTOR_SET)
        .descriptors(flaredb_node::FILE_DESCRIPTOR_SET)
        .streams(STREAMS)
        .streams(PEER_STREAMS)
        .finishing(FINISHING)
        .finishing(PEER_FINISHING)
        .vital(PEER_VITAL)
        .service(KvCasServer::new(api.clone()).max_decoding_message_size(request_bytes_max))
        .service(KvReadsServer::new(api.clone()).max_decoding_message_size(request_bytes_max))
        .service(KvRawServer::new(api.clone()).max_decoding_message_size(request_bytes_max))
        .service(NamespacesServer::new(api.clone()).max_decoding_message_size(request_bytes_max))
        .service(NamespaceQuotasServer::new(api.clone()).max_decoding_message_size(request_bytes_max))
        .service(ProjectNamespacesServer::new(api.clone()).max_decoding_message_size(request_bytes_max))
        .service(ProjectBudgetsServer::new(api.clone()).max_decoding_message_size(request_bytes_max))
        .service(MovesServer::new(api.clone()).max_decoding_message_size(request_bytes_max))
        .service(ClusterServer::new(api.clone()).max_decoding_message_size(request_bytes_max))
        .service(MembersServer::new(api.clone()).max_decoding_message_size(request_bytes_max))
        .service(MaintenanceServer::new(api).max_decoding_message_size(request_bytes_max))
        .error_details(status::DETAIL_TYPE, status::expects_bare_detail)
        .internal(InterceptedService::new(audits, peers_only(FlareDb::NAME)))
        .internal(InterceptedService::new(repairs, peers_only(FlareDb::NAME)))
        // The Raft service has its own message size limit, because a batch of log entries is larger than any
        // request.
        .internal(InterceptedService::new(node.raft.service(), peers_only(FlareDb::NAME)));
    Ok(server)
}

fn register_metrics(node: &Node, context: &Context) {
    context.metrics.register(|registry| {
        node.metrics.register(registry);
        node.raft_metrics.register(registry);
        for region in node.regions.iter() {
            registry.register_collector(Box::new(NamespaceSizes(region.state.clone())));
        }
        let regions = node.regions.iter().map(|region| region.state.clone()).collect();
        registry.register_collector(Box::new(MemoryUse { engine: node.engine.clone(), regions }));
    });
}

/// Starts the background tasks, including the one that shuts the node down once requests have drained.
fn start_background_tasks(node: &Arc<Node>, config: &Config, context: &Context) {
    let schedule = Schedule {
        every: Duration::from_millis(config.storage.audit_interval_ms),
        bytes_max: config.storage.audit_bytes_max,
    };
    for region in node.regions.iter() {
        let background =
            BackgroundTasks { host: &node.host, hosted: region.hosted(), context, serving: &node.stop };
        background.start(&config.cluster);
        background.audit(schedule);
        let cleanup = leader::run_compaction(Arc::clone(node), Arc::clone(region), config.storage());
        context.tasks.spawn_critical("history", until(context.tasks.shutdown(), cleanup));
        let expiry = expiry::run(Arc::clone(region), context.health.notice("expiry"));
        context.tasks.spawn_critical("expiry", until(context.tasks.shutdown(), expiry));
    }
    let monitor = capacity::monitor(Arc::clone(node), context.health.notice("capacity"));
    context.tasks.spawn_critical("capacity", until(context.tasks.shutdown(), monitor));
    let clocks = cluster_time::track_cluster_time(Arc::clone(node));
    context.tasks.spawn_critical("clocks", until(context.tasks.shutdown(), clocks));
}
