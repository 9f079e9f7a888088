//! Exchanges isolation state with the other services: domain grants, host names in use, and the members that
//! PrismNET rejects.
//!
//! Results are stored as records, so nodes keep enforcing them while those services are down.

use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};

use metadata_store::{Commit, MetadataStore as _, Version, Write, encode};
use parking_lot::Mutex;
use photon_addresses::dns::Hosts;
use photon_runtime::{BoxError, Condition, Context, errors::chain, next_tick};
use prismnet_proto::v1::MemberQuery;
use tokio::time::Instant;
use uuid::Uuid;

use super::{INTERVAL, Reconciler, pause};
use crate::{
    desired_state::DesiredState,
    host_names::HostNames,
    metadata::{
        keys,
        sharing::{BlockRecord, GrantsRecord},
    },
    plan::{Plan, Property},
};

const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
const WRITES_MAX: usize = 500;

/// The host names by project, with the value that they were collected from.
type HostsCache = Mutex<Option<(Arc<HostNames>, Arc<Hosts>)>>;

impl Reconciler {
    pub(super) fn start_isolation(&self, context: &Context) {
        let reconciler = self.clone();
        let cache = Arc::<HostsCache>::default();
        self.editor
            .cloud
            .dns
            .spawn_shared_hosts(context, move || reconciler.clone().hosts_in_use(Arc::clone(&cache)));
        let reconciler = self.clone();
        let condition = context.health.notice("host names");
        let draining = context.shutdown.draining();
        context.tasks.spawn("isolation", async move {
            let loops =
                futures::future::join(reconciler.follow_grants(&condition), reconciler.recheck_members());
            draining.run_until_cancelled(Box::pin(loops)).await;
        });
    }

    /// Returns the plan if this node is the leader.
    async fn leading_plan(&self) -> Option<Arc<Plan>> {
        let is_leader = self.is_leader().await;
        let plan = Arc::clone(&self.plans.borrow());
        (plan.version > Version::ABSENT && is_leader).then_some(plan)
    }

    async fn hosts_in_use(self, cache: Arc<HostsCache>) -> Option<Arc<Hosts>> {
        let names = Arc::clone(&self.leading_plan().await?.host_names);
        let mut cache = cache.lock();
        cache.take_if(|(source, _)| !Arc::ptr_eq(source, &names));
        let (_, hosts) = cache.get_or_insert_with(|| (Arc::clone(&names), Arc::new(names.by_project())));
        Some(Arc::clone(hosts))
    }

    async fn follow_grants(&self, condition: &Condition) {
        let mut without_conflicts = Arc::<HostNames>::default();
        let mut plans = self.plans.clone();
        loop {
            // Limits the rate of passes and of retries.
            next_tick(INTERVAL).await;
            let plan = Arc::clone(&plans.borrow_and_update());
            let conflict = plan.host_names.find_conflict(&without_conflicts);
            if conflict.is_none() {
                without_conflicts = Arc::clone(&plan.host_names);
            }
            report_conflict(conflict, condition);
            let grants = self.projects.domains();
            if grants.as_ref().is_some_and(|grants| *grants != plan.source.isolation.grants) {
                if let Err(error) = self.copy_grants().await {
                    tracing::warn!(error = %chain(error.as_ref()), "could not copy the domain grants");
                }
                continue;
            }
            drop(plan);
            tokio::select! {
                // A closed channel means that the process is shutting down.
                changed = plans.changed() => if changed.is_err() { pending().await },
                _ = self.projects.domains_changed(grants.as_ref()) => {}
            }
        }
    }

    /// Copies the domain grants into FiberLB's records. Any node may do this: the grants are read from the
    /// store, so a stale cache cannot undo a change.
    async fn copy_grants(&self) -> Result<(), BoxError> {
        let stored = photon_records::read::<GrantsRecord>(self.editor.store(), keys::DOMAIN_GRANTS).await?;
        let grants = self.editor.grants().await?;
        if stored.unwrap_or_default().1.grants == grants {
            return Ok(());
        }
        let value = encode(&GrantsRecord { grants })?;
        self.write(&[Write::Put { key: keys::DOMAIN_GRANTS.to_owned(), value }]).await
    }

