//! Builds pools from their records. Pure.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use fiberlb_balance::{Algorithm, Member, MemberSlot, Monitor, Rules};
use uuid::Uuid;

use super::{Bucket, Check, CheckRequest, CheckTransport, Plan, Pool, Target, outdated};
use crate::{
    desired_state::DesiredPool,
    metadata::{
        handling::PersistenceRecord,
        records::{self, CheckRecord, MonitorRecord, PoolRecord},
    },
    persistence::Persistence,
    tls::{MemberTls, PoolTls},
};

/// The time for a member of a pool without a health check to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

impl Plan {
    /// Builds a pool, or reuses the current one if nothing has changed. `None` without an enabled load balancer.
    pub(super) fn build_pool(&self, id: Uuid, source: &Arc<DesiredPool>) -> Option<Arc<Pool>> {
        let record = source.record.as_ref()?;
        if !self.source.balancers.get(&record.balancer)?.is_enabled {
            return None;
        }
        let tenant = self.tenant_of(record.balancer);
        let outdated = outdated::members(id, &self.source.unreadable);
        let previous = self.pools.get(&id);
        let tls =
            PoolTls::next(previous.and_then(|previous| previous.tls.as_ref()), record, &self.certificates);
        let ids =
            |members: &[Arc<Member<Target>>]| members.iter().map(|member| member.id).collect::<Vec<_>>();
        let is_same = |previous: &&Arc<Pool>| {
            previous.source == *source
                && previous.tenant == tenant
                && previous.tls == tls
                && ids(&previous.outdated) == ids(&outdated)
        };
        if let Some(unchanged) = previous.filter(is_same) {
            return Some(Arc::clone(unchanged));
        }
        if let Some(name) = &record.bucket {
            let project = self.source.project_of(record.balancer).to_owned();
            let bucket = Bucket { project, name: name.clone(), storage: self.storage.clone() };
            return Some(Arc::new(Pool {
                id,
                check: None,
                members: bucket_members(id, bucket, record.is_enabled),
                persistence: None,
                tls,
                outdated,
                source: Arc::clone(source),
                blocked: BTreeMap::new(),
                tenant,
            }));
        }
        let mut blocked = BTreeMap::new();
        let slots = source.members.iter().map(|(address, member)| {
            let target = Target {
                address: *address,
                check_address: member.check_address(*address),
                host: member.host.as_deref().map(Arc::from),
                interface: member.guest.map(|guest| guest.interface),
                is_http2: record.uses_http2(),
                proxy: record.proxy,
                tls: tls.as_ref().map(|tls| Arc::new(MemberTls::new(tls, member, address.ip()))),
                bucket: None,
            };
            let id = member.id.as_u128();
            let block = tenant.block_reason(member, &target, record.protocol);
            blocked.extend(block.map(|reason| (id, format!("blocked: {reason}"))));
            let existing = previous
                .and_then(|previous| previous.members.member(id))
                .filter(|existing| existing.target == target);
            MemberSlot {
                member: existing.cloned().unwrap_or_else(|| Arc::new(Member::new(id, target))),
                weight: member.weight,
                is_backup: member.is_backup,
                // Unlike a weight of 0, this also moves the clients that persistence ties to the member, and
                // discards the results of checks from before the deployment.
                is_enabled: member.is_enabled
                    && record.is_enabled
                    && block.is_none()
                    && !member.is_held_back(source.members.values()),
            }
        });
        let members = Arc::new(fiberlb_balance::Pool::new(balancing_rules(record), slots));
        let persistence = record.persistence.as_ref().map(|persistence| {
            let ids = source.members.values().map(|member| member.id);
            Persistence::from_record(
                previous.and_then(|previous| previous.persistence.as_ref()),
                persistence,
                id,
                ids,
            )
        });
        let check = record.enabled_monitor().map(check_from_monitor);
        Some(Arc::new(Pool {
            id,
            check,
            members,
            persistence,
            tls,
            outdated,
            source: Arc::clone(source),
            blocked,
            tenant,
        }))
    }
}

impl Pool {
    /// Returns the target of a member and the check for it, or why it cannot be checked. `None`: nothing can fail.
    pub(crate) fn check_of(&self, member: Uuid) -> Result<Option<(Target, Check)>, String> {
        if let Some(reason) = self.blocked.get(&member.as_u128()) {
            return Err(reason.clone());
        }
        let member = self.members.member(member.as_u128()).ok_or("the node does not know the member yet")?;
        let is_udp =
            self.source.record.as_ref().is_some_and(|record| record.protocol == records::PoolProtocol::Udp);
        let connection = Check { timeout: CONNECT_TIMEOUT, transport: CheckTransport::Tcp, request: None };
        let check = self.check.clone().or_else(|| (!is_udp).then_some(connection));
        Ok(check.map(|check| (member.target.clone(), check)))
    }
}

/// A bucket is its pool's only member, and has the pool's ID.
fn bucket_members(pool: Uuid, bucket: Bucket, is_enabled: bool) -> Arc<fiberlb_balance::Pool<Target>> {
    let no_address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let target = Target { bucket: Some(Arc::new(bucket)), ..Target::plain(no_address) };
    let member = Arc::new(Member::new(pool.as_u128(), target));
    let slot = MemberSlot { member, weight: 1, is_backup: false, is_enabled };
    Arc::new(fiberlb_balance::Pool::new(Rules::default(), [slot]))
}

fn balancing_rules(record: &PoolRecord) -> Rules {
    let algorithm = match record.algorithm {
        // Only source IP hashing makes all nodes assign an address to the same member.
        _ if record.persistence == Some(PersistenceRecord::SourceIp) => Algorithm::SourceIp,
        records::Algorithm::RoundRobin => Algorithm::RoundRobin,
        records::Algorithm::LeastConnections => Algorithm::LeastConnections,
        records::Algorithm::SourceIp => Algorithm::SourceIp,
        records::Algorithm::SourceIpPort => Algorithm::SourceIpPort,
        records::Algorithm::TwoRandom => Algorithm::TwoRandom,
    };
    let monitor = record.enabled_monitor().map(|monitor| Monitor {
        interval: Duration::from_millis(monitor.interval_ms),
        rise: monitor.rise,
        fall: monitor.fall,
    });
    let rules = Rules { algorithm, monitor, ..Rules::default() };
    if record.fail_closed { Rules { up_percent_min: 0, ..rules } } else { rules }
}

fn check_from_monitor(monitor: &MonitorRecord) -> Check {
    let transport = match &monitor.check {
        CheckRecord::Tcp | CheckRecord::Http { .. } => CheckTransport::Tcp,
        CheckRecord::TlsHello | CheckRecord::Https { .. } => CheckTransport::Tls,
        CheckRecord::UdpConnect => CheckTransport::Udp,
        CheckRecord::Grpc => CheckTransport::Grpc,
    };
    let request = match &monitor.check {
        CheckRecord::Http { method, path, codes, host }
        | CheckRecord::Https { method, path, codes, host } => Some(CheckRequest {
            method: method.clone(),
            path: path.clone(),
            host: host.clone(),
            // The codes were validated when the record entered the desired state.
            codes: codes.parse().unwrap_or_default(),
        }),
        CheckRecord::Tcp | CheckRecord::TlsHello | CheckRecord::UdpConnect | CheckRecord::Grpc => None,
    };
    Check { timeout: Duration::from_millis(monitor.timeout_ms), transport, request }
}
