//! A listener's request handling in the plan: access control, forwarded headers and routing policies.
//!
//! Features that a listener does not configure are skipped, and cost nothing per request.

mod access_control;
mod access_rules;
mod forwarding;
mod head;
mod http_challenges;
mod identity;
mod local_response;
mod normalize;
mod policies;
pub(crate) mod rewrite;
mod rule;
mod view;

use std::{net::IpAddr, sync::Arc};

use fiberlb_http::{Forwarded, Request, Scheme};
use imbl::OrdMap;
use uuid::Uuid;

pub(crate) use self::{
    access_control::{AccessControl, ClientPermit},
    access_rules::{AccessRules, AuthResponse, Credentials, ForwardAuth, Grant, Login, is_canonical_path},
    head::HeadEdits,
    http_challenges::{CHALLENGE_PATH, HttpChallenges},
    identity::{ANONYMOUS, Identity},
    local_response::{LocalResponse, with_listener_headers},
    policies::{Policies, PolicyDecision},
    rule::compile_regex,
    view::host_name,
};
use crate::{
    cidr::Cidr,
    metadata::{
        handling::{HandlingRecord, PassthroughHeaders, RewriteRecord},
        tls::CertificateHeader,
    },
    plan::Pool,
};

/// The object that a bucket serves for a directory.
pub(crate) const INDEX_PAGE: &str = "index.html";

/// A listener's compiled request handling. Unchanged access rules and policies are shared with the previous
/// plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Handling {
    pub(crate) passthrough: PassthroughHeaders,
    /// `None` if all clients are admitted without limits.
    pub(crate) access: Option<Arc<AccessControl>>,
    /// `None`: all requests go to the default pool.
    pub(crate) policies: Option<Arc<Policies>>,
    pub(crate) access_rules: Option<Arc<AccessRules>>,
    /// The limit on a request's body. 0 means unlimited.
    pub(crate) body_bytes_max: u64,
    /// The pending HTTP-01 challenges, which bypass all rules and policies.
    pub(crate) challenges: Option<Arc<HttpChallenges>>,
    /// The pools that the policies route to and that the access rules ask.
    pub(crate) pools: Vec<Arc<Pool>>,
    pub(crate) rewrite: Option<Arc<RewriteRecord>>,
    pub(crate) access_log: bool,
    pub(crate) abort_on_close: bool,
    pub(crate) compresses: bool,
    /// One of the listener's pools serves a bucket, so a directory's path also names its index page.
    pub(crate) serves_bucket: bool,
    /// The listener routes or strips by path, so members get the normalized path.
    normalizes_path: bool,
    replaces_forwarded: bool,
    trusted_proxies: Vec<Cidr>,
    /// The listener that this one redirects to, if a trusted proxy may have ended TLS in its place.
    pub(crate) https_listener: Option<Uuid>,
}

impl Handling {
    /// Compiles `record`, reusing the unchanged parts of the listener's `previous` handling.
    pub(crate) fn from_record(
        previous: Option<&Self>,
        record: &HandlingRecord,
        pools: &OrdMap<Uuid, Arc<Pool>>,
    ) -> Self {
        let access = previous.and_then(|previous| previous.access.as_ref());
        let policies = previous.and_then(|previous| previous.policies.as_ref());
        let access_rules = previous.and_then(|previous| previous.access_rules.as_ref());
        let is_pool_enabled = |pool: Uuid| pools.get(&pool).is_some_and(|pool| pool.is_enabled());
        let mut pool_ids: Vec<Uuid> = record.pools().collect();
        pool_ids.sort_unstable();
        pool_ids.dedup();
        Self {
            passthrough: record.passed,
            normalizes_path: normalize::is_needed(record),
            replaces_forwarded: record.replaces_forwarded,
            trusted_proxies: record.trusted_proxies.clone(),
            rewrite: record.rewrite.shared(),
            access_log: record.access_log,
            abort_on_close: record.abort_on_close,
            compresses: record.compresses,
            serves_bucket: false,
            access: AccessControl::from_record(access, record),
            access_rules: AccessRules::from_record(access_rules, record),
            body_bytes_max: record.body_bytes_max,
            challenges: None,
            https_listener: None,
            policies: Policies::from_records(
                policies,
                &rewrite::merge_into_policies(record),
                is_pool_enabled,
            ),
            pools: pool_ids.iter().filter_map(|pool| pools.get(pool)).cloned().collect(),
        }
    }

    /// Returns a copy without policies.
    pub(crate) fn without_policies(&self) -> Self {
        Self { policies: None, pools: Vec::new(), ..self.clone() }
    }

    /// True if a member could interpret `target` as a different path than the one that was routed.
    pub(crate) fn is_ambiguous(&self, target: &str) -> bool {
        self.normalizes_path && normalize::hides_parent_segment(target)
    }

    /// True if connections from this address are allowed.
    pub(crate) fn allows(&self, client: IpAddr) -> bool {
        self.access.as_ref().is_none_or(|access| access.allows(client) || self.defers_check(client))
    }

    /// Whether only the requests of this peer are checked, and not its connection: a trusted proxy has many
    /// clients, and a CA validates from anywhere.
    fn defers_check(&self, peer: IpAddr) -> bool {
        let is_excluded = || self.access.as_ref().is_some_and(|access| !access.allows(peer));
        self.is_trusted(peer) || (self.challenges.is_some() && is_excluded())
    }

    /// The response to a CA that validates a pending HTTP-01 challenge.
    pub(crate) fn challenge_response(&self, request: &Request<'_>) -> Option<LocalResponse> {
        self.challenges.as_ref()?.respond(request)
    }

    /// Returns the logins that a request must pass, or the response that refuses it. `rewrite` is that of the
    /// request's route.
    pub(crate) fn check_access_rules(
        &self,
        request: &Request<'_>,
        client: IpAddr,
        rewrite: Option<&RewriteRecord>,
    ) -> Result<Vec<Login>, LocalResponse> {
        match &self.access_rules {
            Some(rules) => rules.check(request, client, rewrite, self.serves_bucket),
            None => Ok(Vec::new()),
        }
    }

    /// Whether the access rules keep a client's header with this name from the members.
    fn is_reserved(&self, name: &[u8]) -> bool {
        self.access_rules.as_ref().is_some_and(|rules| rules.is_reserved(name))
    }

    /// Admits a new connection, or returns `None` to reject it.
    pub(crate) fn admit(&self, client: IpAddr) -> Option<ClientPermit> {
        match &self.access {
            Some(access) if !self.defers_check(client) => access.admit(client),
            _ => Some(ClientPermit::default()),
        }
    }
}

/// Builds the headers that describe a client to members. `identity` is set if the listener requested a client
/// certificate, and `certificate_headers` selects which of its details to send.
pub(crate) fn forwarded_headers(
    client: IpAddr,
    scheme: Scheme,
    port: u16,
    passthrough: PassthroughHeaders,
    identity: Option<&Identity>,
    certificate_headers: &[CertificateHeader],
) -> Forwarded {
    let headers = [
        ("X-Forwarded-For", passthrough.x_forwarded_for),
        ("X-Forwarded-Port", passthrough.x_forwarded_port),
        ("X-Forwarded-Proto", passthrough.x_forwarded_proto),
    ];
    let names = headers.into_iter().filter(|(_, is_passed)| *is_passed).map(|(name, _)| name);
    let base = names.fold(Forwarded::new(client, scheme, port), Forwarded::passing);
    identity::add_certificate_headers(base, identity, certificate_headers)
}
