//! The server process: opens the node and serves it on two ports.
//!
//! The peer port carries Raft traffic and the etcd requests that followers forward to the leader. The client
//! port serves etcd clients.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use chainfire_proto::{
    etcdserverpb::{
        auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
        lease_server::LeaseServer, maintenance_server::MaintenanceServer, watch_server::WatchServer,
    },
    v3electionpb::election_server::ElectionServer,
    v3lockpb::lock_server::LockServer,
};
use flaredb_node::{
    BackgroundTasks, MemoryUse, PEER_FINISHING, PEER_STREAMS, PEER_VITAL, RepairsHandler,
    audit::AuditsHandler, open_or_rebuild, peers_only, until,
};
use photon_runtime::{
    ConfigError, Context, GrpcServer, OpenPort, Service, StartError, Started, Tls, config::check_address,
};
use tonic::service::interceptor::InterceptedService;

use crate::{
    agent,
    api::{Api, Origin},
    config::Config,
    failure_detector::{self, FailureDetector},
    gossip::{self, Gossip},
    http, leader_check, lease_expiry,
    node::Node,
    tokens,
};

/// Long-running RPCs, such as watches and snapshot downloads.
const STREAMS: &[&str] = &[
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Maintenance/Snapshot",
    KEEP_ALIVE,
    // A physical compaction runs until all space is reclaimed.
    "/etcdserverpb.KV/Compact",
    // Locks and elections can block indefinitely.
    "/v3lockpb.Lock/Lock",
    "/v3electionpb.Election/Campaign",
    "/v3electionpb.Election/Observe",
];
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// The ChainFire server.
#[derive(Debug)]
pub struct ChainFire;

impl Service for ChainFire {
    const NAME: &'static str = "chainfire";
    type Config = Config;

    fn validate(config: &Config) -> Result<(), ConfigError> {
        config.check()
    }

    fn examine(config: &Config, tls: Option<&Tls>) -> Result<Vec<String>, StartError> {
        check_address("client.listen", config.client.listen)?;
        gossip::preflight(&config.gossip)?;
        flaredb_node::examine(Self::NAME, &config.node, &config.cluster, tls)
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        context.audit.open(&config.node.data_dir);
        let client = &config.client;
        let tls_min_version = client.tls_min_version;
        let port =
            OpenPort::bind("client.listen", client.listen, client.tls, tls_min_version, &context).await?;
        let urls = client.urls_at(port.address());
        tracing::info!(?urls, "serving etcd clients");
        let storage = context.health.condition("storage");
        storage.not_ready("opening the data directory");
        let name = member_name(&config)?;
        // Boxed because the future is large, and tests start several servers in one future.
        let open = || Box::pin(Node::open(&config, name.clone(), urls.clone(), &context));
        let node = Arc::new(open_or_rebuild(open).await?);
        storage.ok();
        register_metrics(&node, &context);
        spawn_background_tasks(&node, &config, &context);
        let mut peers = peer_services(&node, &context);
        let mut clients = http::serve(client_services(&node), &node, &context);
        if let Some(listen) = config.gossip.listen {
            let gossip = start_gossip(&node, &config, listen, &context).await?;
            peers = agent::add_gossip_service(peers, Arc::clone(&gossip));
            clients = agent::add_gossip_service(clients, gossip);
        }
        Ok(Started::new(peers).open(port, clients))
    }
}

/// The node's gossip name, so that all lists agree, or its ID if gossip is disabled.
fn member_name(config: &Config) -> Result<String, StartError> {
    match config.gossip.listen {
        Some(_) => Ok(config.gossip.name()?),
        None => Ok(config.node.id.to_string()),
    }
}

/// Starts gossip and the failure detector.
async fn start_gossip(
    node: &Arc<Node>,
    config: &Config,
    listen: SocketAddr,
    context: &Context,
) -> Result<Arc<Gossip>, StartError> {
    let (gossip, events) = Gossip::start(&config.gossip, listen, ChainFire::NAME, context).await?;
    let metrics = failure_detector::Metrics::default();
    context.metrics.register(|registry| metrics.register(registry));
    let detector = FailureDetector::new(Arc::clone(node), Arc::clone(&gossip), metrics);
    context.tasks.spawn("failure detector", until(context.tasks.shutdown(), detector.run(events)));
    Ok(gossip)
}

