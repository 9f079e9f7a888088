//! A listener's frontend on one worker, with its routes.
//!
//! The rules change while connections stay: each request goes by those that hold when it begins. When a door closes, who is inside ends what
//! is under way. Idle connections have a moment to send one more request, whose answer tells them to go. If they ended at once, some clients
//! would lose a request that they are just sending.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, HashMap},
    future::poll_fn,
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

use fiberlb_balance::{Member, SelectionState, Work};
use fiberlb_http::ResponseHead;
use tokio::{sync::Notify, time::Instant};
use uuid::Uuid;

use super::{connection_limit::ConnectionLimit, counters::Counters, retries::Retries};
use crate::{
    access_log::LogBuffer,
    persistence::{Persistence, Session},
    plan::{HostRouter, Listener, Target},
};

/// What becomes of requests.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) listener: Arc<Listener>,
    /// Whose turn it is in the listener's pool, if it has one.
    pub(crate) turn: Option<Rc<RefCell<SelectionState>>>,
    /// For requests that policies give to other pools, by these.
    pub(crate) others: BTreeMap<Uuid, Rc<Route>>,
    pub(crate) room: Arc<ConnectionLimit>,
    /// Shared by the project's listeners.
    pub(crate) retries: Rc<Retries>,
    pub(crate) counters: Arc<Counters>,
    /// `None`: the access log is off.
    pub(crate) log: Option<Rc<LogBuffer>>,
}

#[derive(Debug)]
pub(crate) struct Frontend {
    /// What clients connect to.
    pub(crate) port: u16,
    route: RefCell<Rc<Route>>,
    /// `None`: the listener gets all requests of its port.
    pub(super) router: RefCell<Option<Arc<HostRouter>>>,
    /// Since when it is closed, and how long idle connections may stay; `None`: it is open.
    closed: Cell<Option<(Instant, Duration)>>,
    /// To be woken when the door closes, or members fail.
    inside: RefCell<HashMap<u64, Waker>>,
    /// Members that were down at the last look.
    down: RefCell<BTreeSet<u128>>,
    entered: Cell<u64>,
    left: Notify,
}

/// Keeps a door's worker waiting for whoever has this.
#[derive(Debug)]
pub(crate) struct ConnectionGuard {
    door: Rc<Frontend>,
    number: u64,
}

impl Route {
    /// The member that gets a client's request next: the one that knows the client, if it can; none of those that were `tried`.
    pub(crate) fn choose(
        &self,
        client: SocketAddr,
        session: Session,
        tried: &[u128],
    ) -> Option<Work<Target>> {
        let (pool, turn) = (self.listener.pool.as_ref()?, self.turn.as_ref()?);
        let mut turn = turn.borrow_mut();
        let known = session.member.and_then(|member| pool.members.known(member, tried));
        let member = known.or_else(|| pool.members.choose(&mut turn, client, tried))?;
        if let Some(persistence) = &pool.persistence {
            persistence.remember(client.ip(), member.id);
        }
        Some(member.begin())
    }

    /// Whether a connection that begins now ends when this member is marked down. One that was made while failing open does not.
    pub(super) fn closes_on_down(&self, member: &Member<Target>) -> bool {
        self.listener.pool.as_ref().is_some_and(|pool| pool.closes_on_down()) && !member.is_down()
    }

    /// Members that are down, of all pools that answer.
    fn down(&self) -> BTreeSet<u128> {
        let others = self.others.values().filter_map(|other| other.listener.pool.as_ref());
        let members = self.listener.pool.iter().chain(others).flat_map(|pool| pool.members.members());
        members.filter(|(member, _)| member.is_down()).map(|(member, _)| member.id).collect()
    }

    fn persistence(&self) -> Option<&Persistence> {
        self.listener.pool.as_ref()?.persistence.as_ref()
    }

    /// What is known of a client's session, by its address or the `headers` of its request.
    pub(crate) fn session<'a>(
        &self,
        client: SocketAddr,
        headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Session {
        self.persistence().map(|persistence| persistence.session(client, headers)).unwrap_or_default()
    }

    /// What we add to the head of a member's answer.
    pub(crate) fn headers(&self, session: Session, member: u128, answer: &ResponseHead<'_>) -> String {
        let is_secure = self.listener.tls.is_some();
        let headers =
            |persistence: &Persistence| persistence.headers(session, member, is_secure, answer.headers());
        self.persistence().map(headers).unwrap_or_default() + self.hsts()
    }