    async fn recheck_members(&self) {
        while self.editor.cloud.has_networks() {
            self.until_needed(needs_recheck).await;
            let started_at = Instant::now();
            if let Some(plan) = self.leading_plan().await
                && let Err(error) = self.update_blocks(&plan.source).await
            {
                tracing::warn!(error = %chain(error.as_ref()), "could not store the blocked members");
            }
            pause(RECHECK_INTERVAL, started_at).await;
        }
    }

    async fn update_blocks(&self, state: &DesiredState) -> Result<(), BoxError> {
        let stored = &state.isolation.blocked_members;
        let mut blocked = BTreeMap::new();
        for (project, members) in member_queries(state) {
            let (ids, queries): (Vec<_>, Vec<_>) = members.into_iter().unzip();
            let Ok(results) = self.editor.cloud.resolve(project, &queries).await else {
                // Without a response, the project's members stay as they are.
                blocked.extend(ids.iter().filter_map(|id| Some((*id, stored.get(id)?.clone()))));
                continue;
            };
            for (id, result) in ids.into_iter().zip(results).filter(|(_, result)| !result.error.is_empty()) {
                blocked.insert(id, BlockRecord { project: project.to_owned(), reason: result.error });
            }
        }
        let mut writes = Vec::new();
        for id in stored.keys().filter(|id| !blocked.contains_key(id)) {
            writes.push(Write::Delete { key: keys::blocked_member(*id) });
        }
        for (id, block) in blocked.iter().filter(|(id, block)| stored.get(id) != Some(block)) {
            writes.push(Write::Put { key: keys::blocked_member(*id), value: encode(block)? });
        }
        self.write(&writes).await
    }

    async fn write(&self, writes: &[Write]) -> Result<(), BoxError> {
        for batch in writes.chunks(WRITES_MAX) {
            self.editor.store().commit(Commit { writes: batch.to_vec(), ..Commit::default() }).await?;
        }
        Ok(())
    }
}

/// Whether [`member_queries`] may have a result, or a block may have to be lifted.
fn needs_recheck(plan: &Plan) -> bool {
    !plan.source.isolation.blocked_members.is_empty() || plan.index.has(Property::HasFixedAddresses)
}

/// The member and monitor addresses that PrismNET must still accept, by project.
fn member_queries(state: &DesiredState) -> BTreeMap<&str, Vec<(Uuid, MemberQuery)>> {
    let mut queries = BTreeMap::<_, Vec<_>>::new();
    for pool in state.pools.values() {
        let Some(record) = &pool.record else { continue };
        for (address, member) in &pool.members {
            // A member that follows a port is moved or removed with it.
            let follows_port = member.guest.is_some_and(|guest| guest.port.is_some());
            let member_ip = (!follows_port).then(|| address.ip());
            for ip in member_ip.into_iter().chain(member.monitor_address) {
                let subnet = match member.guest {
                    Some(guest) => guest.subnet.to_string(),
                    None if member.is_restricted && state.address_pools.containing(ip).is_none() => {
                        String::new()
                    }
                    None => continue,
                };
                let query = MemberQuery { subnet, address: ip.to_string(), ..MemberQuery::default() };
                queries.entry(state.project_of(record.balancer)).or_default().push((member.id, query));
            }
        }
    }
    queries
}

fn report_conflict(name: Option<String>, condition: &Condition) {
    match name {
        Some(name) => condition.warn(
            format!("a project uses another project's host name, such as {name}; delete that resource or grant it the name"),
            "photon lb names --conflicts",
        ),
        None => condition.ok(),
    }
}
