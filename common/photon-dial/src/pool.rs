//! The client's known nodes, with one connection each, and the choice of which to try first.
//!
//! Connections are opened on first use and reconnect automatically. Nodes are added by redirects,
//! [`Pool::learn`] and [`Moves`], up to a limit. They are never removed, so indexes stay valid.

use std::{
    sync::{
        Arc, OnceLock, PoisonError, RwLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::time::timeout;
use tonic::transport::Channel;

use crate::{BadSetting, Dialer, Endpoint, Moves, NodeError, describe_error, moves};

/// Larger than any cluster. At this size, redirects to new nodes are ignored.
const NODES_MAX: usize = 64;

/// Which node a call prefers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// The last known leader.
    Leader,
    /// Any replica. Each client sticks to one, and clients are spread over the replicas.
    Replica,
}

/// A cluster node and the connection to it.
#[derive(Debug)]
pub struct Node<S> {
    /// The node's index in the pool.
    index: usize,
    /// The node's address, without a trailing slash.
    pub address: String,
    endpoint: Endpoint,
    channel: OnceLock<Channel>,
    /// The client library's per-node state.
    pub own: S,
}

/// The known nodes and the current node of each [`Route`].
#[derive(Debug)]
pub struct Pool<S> {
    dialer: Dialer,
    nodes: RwLock<Vec<Arc<Node<S>>>>,
    leader: AtomicUsize,
    replica: AtomicUsize,
}

impl<S> Node<S> {
    /// Returns the channel to the node, creating it on first use.
    pub fn channel(&self) -> Channel {
        self.channel.get_or_init(|| self.endpoint.connect_lazy()).clone()
    }

    /// Connects eagerly.
    async fn connect(&self) -> Result<(), tonic::transport::Error> {
        let channel = self.endpoint.connect().await?;
        // If another task has set a channel meanwhile, keep that one.
        drop(self.channel.set(channel));
        Ok(())
    }
}

impl<S: Default> Pool<S> {
    /// Creates a pool of the configured nodes. `replica_seed` selects the initial node for
    /// [`Route::Replica`].
    ///
    /// # Errors
    /// If there are no endpoints or too many, or one is invalid.
    pub fn new(dialer: Dialer, endpoints: &[String], replica_seed: usize) -> Result<Self, BadSetting> {
        let pool = Self {
            dialer,
            nodes: RwLock::default(),
            leader: AtomicUsize::new(0),
            replica: AtomicUsize::new(0),
        };
        for address in endpoints {
            pool.find_or_add(address)?;
        }
        let node_count = pool.len();
        if node_count == 0 {
            return Err(BadSetting::new("endpoints", "none", "at least one http(s)://host:port"));
        }
        let moves = moves::current();
        pool.learn_successors(&moves);
        pool.leader.store(pool.first_occupied(0, &moves), Ordering::Relaxed);
        pool.replica.store(pool.first_occupied(replica_seed % node_count, &moves), Ordering::Relaxed);
        Ok(pool)
    }

    /// Returns the route's current node.
    pub fn pick(&self, route: Route) -> Arc<Node<S>> {
        let index = self.cursor(route).load(Ordering::Relaxed);
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        // Nodes are never removed, and cursors only hold valid indexes.
        Arc::clone(&nodes[index])
    }

    /// Returns the number of nodes, which is at least 1.
    #[expect(clippy::len_without_is_empty, reason = "a pool is never empty")]
    pub fn len(&self) -> usize {
        self.nodes.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Advances the route to the next node, unless another call has done so since `from` was picked.
    pub fn leave(&self, route: Route, from: &Node<S>) {
        let moves = moves::current();
        self.learn_successors(&moves);
        let next = self.first_occupied(from.index + 1, &moves);
        // If another call won the race, keep its choice.
        let _moved =
            self.cursor(route).compare_exchange(from.index, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Follows a redirect by making `address` the leader. Returns false if this client cannot use the
    /// address.
    pub fn follow(&self, address: &str) -> bool {
        match self.find_or_add(address) {
            Ok(index) => {
                self.leader.store(index, Ordering::Relaxed);
                true
            }
            Err(error) => {
                tracing::warn!(address, error = %error, "ignoring a redirect");
                false
            }
        }
    }

    /// Adds a node that has joined the cluster. It is tried when the nodes before it fail.
    pub fn learn(&self, address: &str) {
        if let Err(error) = self.find_or_add(address) {
            tracing::debug!(address, error = %error, "ignoring an unusable node address");
        }
    }

    /// Connects to the first reachable node and makes it the current node of [`Route::Leader`].
    ///
    /// # Errors
    /// If no node is reachable in time. The error names the last node tried.
    pub async fn connect(&self, time_limit: Duration) -> Result<(), NodeError> {
        match timeout(time_limit, self.connect_any()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err((endpoint, error))) => Err(NodeError { endpoint, message: describe_error(&error) }),
            Err(_elapsed) => Err(NodeError::no_answer(&self.pick(Route::Leader).address, time_limit)),
        }
    }

    async fn connect_any(&self) -> Result<(), (String, tonic::transport::Error)> {
        let mut last_error = None;
        for _ in 0..self.len() {
            let node = self.pick(Route::Leader);
            match node.connect().await {
                Ok(()) => return Ok(()),
                Err(error) => {
                    self.leave(Route::Leader, &node);
                    last_error = Some((node.address.clone(), error));
                }
            }
        }
        last_error.map_or(Ok(()), Err)
    }

    /// Adds the new addresses of the nodes that have moved.
    fn learn_successors(&self, moves: &Moves) {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        let successors: Vec<_> = nodes.iter().flat_map(|node| moves.successors(&node.address)).collect();
        drop(nodes);
        for address in successors {
            self.learn(&address);
        }
    }

    /// Returns the index of the first node from `start` on whose address has not been vacated.
    fn first_occupied(&self, start: usize, moves: &Moves) -> usize {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        let mut indexes = (start..start + nodes.len()).map(|index| index % nodes.len());
        indexes.find(|index| !moves.is_vacated(&nodes[*index].address)).unwrap_or(start % nodes.len())
    }

    fn cursor(&self, route: Route) -> &AtomicUsize {
        match route {
            Route::Leader => &self.leader,
            Route::Replica => &self.replica,
        }
    }

    fn find_or_add(&self, address: &str) -> Result<usize, BadSetting> {
        let address = address.trim_end_matches('/');
        let mut nodes = self.nodes.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(existing) = nodes.iter().find(|node| node.address == address) {
            return Ok(existing.index);
        }
        let endpoint = self.dialer.endpoint(address)?;
        if nodes.len() >= NODES_MAX {
            return Err(BadSetting::new(
                "endpoints",
                format!("{address:?}"),
                format!("at most {NODES_MAX} nodes"),
            ));
        }
        let index = nodes.len();
        nodes.push(Arc::new(Node {
            index,
            address: address.to_owned(),
            endpoint,
            channel: OnceLock::new(),
            own: S::default(),
        }));
        Ok(index)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn dialer() -> Dialer {
        Dialer::new(None, None, false, Duration::from_secs(1))
    }

    fn pool(addresses: &[&str]) -> Pool<()> {
        let endpoints: Vec<_> = addresses.iter().map(|&address| address.to_owned()).collect();
        Pool::new(dialer(), &endpoints, 1).unwrap()
    }

    fn current_address(pool: &Pool<()>, route: Route) -> String {
        pool.pick(route).address.clone()
    }

    #[test]
    fn concurrent_failures_advance_route_once() {
        let pool = pool(&["http://a:1", "http://b:1", "http://c:1"]);
        let first = pool.pick(Route::Leader);
        pool.leave(Route::Leader, &first);
        pool.leave(Route::Leader, &first);
        assert_eq!(current_address(&pool, Route::Leader), "http://b:1");
    }

    #[test]
    fn route_wraps_around() {
        let pool = pool(&["http://a:1", "http://b:1"]);
        for _ in 0..2 {
            pool.leave(Route::Leader, &pool.pick(Route::Leader));
        }
        assert_eq!(current_address(&pool, Route::Leader), "http://a:1");
    }

    #[test]
    fn redirect_adds_node_and_keeps_replica_route() {
        let pool = pool(&["http://a:1", "http://b:1"]);
        assert!(pool.follow("http://d:1/"));
        assert_eq!(current_address(&pool, Route::Leader), "http://d:1");
        assert_eq!(current_address(&pool, Route::Replica), "http://b:1");
        assert!(pool.follow("http://a:1"));
        assert_eq!(pool.len(), 3);
    }

    #[test]
    fn learned_node_is_used_for_failover() {
        let pool = pool(&["http://a:1"]);
        pool.learn("http://b:1");
        assert_eq!(current_address(&pool, Route::Replica), "http://a:1");
        pool.leave(Route::Replica, &pool.pick(Route::Replica));
        assert_eq!(current_address(&pool, Route::Replica), "http://b:1");
    }

    /// The only test that sets the process's moves.
    #[test]
    fn pools_follow_moved_hosts_and_skip_their_old_addresses() {
        let configured = ["http://192.0.2.1:7", "http://192.0.2.2:7"];
        let running = pool(&configured);
        let mut moves = Moves::default();
        moves.add([198, 51, 100, 1].into(), &[[192, 0, 2, 1].into()]);
        moves.add([198, 51, 100, 2].into(), &[[192, 0, 2, 2].into()]);

        crate::set_moves(moves);

        for expected in ["http://198.51.100.1:7", "http://198.51.100.2:7", "http://198.51.100.1:7"] {
            running.leave(Route::Leader, &running.pick(Route::Leader));
            assert_eq!(current_address(&running, Route::Leader), expected);
        }
        let restarted = pool(&configured);
        assert_eq!(current_address(&restarted, Route::Leader), "http://198.51.100.1:7");
        assert_eq!(current_address(&restarted, Route::Replica), "http://198.51.100.1:7");
    }

    #[test]
    fn redirect_to_invalid_address_is_ignored() {
        let pool = pool(&["http://a:1"]);
        assert!(!pool.follow("https://a:1") && !pool.follow("nonsense"));
        assert_eq!(current_address(&pool, Route::Leader), "http://a:1");
    }

    #[test]
    fn redirects_stop_adding_nodes_at_limit() {
        let pool = pool(&["http://a:1"]);
        let followed = (0..100).filter(|number| pool.follow(&format!("http://n{number}:1"))).count();
        assert_eq!(followed, NODES_MAX - 1);
        assert_eq!(pool.len(), NODES_MAX);
    }

    #[test]
    fn empty_endpoint_list_is_rejected() {
        assert!(Pool::<()>::new(dialer(), &[], 0).is_err());
    }
}
