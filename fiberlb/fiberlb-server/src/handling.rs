//! A listener's request handling in the plan: access control, forwarded headers and routing policies.
//!
//! A listener that has nothing of this pays nothing for it: what is not there is not looked at.

mod entry;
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
    entry::{Entry, Guest},
    head::HeadEdits,
    identity::{Identity, NOBODY},
    local_response::LocalResponse,
    policies::{Policies, Way},
    rule::regex,
    view::host_name,
};
use crate::{
    cidr::Cidr,
    metadata::{
        handling::{HandlingRecord, Passed, RewriteRecord},
        tls::CertificateHeader,
    },
    plan::Pool,
};

/// What is the same as before is the same object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Handling {
    pub(crate) passed: Passed,
    /// `None`: everybody gets in.
    pub(crate) entry: Option<Arc<Entry>>,
    /// `None`: all requests go to the default pool.
    pub(crate) policies: Option<Arc<Policies>>,
    /// Those that policies choose.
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
    /// That of a record. `before` is what the same listener did until now.
    pub(crate) fn next(
        before: Option<&Self>,
        record: &HandlingRecord,
        pools: &BTreeMap<Uuid, Arc<Pool>>,
    ) -> Self {
        let entry = before.and_then(|before| before.entry.as_ref());
        let policies = before.and_then(|before| before.policies.as_ref());
        let answers = |pool: Uuid| pools.get(&pool).is_some_and(|pool| pool.is_enabled());
        let mut chosen: Vec<Uuid> = record.policies.iter().flat_map(|policy| policy.pools()).collect();
        chosen.sort_unstable();
        chosen.dedup();
        Self {
            passed: record.passed,
            normalizes_path: normalize::is_needed(record),
            replaces_forwarded: record.replaces_forwarded,
            trusted_proxies: record.trusted_proxies.clone(),
            rewrite: record.rewrite.shared(),
            access_log: record.access_log,
            abort_on_close: record.abort_on_close,
            entry: Entry::next(entry, record),
            policies: Policies::next(policies, &rewrite::inherited(record), answers),
            pools: chosen.iter().filter_map(|pool| pools.get(pool)).cloned().collect(),
        }
    }

    /// The same without any policies.
    pub(crate) fn without_policies(&self) -> Self {
        Self { policies: None, pools: Vec::new(), ..self.clone() }
    }

    /// Whether a member could read a target as another path than the one that was routed.
    pub(crate) fn is_ambiguous(&self, target: &str) -> bool {
        self.normalizes_path && normalize::hides_parent_segment(target)
    }

    /// Whether clients may come from there.
    pub(crate) fn allows(&self, client: IpAddr) -> bool {
        self.entry.as_ref().is_none_or(|entry| entry.allows(client) || self.is_trusted(client))
    }

    /// A client has connected; `None`: it is not let in.
    pub(crate) fn enter(&self, client: IpAddr) -> Option<Guest> {
        match &self.entry {
            // A trusted proxy's clients are checked with each request.
            Some(entry) if !self.is_trusted(client) => entry.enter(client),
            _ => Some(Guest::default()),
        }
    }
}

/// What members are told of a client, who has an identity if it was asked for a certificate, of which they are `told` so much.
pub(crate) fn forwarded(
    client: IpAddr,
    scheme: Scheme,
    port: u16,
    passed: Passed,
    identity: Option<&Identity>,
    told: &[CertificateHeader],
) -> Forwarded {
    let headers = [
        ("X-Forwarded-For", passed.x_forwarded_for),
        ("X-Forwarded-Port", passed.x_forwarded_port),
        ("X-Forwarded-Proto", passed.x_forwarded_proto),
    ];
    let names = headers.into_iter().filter(|(_, is_passed)| *is_passed).map(|(name, _)| name);
    identity::tell(names.fold(Forwarded::new(client, scheme, port), Forwarded::passing), identity, told)
}
