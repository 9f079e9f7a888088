//! The reconciler for encryption: follows the setting and the peers' keys, and reports this node's state.

use std::{future::pending, net::IpAddr, path::Path, sync::Arc, time::Duration};

use metadata_store::{Cache, CacheLimits, Commit, MetadataStore as _, StoreError, Version, Write, encode};
use nix::net::if_::if_nametoindex;
use photon_records::DesiredState as _;
use photon_runtime::{Condition, Context, StartError, Takeover, advice::FixKind, errors::chain, next_tick};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    files::TunnelConfig,
    node::Node,
    records::{Cluster, Mode, PREFIX, Peers, Report, SETTING, Setting, host_names, node_key},
};
use crate::{
    config::NodeConfig,
    desired_state::DesiredState,
    devices::{OVERLAY, VXLAN_PORT},
    metadata::ServiceStore,
    plan::Plan,
};

/// External changes to the interface, routes and rules are repaired at this interval.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while a new peer's handshake is expected.
const HANDSHAKE_INTERVAL: Duration = Duration::from_millis(250);
/// WireGuard repeats a lost handshake every five seconds.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a restarted node waits for the store, as the informer does before it uses its checkpoint.
const START_TIMEOUT: Duration = Duration::from_secs(2);
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// Holds back the data path until plain VXLAN is either allowed or blocked. Dropping it signals that the
/// data path has finished its shutdown.
#[derive(Debug)]
pub(crate) struct Barrier(watch::Receiver<bool>);

impl Barrier {
    pub(crate) async fn wait(&mut self) {
        let has_stopped = self.0.wait_for(|is_open| *is_open).await.is_err();
        if has_stopped {
            pending::<()>().await;
        }
    }
}

/// Starts this node's agent.
pub(crate) fn start(
    config: &NodeConfig,
    data_dir: &Path,
    store: &ServiceStore,
    plans: watch::Receiver<Arc<Plan>>,
    context: &Context,
) -> Result<Barrier, StartError> {
    let name = config.node_name()?;
    let address = config.tunnel_address();
    let (barrier, receiver) = watch::channel(false);
    let agent = Agent {
        node: Node::new(&name, address, config.vxlan_port.unwrap_or(VXLAN_PORT), data_dir),
        name,
        address,
        store: store.clone(),
        cache: Cache::start(Arc::new(store.clone()), PREFIX, CacheLimits::default()),
        plans,
        barrier,
        notice: context.health.notice("encryption"),
        offline_start: data_dir.join(DesiredState::FILE).exists().then(|| Instant::now() + START_TIMEOUT),
        error: None,
    };
    let task = agent.run(context.takeover.clone(), context.shutdown.draining());
    context.tasks.spawn_critical("encryption", task);
    Ok(Barrier(receiver))
}

struct Agent {
    name: String,
    address: IpAddr,
    node: Node,
    store: ServiceStore,
    cache: Cache,
    plans: watch::Receiver<Arc<Plan>>,
    barrier: watch::Sender<bool>,
    notice: Condition,
    /// When to start without the store. A new node never does, because it does not know the setting.
    offline_start: Option<Instant>,
    /// Why the configuration could not be applied.
    error: Option<String>,
}

impl Agent {
    async fn run(mut self, takeover: Takeover, draining: CancellationToken) {
        let Some(_turn) = draining.run_until_cancelled(takeover.turn()).await else { return };
        draining.run_until_cancelled(Box::pin(self.reconcile())).await;
        self.barrier.closed().await;
        // The tunnel stays for as long as the data path does.
        if !takeover.is_superseded()
            && if_nametoindex(OVERLAY).is_err()
            && let Err(error) = self.node.remove().await
        {
            tracing::warn!(%error, "could not remove the WireGuard tunnel");
        }
    }

    async fn reconcile(&mut self) {
        let mut config = self.node.adopt();
        if config.mode == Mode::Off {
            self.wait_for_setting().await;
        }
        let mut revisions = self.cache.versions();
        let mut setting_version = Version::ABSENT;
        let mut changed_at = Instant::now();
        let mut apply_at = changed_at;
        loop {
            let cluster = self.cluster();
            if let Some(cluster) = &cluster {
                let desired = desired_config(cluster, &config, &self.name, self.address);
                if desired != config || cluster.setting_version != setting_version {
                    config = desired;
                    setting_version = cluster.setting_version;
                    changed_at = Instant::now();
                    apply_at = changed_at;
                }
            }
            let is_overdue = changed_at.elapsed() >= TEST_TIMEOUT;
            if apply_at <= Instant::now() {
                self.apply(&config).await;
                let is_connecting = self.error.is_none() && self.missing_peer(&config).is_some();
                apply_at = match is_connecting && !is_overdue {
                    true => Instant::now() + HANDSHAKE_INTERVAL,
                    false => next_tick(REPAIR_INTERVAL).deadline(),
                };
            }
            self.update_notice(&config, is_overdue);
            if let Some(cluster) = &cluster {
                match timeout(STORE_TIMEOUT, self.publish(cluster, &config, is_overdue)).await {
                    // After a conflict, the cache delivers the newer record.
                    Ok(Ok(()) | Err(StoreError::Conflict(_))) => {}
                    Ok(Err(error)) => {
                        tracing::warn!(error = %chain(&error), "could not publish the encryption state")
                    }
                    Err(_elapsed) => tracing::warn!("publishing the encryption state timed out"),
                }
            }
            tokio::select! {
                Ok(()) = revisions.changed() => {}
                Ok(()) = self.plans.changed(), if config.mode == Mode::Off => {}
                () = sleep_until(apply_at) => {}
            }
        }
    }