/// The services on the client port.
fn client_services(node: &Arc<Node>) -> GrpcServer {
    let api = Api { node: Arc::clone(node), origin: Origin::Clients };
    let message_bytes_max = node.requests.message_bytes_max();
    GrpcServer::new()
        .descriptors(chainfire_proto::FILE_DESCRIPTOR_SET)
        .streams(STREAMS)
        .service(KvServer::new(api.clone()).max_decoding_message_size(message_bytes_max))
        .service(WatchServer::new(api.clone()).max_decoding_message_size(message_bytes_max))
        .service(LeaseServer::new(api.clone()).max_decoding_message_size(message_bytes_max))
        .service(AuthServer::new(api.clone()).max_decoding_message_size(message_bytes_max))
        .service(LockServer::new(api.clone()).max_decoding_message_size(message_bytes_max))
        .service(ElectionServer::new(api.clone()).max_decoding_message_size(message_bytes_max))
        .service(ClusterServer::new(api.clone()).max_decoding_message_size(message_bytes_max))
        .service(MaintenanceServer::new(api).max_decoding_message_size(message_bytes_max))
}

/// The services on the peer port.
fn peer_services(node: &Arc<Node>, context: &Context) -> GrpcServer {
    let api = Api { node: Arc::clone(node), origin: Origin::Peers };
    let audits = AuditsHandler::service([Arc::clone(&node.hosted)]);
    let repairs = RepairsHandler::service(&node.host, &node.hosted, context);
    GrpcServer::new()
        .descriptors(chainfire_proto::FILE_DESCRIPTOR_SET)
        .descriptors(flaredb_raft::FILE_DESCRIPTOR_SET)
        .descriptors(flaredb_node::FILE_DESCRIPTOR_SET)
        .streams(PEER_STREAMS)
        .finishing(PEER_FINISHING)
        .streams(&[KEEP_ALIVE])
        .vital(PEER_VITAL)
        .internal(InterceptedService::new(ClusterServer::new(api.clone()), peers_only(ChainFire::NAME)))
        .internal(InterceptedService::new(MaintenanceServer::new(api.clone()), peers_only(ChainFire::NAME)))
        .internal(InterceptedService::new(LeaseServer::new(api), peers_only(ChainFire::NAME)))
        .internal(InterceptedService::new(audits, peers_only(ChainFire::NAME)))
        .internal(InterceptedService::new(repairs, peers_only(ChainFire::NAME)))
        // The Raft service sets its own message limit, because a log batch can exceed any request.
        .internal(InterceptedService::new(node.raft.service(), peers_only(ChainFire::NAME)))
}

fn register_metrics(node: &Arc<Node>, context: &Context) {
    context.metrics.register(|registry| {
        node.metrics.register(registry);
        node.raft_metrics.register(registry);
        let regions = vec![node.hosted.state.clone()];
        registry.register_collector(Box::new(MemoryUse { engine: node.engine.clone(), regions }));
    });
}

/// Starts the background tasks, including the one that stops the node after requests have drained.
fn spawn_background_tasks(node: &Arc<Node>, config: &Config, context: &Context) {
    let background = BackgroundTasks { host: &node.host, hosted: &node.hosted, context, serving: &node.stop };
    background.start(&config.cluster);
    background.audit(config.storage.audits());
    let publish_task = until(context.tasks.shutdown(), Arc::clone(node).publish_attributes());
    context.tasks.spawn("introduction", publish_task);
    let compaction_task = until(
        context.tasks.shutdown(),
        crate::service::kv::run_maintenance(Arc::clone(node), config.storage.retention()),
    );
    context.tasks.spawn_critical("compaction", compaction_task);
    let election_max = Duration::from_millis(config.raft.election_timeout_max_ms);
    let leader_check_task =
        until(context.tasks.shutdown(), leader_check::monitor(Arc::clone(node), election_max));
    context.tasks.spawn_critical("contact", leader_check_task);
    let api = Api { node: Arc::clone(node), origin: Origin::Peers };
    let lease_task = until(context.tasks.shutdown(), lease_expiry::run(api.clone()));
    context.tasks.spawn_critical("leases", lease_task);
    let key_rotation_task = until(context.tasks.shutdown(), tokens::rotate_keys(api));
    context.tasks.spawn_critical("keys of tokens", key_rotation_task);
}