    /// What browsers are told of HTTPS, in place of what the member says; nothing, if that is the member's to say.
    pub(crate) fn hsts(&self) -> &str {
        self.listener.tls.as_ref().map(|tls| tls.hsts.as_str()).unwrap_or_default()
    }
}

impl Frontend {
    pub(crate) fn new(port: u16, route: Rc<Route>) -> Rc<Self> {
        Rc::new(Self {
            port,
            route: RefCell::new(route),
            router: RefCell::default(),
            closed: Cell::default(),
            inside: RefCell::default(),
            down: RefCell::default(),
            entered: Cell::default(),
            left: Notify::new(),
        })
    }

    /// By what requests go that begin now.
    pub(crate) fn route(&self) -> Rc<Route> {
        Rc::clone(&self.route.borrow())
    }

    /// Has requests go another way from now on.
    pub(crate) fn change(&self, route: Rc<Route>) {
        let before = self.route.replace(route);
        before.room.look();
    }

    pub(crate) fn set_router(&self, router: Option<Arc<HostRouter>>) {
        self.router.replace(router);
        // The accept loop may be waiting at the listener's limit.
        self.route().room.look();
    }

    /// Whether the port's connections must be inspected to find their listener.
    pub(crate) fn is_shared(&self) -> bool {
        self.router.borrow().as_ref().is_some_and(|router| router.inspects)
    }

    /// Whether this listener serves a request with this `Host`.
    pub(super) fn serves(&self, host: &str) -> bool {
        let router = self.router.borrow();
        let Some(router) = router.as_ref() else { return true };
        let listener = &self.route.borrow().listener;
        // HTTP/1.0 needs no `Host`.
        if host.is_empty() {
            return !listener.is_placeholder();
        }
        router.select(host) == Some(listener.id)
    }

    /// Lets nobody in any more. Who is idle may stay for so long.
    pub(crate) fn close(&self, idle_time: Duration) {
        self.closed.set(Some((Instant::now(), idle_time)));
        self.wake_all();
        self.route().room.look();
    }

    /// Has everybody inside look whether the member that they wait for has just been found down. To be called when other members are down than
    /// before, once in a second at most, as it looks at all of them.
    pub(crate) fn look_at_members(&self) {
        let down = self.route().down();
        let has_news = !down.is_subset(&self.down.borrow());
        *self.down.borrow_mut() = down;
        if has_news {
            self.wake_all();
        }
    }

    fn wake_all(&self) {
        self.inside.borrow().values().for_each(Waker::wake_by_ref);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.get().is_some()
    }

    /// Until when a connection may stay that is idle since then, if the door has closed. Its last answer may have begun before that, and
    /// then the client does not know that it has to go.
    pub(crate) fn idle_until(&self, since: Instant) -> Option<Instant> {
        self.closed.get().map(|(closed_at, idle_time)| since.max(closed_at) + idle_time)
    }

    /// How many connections there may be; 0: any number. A door that closes lets in who waits already.
    pub(crate) fn places(&self) -> u32 {
        if self.is_closed() { 0 } else { self.route.borrow().listener.connections_max }
    }

    pub(crate) fn enter(self: &Rc<Self>) -> ConnectionGuard {
        let number = self.entered.get();
        self.entered.set(number + 1);
        self.inside.borrow_mut().insert(number, Waker::noop().clone());
        ConnectionGuard { door: Rc::clone(self), number }
    }

    /// Waits until nobody is inside.
    pub(crate) async fn emptied(&self) {
        while !self.is_empty() {
            self.left.notified().await;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.inside.borrow().is_empty()
    }
}

impl ConnectionGuard {
    pub(crate) fn door(&self) -> &Frontend {
        &self.door
    }

    /// One more that is inside, such as a request beside its connection.
    pub(crate) fn beside(&self) -> Self {
        self.door.enter()
    }

    /// Has the task that calls this woken when the door closes, or members fail.
    pub(crate) async fn attend(&self) {
        poll_fn(|cx| {
            self.door.inside.borrow_mut().insert(self.number, cx.waker().clone());
            Poll::Ready(())
        })
        .await;
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.door.inside.borrow_mut().remove(&self.number);
        self.door.left.notify_one();
    }
}
