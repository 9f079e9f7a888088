//! A listener's request handling in the plan: access control, forwarded headers and routing policies.
//!
//! Features that a listener does not configure are skipped, and cost nothing per request.

mod access_control;
mod forwarding;
mod head;
mod identity;
mod local_response;
mod normalize;
mod policies;
pub(crate) mod rewrite;
mod rule;
mod view;

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use fiberlb_http::{Forwarded, Scheme};
use uuid::Uuid;

pub(crate) use self::{
    access_control::{AccessControl, ClientPermit},
    head::HeadEdits,
    identity::{ANONYMOUS, Identity},
    local_response::LocalResponse,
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

/// A listener's compiled request handling. Unchanged access rules and policies are shared with the previous
/// plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Handling {
    pub(crate) passthrough: PassthroughHeaders,
    /// `None` if all clients are admitted without limits.
    pub(crate) access: Option<Arc<AccessControl>>,
    /// `None`: all requests go to the default pool.
    pub(crate) policies: Option<Arc<Policies>>,
    /// The pools that the policies route to.
    pub(crate) pools: Vec<Arc<Pool>>,
    pub(crate) rewrite: Option<Arc<RewriteRecord>>,
    pub(crate) access_log: bool,
    pub(crate) abort_on_close: bool,
    /// The listener routes or strips by path, so members get the normalized path.
    normalizes_path: bool,
    replaces_forwarded: bool,
    trusted_proxies: Vec<Cidr>,
}

impl Handling {
    /// Compiles `record`, reusing the unchanged parts of the listener's `previous` handling.
    pub(crate) fn from_record(
        previous: Option<&Self>,
        record: &HandlingRecord,
        pools: &BTreeMap<Uuid, Arc<Pool>>,
    ) -> Self {
        let access = previous.and_then(|previous| previous.access.as_ref());
        let policies = previous.and_then(|previous| previous.policies.as_ref());
        let is_pool_enabled = |pool: Uuid| pools.get(&pool).is_some_and(|pool| pool.is_enabled());
        let mut pool_ids: Vec<Uuid> = record.policies.iter().flat_map(|policy| policy.pools()).collect();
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
            access: AccessControl::from_record(access, record),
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
        self.access.as_ref().is_none_or(|access| access.allows(client) || self.is_trusted(client))
    }

    /// Admits a new connection, or returns `None` to reject it.
    pub(crate) fn admit(&self, client: IpAddr) -> Option<ClientPermit> {
        match &self.access {
            // A trusted proxy's clients are checked with each request.
            Some(access) if !self.is_trusted(client) => access.admit(client),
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
