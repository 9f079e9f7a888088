//! A listener's frontend on one worker, with its routes.
//!
//! The configuration can change while connections stay open: each request uses the route that is current when
//! it starts. When a frontend closes, in-flight requests complete. Idle connections get a grace period for
//! one more request, whose response closes the connection. Closing them immediately would lose requests that
//! are already in transit.

use std::{
    cell::{Cell, OnceCell, Ref, RefCell},
    collections::{BTreeMap, BTreeSet, HashMap},
    future::poll_fn,
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

use fiberlb_balance::{LoadGuard, Member, SelectionState};
use fiberlb_http::ResponseHead;
use tokio::{sync::Notify, time::Instant};
use uuid::Uuid;

use super::{connection_limit::ConnectionLimit, counters::Counters, retries::RetryBudget};
use crate::{
    access_log::LogBuffer,
    persistence::{Persistence, Session},
    plan::{HostRouter, Listener, Target},
};

/// A listener's configuration, with the worker's state for routing requests to one pool.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) listener: Arc<Listener>,
    /// The member selection state of the listener's pool, if it has one.
    pub(crate) selection: Option<Rc<RefCell<SelectionState>>>,
    /// The routes to the pools that L7 policies forward to, by pool ID.
    pub(crate) policy_routes: BTreeMap<Uuid, Rc<Route>>,
    pub(crate) connection_limit: Arc<ConnectionLimit>,
    /// Shared by the project's listeners.
    pub(crate) retries: Rc<RetryBudget>,
    pub(crate) counters: Arc<Counters>,
    /// `None`: the access log is off.
    pub(crate) log: Option<Rc<LogBuffer>>,
}

type RouterCell = RefCell<Option<Arc<HostRouter>>>;

#[derive(Debug)]
pub(crate) struct Frontend {
    /// The port that clients connect to.
    pub(crate) port: u16,
    route: RefCell<Rc<Route>>,
    /// Shared by the frontends of a port.
    router: Rc<RouterCell>,
    /// The router at the time of closing, which still selects this frontend for its connections' last requests.
    last_router: OnceCell<RouterCell>,
    /// When the frontend was closed, and the grace period for idle connections. `None` while it is open.
    closed: Cell<Option<(Instant, Duration)>>,
    /// The tasks of the open connections, woken when the frontend closes or a member is marked down.
    connections: RefCell<HashMap<u64, Waker>>,
    /// The members that were down at the last check.
    down_members: RefCell<BTreeSet<u128>>,
    /// How many of `connections` are accept loops.
    accept_loops: Cell<usize>,
    next_connection_id: Cell<u64>,
    connection_closed: Notify,
}

/// Registers a connection with its frontend, so that draining waits for it.
#[derive(Debug)]
pub(crate) struct ConnectionGuard {
    frontend: Rc<Frontend>,
    id: u64,
}

impl Route {
    /// Selects a member that is not in `tried`, preferring the one that holds the client's session.
    pub(crate) fn select_member(
        &self,
        client: SocketAddr,
        session: Session,
        tried: &[u128],
    ) -> Option<LoadGuard<Target>> {
        let pool = self.listener.pool.as_ref()?;
        let selection = self.selection.as_ref()?;
        let mut selection = selection.borrow_mut();
        let sticky = session.member.and_then(|member| pool.members.sticky_member(member, tried));
        let member = sticky.or_else(|| pool.members.choose(&mut selection, client, tried))?;
        if let Some(persistence) = &pool.persistence {
            persistence.remember(client.ip(), member.id);
        }
        Some(member.begin())
    }

    /// Whether a connection opened now is closed when `member` is marked down. False if the member is already
    /// down and the pool is failing open.
    pub(super) fn closes_on_down(&self, member: &Member<Target>) -> bool {
        self.listener.pool.as_ref().is_some_and(|pool| pool.closes_on_down()) && !member.is_down()
    }

    /// The IDs of the members that are down in the default and policy pools.
    fn down_members(&self) -> BTreeSet<u128> {
        let policy_pools = self.policy_routes.values().filter_map(|route| route.listener.pool.as_ref());
        let members = self.listener.pool.iter().chain(policy_pools).flat_map(|pool| pool.members.members());
        members.filter(|(member, _)| member.is_down()).map(|(member, _)| member.id).collect()
    }

    fn persistence(&self) -> Option<&Persistence> {
        self.listener.pool.as_ref()?.persistence.as_ref()
    }

    /// Looks up a client's session by its address or request headers.
    pub(crate) fn session<'a>(
        &self,
        client: SocketAddr,
        headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Session {
        self.persistence().map(|persistence| persistence.session(client, headers)).unwrap_or_default()
    }

    /// The session persistence and HSTS headers to add to a response.
    pub(crate) fn response_headers(
        &self,
        session: Session,
        member: u128,
        response: &ResponseHead<'_>,
    ) -> String {
        let is_secure = self.listener.tls.is_some();
        let headers =
            |persistence: &Persistence| persistence.headers(session, member, is_secure, response.headers());
        self.persistence().map(headers).unwrap_or_default() + self.hsts()
    }

    /// The HSTS header line that replaces the member's. Empty if the member's header is passed through.
    pub(crate) fn hsts(&self) -> &str {
        self.listener.tls.as_ref().map(|tls| tls.hsts.as_str()).unwrap_or_default()
    }
}

