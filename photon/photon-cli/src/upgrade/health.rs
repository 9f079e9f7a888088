//! Decides whether the cloud has recovered from a node's restart.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, bail};
use indicatif::HumanBytes;
use lightningstor_proto::v1::StorageStatus;
use photon_client::pages::collect_pages;
use photon_cluster::{
    cloud::{Node, Problem},
    problems::{ProcessRow, is_error},
};
use plasmavmc_proto::v1::{ListProtectionRequest, Protection, ProtectionState};

use crate::{
    connect::PlasmaVmc,
    hosts::cloud::{Cloud, EVALUATION_TIME, processes_of, votes},
    status,
};

/// The state of the cloud at one time. A part is `None` if its service does not answer.
#[derive(Debug, Default)]
pub(super) struct Health {
    pub(super) rows: Vec<ProcessRow>,
    pub(super) problems: Option<Vec<Problem>>,
    storage: Option<StorageStatus>,
    protections: Option<Vec<Protection>>,
}

impl Health {
    pub(super) async fn read(cloud: &Cloud) -> Result<Self> {
        let voters = status::prober(&cloud.context, Duration::from_secs(cloud.timeout_s) + EVALUATION_TIME)?;
        let (rows, listed, storage, protections) = tokio::join!(
            Box::pin(cloud.processes()),
            Box::pin(status::fetch_problems(&voters, true)),
            Box::pin(cloud.storage_status()),
            Box::pin(list_protections(cloud))
        );
        let problems = listed.map(|(_, listed)| listed.problems);
        Ok(Self { rows: rows?, problems, storage: storage.ok(), protections: protections.ok() })
    }

    /// Fails if a process is known not to start again, because the old program could then not return either.
    pub(super) fn ensure_nodes_would_start(&self) -> Result<()> {
        for row in &self.rows {
            if let Some(failure) = row.start_failure() {
                bail!(
                    "no node was changed, because of {}: {failure}; for the fix: photon doctor",
                    row.name()
                );
            }
        }
        Ok(())
    }

    /// Describes the objects and replicas that are being copied.
    pub(super) fn unfinished_copies(&self) -> Option<String> {
        let degraded =
            self.storage.as_ref().filter(|storage| storage.degraded_bytes > 0).map(describe_storage);
        let mut protections = self.protections.iter().flatten();
        let copying = protections.find(|protection| protection.state() == ProtectionState::Pending);
        degraded.or_else(|| copying.map(describe_protection))
    }

    /// Says what is not yet as good as `before`, now that `node` has restarted with `build`. `applied` has the
    /// log positions that its databases must reach.
    pub(super) fn pending(
        &self,
        before: &Self,
        node: &Node,
        build: &str,
        applied: &BTreeMap<String, u64>,
    ) -> Option<String> {
        for row in processes_of(&self.rows, node) {
            let was_ready = before.rows.iter().any(|old| old.endpoint == row.endpoint && old.is_ready());
            if row.build().is_some_and(|own| own != build) || (was_ready && !row.is_ready()) {
                return Some(format!("{} is not ready with the new program", row.name()));
            }
            if was_ready && row.applied().is_some_and(|index| Some(&index) < applied.get(row.service())) {
                return Some(format!("{} has not caught up", row.name()));
            }
        }
        if node.voter && votes(&before.rows, node) && !votes(&self.rows, node) {
            return Some(format!("{} does not vote yet", node.name));
        }
        self.pending_objects(before)
            .or_else(|| self.pending_replicas(before))
            .or_else(|| self.new_error(before))
    }

    fn pending_objects(&self, before: &Self) -> Option<String> {
        let before = before.storage.as_ref()?;
        let Some(now) = &self.storage else { return Some("the objects cannot be checked".to_owned()) };
        // If data was degraded before, so are new uploads.
        let is_degraded = now.degraded_bytes > 0 && before.degraded_bytes == 0;
        (is_degraded || now.failures_tolerated < before.failures_tolerated).then(|| describe_storage(now))
    }

    fn pending_replicas(&self, before: &Self) -> Option<String> {
        let is_protected = |protection: &&Protection| protection.state() == ProtectionState::Protected;
        let protected: Vec<_> = before.protections.as_ref()?.iter().filter(is_protected).collect();
        let Some(now) = &self.protections else { return Some("the replicas cannot be checked".to_owned()) };
        let mut unprotected = now.iter().filter(|protection| !is_protected(protection));
        let lagging = unprotected.find(|now| protected.iter().any(|old| old.instance_id == now.instance_id));
        lagging.map(describe_protection)
    }

    fn new_error(&self, before: &Self) -> Option<String> {
        let before = before.problems.as_ref()?;
        let Some(now) = &self.problems else { return Some("no voter lists the problems".to_owned()) };
        let is_new = |problem: &&Problem| before.iter().all(|old| old.id != problem.id);
        // Its message may have a changing number, which would count as progress.
        let error = now.iter().filter(|problem| is_error(problem)).find(is_new)?;
        Some(format!("the error {} is new; see: photon doctor", error.id))
    }
}