    async fn wait_for_setting(&self) {
        let mut revisions = self.cache.versions();
        while self.cluster().is_none() && self.offline_start.is_none_or(|start| Instant::now() < start) {
            drop(timeout(Duration::from_millis(100), revisions.changed()).await);
        }
    }

    /// `None` until the records are loaded, and while the setting is unreadable.
    fn cluster(&self) -> Option<Cluster> {
        self.cache.staleness().fresh_at?;
        let snapshot = self.cache.snapshot();
        Cluster::decode(snapshot.under(PREFIX)).ok()
    }

    async fn apply(&mut self, config: &TunnelConfig) {
        let error = self.node.apply(config).await.err().map(|error| error.to_string());
        if error.is_some() && error != self.error {
            tracing::error!(error, "could not configure encryption between nodes");
        }
        self.error = error;
        if config.mode != Mode::On || self.node.is_filtered {
            self.barrier.send_replace(true);
        }
    }

    fn missing_peer(&self, config: &TunnelConfig) -> Option<IpAddr> {
        let peer = config.peers.iter().find(|(key, _)| !self.node.status.connected.contains(*key));
        peer.map(|(_, address)| *address)
    }

    fn update_notice(&self, config: &TunnelConfig, is_overdue: bool) {
        let show = "photon net encryption show";
        if let Some(error) = &self.error {
            self.notice.warn(format!("encryption fails on {}: {error}", self.name), show);
        } else if config.mode != Mode::On && !self.plans.borrow().peers.is_empty() {
            let problem = "guest traffic between nodes is not encrypted, so the LAN must be trusted";
            let fix = FixKind::EnableEncryption.fix();
            self.notice.warn_with_fix(problem, fix.to_string(), fix);
        } else if is_overdue && let Some(peer) = self.missing_peer(config) {
            self.notice.warn(format!("no WireGuard handshake with {peer} on UDP port {}", config.port), show);
        } else {
            self.notice.ok();
        }
    }

    /// Makes the next necessary write, if any. Its revision triggers another pass.
    async fn publish(
        &self,
        cluster: &Cluster,
        config: &TunnelConfig,
        is_overdue: bool,
    ) -> Result<(), StoreError> {
        let report = (config.mode != Mode::Off || self.error.is_some()).then(|| Report {
            setting_version: cluster.setting_version,
            address: self.address,
            public_key: self.node.status.public_key.clone(),
            implementation: self.node.status.implementation.to_owned(),
            connected: self.node.status.connected.clone(),
            error: self.error.clone(),
        });
        if report.as_ref() != cluster.report(&self.name) {
            let key = node_key(&self.name);
            let write = match report {
                Some(report) => Write::Put { key, value: encode(&report)? },
                None => Write::Delete { key },
            };
            self.store.commit(Commit { writes: vec![write], ..Commit::default() }).await?;
            return Ok(());
        }
        let setting = match config.mode {
            Mode::Testing => cluster.test_result(&host_names(&self.store).await?, is_overdue),
            Mode::On if cluster.setting.generation < config.generation => {
                Some(Setting::new(Mode::On, config.port, config.generation))
            }
            Mode::On | Mode::Off => None,
        };
        if let Some(setting) = setting {
            self.store.commit(Commit::put(SETTING, encode(&setting)?, cluster.setting_version)).await?;
        }
        Ok(())
    }
}

/// A node's next configuration. If a restore has brought back an older setting, the node keeps
/// encrypting and writes the newer one again.
pub(super) fn desired_config(
    cluster: &Cluster,
    current: &TunnelConfig,
    name: &str,
    address: IpAddr,
) -> TunnelConfig {
    if cluster.setting.generation < current.generation && current.mode == Mode::On {
        return current.clone();
    }
    let Setting { mode, port, generation, .. } = cluster.setting;
    let peers = if mode == Mode::Off { Peers::new() } else { cluster.peers(name, address) };
    TunnelConfig { mode, port, generation, peers }
}
