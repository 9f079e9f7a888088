//! The responder: answers queries from the current catalog, with cookies and rate limiting.
//!
//! The publisher swaps the catalog atomically. A worker loads one [`Snapshot`] per batch, so an answer never
//! mixes two revisions.

use std::{net::IpAddr, sync::Arc};

use arc_swap::{ArcSwap, Guard};
use flashdns_core::{Catalog, Client, CookieSecret, Identity, Name, Outcome, RateLimiter, Transport, Zone};
use ipnet::IpNet;

use crate::{clock, config::DnsConfig};

/// A cheap handle on the current catalog.
#[derive(Debug, Clone)]
pub(crate) struct Responder(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    catalog: ArcSwap<Catalog>,
    identity: Option<Arc<Identity>>,
    cookies: ArcSwap<CookieSecret>,
    limiter: Option<RateLimiter>,
    exempt: Vec<IpNet>,
}

/// A catalog and a timestamp, shared by all queries of a batch.
pub(crate) struct Snapshot<'a> {
    pub(crate) catalog: Guard<Arc<Catalog>>,
    cookies: Guard<Arc<CookieSecret>>,
    responder: &'a Responder,
    now_s: u32,
}

impl Responder {
    /// Creates a responder with an empty catalog.
    pub(crate) fn new(config: &DnsConfig, cookies: CookieSecret) -> Responder {
        let identity = config.identity().map(Arc::new);
        let catalog = ArcSwap::from_pointee(Catalog::default().with_identity(identity.clone()));
        let limiter =
            (config.rate_limit > 0).then(|| RateLimiter::new(config.rate_limit, config.rate_limit_slip));
        Responder(Arc::new(Shared {
            catalog,
            identity,
            cookies: ArcSwap::from_pointee(cookies),
            limiter,
            exempt: config.rate_limit_exempt.clone(),
        }))
    }

    pub(crate) fn snapshot(&self) -> Snapshot<'_> {
        Snapshot {
            catalog: self.0.catalog.load(),
            cookies: self.0.cookies.load(),
            responder: self,
            now_s: clock::wrapped(clock::unix_s()),
        }
    }

    /// Answers one message outside a batch.
    pub(crate) fn answer(
        &self,
        query: &[u8],
        address: IpAddr,
        transport: Transport,
        out: &mut [u8],
    ) -> Outcome {
        let snapshot = self.snapshot();
        flashdns_core::answer_client(&snapshot.catalog, query, &snapshot.client(address, transport), out)
    }

    /// Whether no per-client limit applies to an address.
    pub(crate) fn is_exempt(&self, address: IpAddr) -> bool {
        self.0.exempt.iter().any(|network| network.contains(&address))
    }

    /// A zone as it is served now. `None` also while it is unavailable.
    pub(crate) fn zone(&self, name: &Name) -> Option<Arc<Zone>> {
        self.0.catalog.load().zone(name).filter(|zone| zone.rrset_count() > 0).cloned()
    }

    /// The closest served zone above a name.
    pub(crate) fn parent_zone(&self, name: &Name) -> Option<Arc<Zone>> {
        std::iter::successors(name.parent(), Name::parent).find_map(|name| self.zone(&name))
    }

    pub(crate) fn set_cookie_secret(&self, secret: CookieSecret) {
        self.0.cookies.store(Arc::new(secret));
    }

    pub(crate) fn publish(&self, catalog: Catalog) {
        self.0.catalog.store(Arc::new(catalog.with_identity(self.0.identity.clone())));
    }
}

impl Snapshot<'_> {
    pub(crate) fn client(&self, address: IpAddr, transport: Transport) -> Client<'_> {
        let Shared { limiter, .. } = &*self.responder.0;
        let limiter =
            limiter.as_ref().filter(|_| transport != Transport::Tcp && !self.responder.is_exempt(address));
        Client { address, transport, now_s: self.now_s, cookies: &self.cookies, limiter }
    }
}