async fn list_protections(cloud: &Cloud) -> Result<Vec<Protection>> {
    let client = PlasmaVmc::from_context(&cloud.context, cloud.timeout_s)?;
    collect_pages(async |page_token| {
        let request =
            client.request(ListProtectionRequest { page_token, ..ListProtectionRequest::default() });
        let page = client.failover().list_protection(request).await?.into_inner();
        Ok((page.instances, page.next_page_token))
    })
    .await
}

fn describe_storage(storage: &StorageStatus) -> String {
    format!("{} of objects lack a copy", HumanBytes(storage.degraded_bytes))
}

fn describe_protection(protection: &Protection) -> String {
    let name = &protection.name;
    match protection.state() {
        ProtectionState::Pending => format!("the replica of {name} is at {} %", protection.percent),
        _ => format!("{name} is unprotected: {}", protection.reason),
    }
}

/// The furthest log position of each database.
pub(super) fn applied_indexes(rows: &[ProcessRow]) -> BTreeMap<String, u64> {
    let mut indexes = BTreeMap::new();
    for (row, index) in rows.iter().filter_map(|row| Some((row, row.applied()?))) {
        let furthest = indexes.entry(row.service().to_owned()).or_default();
        *furthest = index.max(*furthest);
    }
    indexes
}

/// Names a voter other than `node` that is down or in maintenance.
pub(super) fn voter_obstacle(
    node: &Node,
    nodes: &[Node],
    absent: &[u64],
    rows: &[ProcessRow],
) -> Option<String> {
    nodes.iter().filter(|other| other.voter && other.number != node.number).find_map(|other| {
        let name = &other.name;
        if absent.contains(&other.number) {
            return Some(format!(
                "{name} is in maintenance; to end it: photon node maintenance {name} --cancel"
            ));
        }
        (!votes(rows, other)).then(|| format!("{name} does not vote; see: photon status"))
    })
}

#[cfg(test)]
mod tests {
    use photon_cluster::{cloud::Process, problems};

    use super::*;

    fn node(number: u64) -> Node {
        let address = format!("10.0.0.{number}");
        Node { number, name: format!("m{number}"), address, voter: true, ..Node::default() }
    }

    fn stores(node: &str, role: &str) -> [ProcessRow; 2] {
        ["flaredb", "chainfire"].map(|store| {
            ProcessRow::from(Process {
                name: store.to_owned(),
                node: node.to_owned(),
                endpoint: format!("{store}.{node}"),
                role: role.to_owned(),
                health: "ready".to_owned(),
                version: "1.0.0".to_owned(),
                ..Process::default()
            })
        })
    }

    fn healthy() -> Health {
        let protection = Protection { state: ProtectionState::Protected.into(), ..Protection::default() };
        Health {
            rows: stores("m1", "follower").into(),
            problems: Some(Vec::new()),
            storage: Some(StorageStatus { failures_tolerated: 1, ..StorageStatus::default() }),
            protections: Some(vec![protection]),
        }
    }

    #[test]
    fn only_new_troubles_hold_up_the_next_node() {
        let troubles: [fn(&mut Health); 9] = [
            |health| health.rows = stores("m1", "learner").into(),
            |health| health.storage.as_mut().unwrap().degraded_bytes = 1,
            |health| health.storage.as_mut().unwrap().failures_tolerated = 0,
            |health| health.storage = None,
            |health| health.protections.as_mut().unwrap()[0].state = ProtectionState::Pending.into(),
            |health| health.protections.as_mut().unwrap()[0].state = ProtectionState::Unprotected.into(),
            |health| health.protections = None,
            |health| health.problems = Some(vec![problems::error("disk", "m2", "full", "")]),
            |health| health.problems = None,
        ];
        let pending =
            |now: &Health, before: &Health| now.pending(before, &node(1), "1.0.0", &BTreeMap::new());
        assert_eq!(pending(&healthy(), &healthy()), None);
        for (index, cause) in troubles.into_iter().enumerate() {
            let mut troubled = healthy();
            cause(&mut troubled);

            assert!(pending(&troubled, &healthy()).is_some(), "{index}");
            assert_eq!(pending(&troubled, &troubled), None, "{index}");
        }
    }

    #[test]
    fn voter_waits_for_the_others_but_not_for_itself() {
        let nodes = [1, 2, 3].map(node);
        let rows = [stores("m1", "leader"), stores("m2", "follower")].concat();
        let obstacle = |number, absent: &[u64]| voter_obstacle(&node(number), &nodes, absent, &rows);

        assert_eq!(obstacle(3, &[3]), None);
        assert!(obstacle(1, &[]).unwrap().starts_with("m3 does not vote"));
        assert!(obstacle(3, &[2]).unwrap().starts_with("m2 is in maintenance"));
    }
}
