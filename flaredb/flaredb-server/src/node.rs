//! One node of a FlareDB cluster: its data, its log, its regions. Opened here, served by [`crate::server`].

use std::{ops::Deref, sync::Arc, time::Duration};

use flaredb_node::{Admission, Host, Identity, OpenError, Settings};
use flaredb_raft::Connector;
use photon_runtime::{Connections, Context, Health};
use tokio_util::sync::CancellationToken;

use crate::{
    clock::Clock,
    cluster_time::ClockAgreement,
    config::Config,
    region::{FIRST_REGION, FlareCommands, Region, Regions},
};

/// The state shared by a node's request handlers and background tasks.
#[derive(Debug)]
pub(crate) struct Node {
    /// The open data directory.
    pub(crate) host: Host,
    /// The advertised endpoint.
    pub(crate) endpoint: String,
    /// The regions hosted on this node.
    pub(crate) regions: Regions,
    /// Issues timestamps for writes.
    pub(crate) clock: Clock,
    /// Whether a majority of the cluster's clocks agree.
    pub(crate) clock_agreement: ClockAgreement,
    /// Limits the number of open watches.
    pub(crate) watches: Admission,
    /// Connections from clients and peers.
    pub(crate) connections: Connections,
    /// Cancels the open watches.
    pub(crate) stop: CancellationToken,
    /// The server's TLS configuration.
    pub(crate) tls: Option<Arc<photon_runtime::Tls>>,
    /// The node's readiness conditions.
    pub(crate) health: Health,
}

impl Deref for Node {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.host
    }
}

impl Node {
    /// Opens the data directory and starts Raft. Fails without modifying the data if it belongs to another
    /// node or cluster.
    pub(crate) async fn open(
        config: &Config,
        connector: Connector,
        context: &Context,
    ) -> Result<Self, OpenError> {
        let host = Host::open(settings(config, connector)).await?;
        let open = |engine: &flaredb_engine::Engine, id| engine.region(id).map(FlareCommands);
        let hosted = host.region(FIRST_REGION, config.storage.write_limits(), open).await?;
        let region = Region::new(Arc::new(hosted), &host, config.storage.namespace_bytes_max);
        Ok(Self {
            host,
            endpoint: config.node.endpoint.clone(),
            regions: Regions::new([Arc::new(region)]),
            clock: Clock::default(),
            clock_agreement: ClockAgreement::default(),
            watches: Admission::new("watches", config.storage.watches_max),
            connections: context.connections.clone(),
            stop: context.shutdown.draining().child_token(),
            tls: context.tls.clone(),
            health: context.health.clone(),
        })
    }
}

fn settings(config: &Config, connector: Connector) -> Settings {
    Settings {
        identity: Identity {
            service: "flaredb",
            node_id: config.node.id,
            cluster: config.cluster.id.clone(),
        },
        data_dir: config.node.data_dir.clone(),
        memory_bytes: config.storage.memory_bytes,
        log_cache_bytes: config.storage.log_cache_bytes(),
        space_low_bytes: config.storage.space_low_bytes,
        checkpoint_interval: Duration::from_millis(config.storage.checkpoint_interval_ms),
        log_entries_kept: config.storage.log_entries_kept,
        log_bytes_kept: config.storage.log_bytes_kept,
        timing: config.raft.timing(config.server.request_timeout()),
        connector,
    }
}
