//! The server process: binds etcd's port, opens the node, and puts its services behind the two ports.
//!
//! The process's own port is for the nodes of the cluster alone: consensus, and etcd's services as a node that follows
//! needs them of the one that leads. Etcd's port is for etcd's clients.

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
    BackgroundTasks, MemoryUse, PEER_FINISHING, PEER_STREAMS, PEER_VITAL, audit::Answers, open_or_rebuild,
    peers_only, until,
};
use photon_runtime::{
    ConfigError, Context, GrpcServer, OpenPort, Service, StartError, Started, Tls, config::check_address,
};
use tonic::service::interceptor::InterceptedService;

use crate::{
    agent,
    api::{Api, From},
    config::Config,
    failure_detector::{self, FailureDetector},
    gossip::{self, Gossip},
    http, leader_check, lease_expiry,
    node::Node,
    tokens,
};

/// They last: a watch until its client has no more, a snapshot as long as it is large.
const STREAMS: &[&str] = &[
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Maintenance/Snapshot",
    KEEP_ALIVE,
    // One that is to be physical, as long as there is something to free.
    "/etcdserverpb.KV/Compact",
    // A turn comes when it comes.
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

    fn examine(config: &Config, own: Option<&Tls>) -> Result<Vec<String>, StartError> {
        check_address("client.listen", config.client.listen)?;
        gossip::examine(&config.gossip)?;
        flaredb_node::examine(Self::NAME, &config.node, &config.cluster, own)
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        let client = &config.client;
        let least = client.tls_min_version;
        let port = OpenPort::bind("client.listen", client.listen, client.tls, least, &context).await?;
        let urls = client.urls_at(port.address());
        tracing::info!(?urls, "etcd's clients are served here");
        let storage = context.health.condition("storage");
        storage.not_ready("the data folder is being opened");
        let name = name_of(&config)?;
        // Boxed: it is large, and what starts servers in tests holds several of them.
        let open = || Box::pin(Node::open(&config, name.clone(), urls.clone(), &context));
        let node = Arc::new(open_or_rebuild(open).await?);
        storage.ok();
        register(&node, &context);
        run_beside(&node, &config, &context);
        let (mut peers, mut clients) = (peers(&node), http::serve(clients(&node), &node, &context));
        if let Some(listen) = config.gossip.listen {
            let gossip = gossip(&node, &config, listen, &context).await?;
            peers = agent::serve(peers, Arc::clone(&gossip));
            clients = agent::serve(clients, gossip);
        }
        Ok(Started::new(peers).open(port, clients))
    }
}

/// What gossip calls the node, so that it has one name in all lists; without gossip, its number.
fn name_of(config: &Config) -> Result<String, StartError> {
    match config.gossip.listen {
        Some(_) => Ok(config.gossip.name()?),
        None => Ok(config.node.id.to_string()),
    }
}

/// Begins to gossip, and to judge whenever this node leads.
async fn gossip(
    node: &Arc<Node>,
    config: &Config,
    listen: SocketAddr,
    context: &Context,
) -> Result<Arc<Gossip>, StartError> {
    let (gossip, events) = Gossip::start(&config.gossip, listen, ChainFire::NAME, context).await?;
    let metrics = failure_detector::Metrics::default();
    context.metrics.register(|registry| metrics.register(registry));
    let detector = FailureDetector::new(Arc::clone(node), Arc::clone(&gossip), metrics);
    context.tasks.spawn("failure detector", until(context.tasks.shutdown(), detector.sit(events)));
    Ok(gossip)
}

/// What etcd's clients find.
fn clients(node: &Arc<Node>) -> GrpcServer {
    let api = Api { node: Arc::clone(node), from: From::Clients };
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

/// What the other nodes find.
fn peers(node: &Arc<Node>) -> GrpcServer {
    let api = Api { node: Arc::clone(node), from: From::Peers };
    let audits = Answers::service([Arc::clone(&node.hosted)]);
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
        // It bounds its messages itself: a piece of the log is larger than any request.
        .internal(InterceptedService::new(node.raft.service(), peers_only(ChainFire::NAME)))
}

fn register(node: &Arc<Node>, context: &Context) {
    context.metrics.register(|registry| {
        node.metrics.register(registry);
        node.raft_metrics.register(registry);
        let regions = vec![node.hosted.state.clone()];
        registry.register_collector(Box::new(MemoryUse { engine: node.engine.clone(), regions }));
    });
}

/// Starts what goes on beside the requests, and what ends the node after them.
fn run_beside(node: &Arc<Node>, config: &Config, context: &Context) {
    let beside = BackgroundTasks { host: &node.host, hosted: &node.hosted, context, serving: &node.stop };
    beside.start(&config.cluster);
    beside.audit(config.storage.audits());
    let introduce = until(context.tasks.shutdown(), Arc::clone(node).introduce());
    context.tasks.spawn("introduction", introduce);
    let free = until(
        context.tasks.shutdown(),
        crate::service::kv::keep(Arc::clone(node), config.storage.retention()),
    );
    context.tasks.spawn_critical("compaction", free);
    let election_max = Duration::from_millis(config.raft.election_timeout_max_ms);
    let follow = until(context.tasks.shutdown(), leader_check::follow(Arc::clone(node), election_max));
    context.tasks.spawn_critical("contact", follow);
    let api = Api { node: Arc::clone(node), from: From::Peers };
    let keep = until(context.tasks.shutdown(), lease_expiry::keep(api.clone()));
    context.tasks.spawn_critical("leases", keep);
    let replace = until(context.tasks.shutdown(), tokens::replace_keys(api));
    context.tasks.spawn_critical("keys of tokens", replace);
}