impl Frontend {
    pub(crate) fn new(port: u16, route: Rc<Route>) -> Rc<Self> {
        Self::with_router(port, route, Rc::default())
    }

    /// Creates the frontend of a listener with host names on this frontend's port.
    pub(crate) fn new_site(&self, route: Rc<Route>) -> Rc<Self> {
        Self::with_router(self.port, route, Rc::clone(&self.router))
    }

    fn with_router(port: u16, route: Rc<Route>, router: Rc<RouterCell>) -> Rc<Self> {
        Rc::new(Self {
            port,
            route: RefCell::new(route),
            router,
            last_router: OnceCell::new(),
            closed: Cell::default(),
            connections: RefCell::default(),
            down_members: RefCell::default(),
            accept_loops: Cell::default(),
            next_connection_id: Cell::default(),
            connection_closed: Notify::new(),
        })
    }

    /// The route for new requests.
    pub(crate) fn route(&self) -> Rc<Route> {
        Rc::clone(&self.route.borrow())
    }

    /// Replaces the route for new requests.
    pub(crate) fn set_route(&self, route: Rc<Route>) {
        let previous = self.route.replace(route);
        previous.connection_limit.wake_waiters();
    }

    /// `None`: the listener gets all requests of its port.
    pub(super) fn router(&self) -> Ref<'_, Option<Arc<HostRouter>>> {
        self.last_router.get().unwrap_or(&self.router).borrow()
    }

    /// Sets the router of all open frontends of the port.
    pub(crate) fn set_router(&self, router: Option<Arc<HostRouter>>) {
        self.router.replace(router);
        // The accept loop may be waiting at the listener's limit.
        self.route().connection_limit.wake_waiters();
    }

    /// Whether the port's connections must be inspected to find their listener.
    pub(crate) fn is_shared(&self) -> bool {
        self.router().as_ref().is_some_and(|router| router.inspects)
    }

    /// Whether this listener serves a request with this `Host`.
    pub(super) fn serves(&self, host: &str) -> bool {
        let router = self.router();
        let Some(router) = router.as_ref() else { return true };
        let listener = &self.route.borrow().listener;
        // HTTP/1.0 needs no `Host`.
        if host.is_empty() {
            return !listener.is_placeholder();
        }
        router.select(host) == Some(listener.id)
    }

    /// Starts draining. Idle connections are closed after `idle_time`.
    pub(crate) fn close(&self, idle_time: Duration) {
        self.last_router.get_or_init(|| RouterCell::clone(&self.router));
        self.closed.set(Some((Instant::now(), idle_time)));
        self.wake_all();
        self.route().connection_limit.wake_waiters();
    }

    /// Wakes all connections if a member has newly been marked down. This scans all members, so call it only
    /// after a health change and at most once per second.
    pub(crate) fn check_down_members(&self) {
        let down = self.route().down_members();
        let has_new_failures = !down.is_subset(&self.down_members.borrow());
        *self.down_members.borrow_mut() = down;
        if has_new_failures {
            self.wake_all();
        }
    }

    fn wake_all(&self) {
        self.connections.borrow().values().for_each(Waker::wake_by_ref);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.get().is_some()
    }

    /// The deadline of a connection that has been idle since `since`, or `None` if the frontend is open. Each
    /// idle period gets the full grace period, because a response that started before the close did not
    /// announce it.
    pub(crate) fn drain_deadline(&self, since: Instant) -> Option<Instant> {
        self.closed.get().map(|(closed_at, idle_time)| since.max(closed_at) + idle_time)
    }

    /// The connection limit; 0 is unlimited. A closed frontend has none, so that its backlog is served.
    pub(crate) fn connections_max(&self) -> u32 {
        if self.is_closed() { 0 } else { self.route.borrow().listener.connections_max }
    }

    pub(crate) fn register_connection(self: &Rc<Self>) -> ConnectionGuard {
        let id = self.next_connection_id.get();
        self.next_connection_id.set(id + 1);
        self.connections.borrow_mut().insert(id, Waker::noop().clone());
        ConnectionGuard { frontend: Rc::clone(self), id }
    }

    /// Registers an accept loop, which must run until the frontend closes.
    pub(crate) fn register_accept_loop(self: &Rc<Self>) -> ConnectionGuard {
        self.accept_loops.set(self.accept_loops.get() + 1);
        self.register_connection()
    }

    /// Whether a client is connected. Valid only while the frontend is open.
    pub(crate) fn has_clients(&self) -> bool {
        self.connections.borrow().len() > self.accept_loops.get()
    }

    /// Waits until all connections have closed.
    pub(crate) async fn drained(&self) {
        while !self.is_empty() {
            self.connection_closed.notified().await;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.connections.borrow().is_empty()
    }
}

impl ConnectionGuard {
    pub(crate) fn frontend(&self) -> &Frontend {
        &self.frontend
    }

    /// Creates another guard of the same frontend, for example for an HTTP/2 stream.
    pub(crate) fn new_sibling(&self) -> Self {
        self.frontend.register_connection()
    }

    /// Registers the current task to be woken when the frontend closes or a member is marked down.
    pub(crate) async fn register_waker(&self) {
        poll_fn(|cx| {
            self.frontend.connections.borrow_mut().insert(self.id, cx.waker().clone());
            Poll::Ready(())
        })
        .await;
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.frontend.connections.borrow_mut().remove(&self.id);
        self.frontend.connection_closed.notify_one();
    }
}
