//! Tests of standby nodes. The test plays the nodes' part, and checks each answer by a real failover.

use std::collections::BTreeMap;

use photon_checks::{Node, NodeLoss, Outcome};
use plasmavmc_proto::v1::{CreateGroupRequest, GroupPlace, GroupRule, MoveMode, UpdateInstanceRequest};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::{
    checks::{Ports, Prediction, Records},
    metadata::records::{GroupRecord, Power, VolumeRecord},
    standby::{Failover, Protection, Relocation, recovery_order},
};

const NODES: [&str; 4] = ["n1", "n2", "n3", "n4"];
const SEED_COUNT: u64 = 4;
const PROJECT: &str = "shop";

/// The relocation that a node allows once a cordon has outlasted `replica_wait_s`.
fn after_the_wait(is_running: bool) -> Relocation {
    if is_running { Relocation::Always } else { Relocation::Never }
}

struct World {
    cloud: Cloud,
    editor: Editor,
}

impl World {
    async fn new(nodes: &[&str]) -> Self {
        let cloud = Cloud::new(&[]).await;
        for node in nodes {
            cloud.register_node(node, Resources { cpus: 6, memory_mib: 4_096, disk_gib: 16 }).await;
        }
        let editor = cloud.editor();
        create_debian_image(&editor, PROJECT).await;
        for (name, rule) in [("apart", GroupRule::Apart), ("together", GroupRule::Together)] {
            let place = GroupPlace::Machine.into();
            let request =
                CreateGroupRequest { name: name.to_owned(), rule: rule.into(), place, ..Default::default() };
            edit(&editor, PROJECT, &CreateGroup { request: &request }).await.unwrap();
        }
        Self { cloud, editor }
    }

    /// Returns an independent cloud with the same records.
    async fn copy(&self) -> Self {
        let cloud = Cloud::new(&[]).await;
        let records = self.cloud.store.stream_under(keys::PREFIX).try_collect().await.unwrap();
        let writes =
            records.into_iter().map(|record| Write::Put { key: record.key, value: record.value }).collect();
        cloud.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
        let editor = cloud.editor();
        Self { cloud, editor }
    }

    async fn edit<C: Change>(&self, change: &C) -> Result<C::Output, EditError> {
        self.editor.hosts().refresh().await.unwrap();
        Box::pin(edit(&self.editor, PROJECT, change)).await
    }

    async fn launch(&self, request: CreateInstanceRequest) -> Result<Uuid, EditError> {
        self.editor.hosts().refresh().await.unwrap();
        let Created { instance, record, .. } = Box::pin(launch(&self.editor, PROJECT, &request)).await?;
        self.edit(&SetVolumeNode { id: record.disks[0].volume, node: record.machine }).await.unwrap();
        Ok(instance)
    }

    async fn instances(&self) -> BTreeMap<Uuid, InstanceRecord> {
        let prefix = keys::collection_prefix(Kind::Instance, Some(PROJECT));
        let instances =
            photon_records::resources::<InstanceRecord>(&self.cloud.store, &prefix).await.unwrap();
        instances.into_iter().map(|instance| (instance.id, instance.record)).collect()
    }

    async fn volume(&self, record: &InstanceRecord) -> VolumeRecord {
        self.editor.get(Kind::Volume, PROJECT, record.disks[0].volume).await.unwrap().record
    }

    async fn sync_replica(&self, record: &InstanceRecord, replica: &str) {
        let change =
            SetInSyncReplica { id: record.disks[0].volume, node: &record.machine, replica: Some(replica) };
        self.edit(&change).await.unwrap();
    }

    async fn cordon(&self, node: &str, is_cancelled: bool) {
        self.edit(&CordonNode { node: node.to_owned(), is_cancelled }).await.unwrap();
    }

    async fn drain(&self, node: &str) {
        self.edit(&DrainNode { node: node.to_owned() }).await.unwrap();
        for (id, _) in self.instances().await.into_iter().filter(|(_, record)| record.machine == node) {
            let change = MoveInstance { id, node: None, timeout_s: 0, mode: MoveMode::Restart };
            let Ok(record) = self.edit(&change).await else { continue };
            self.sync_replica(&record, record.destination.as_deref().unwrap()).await;
            let generation = record.generation;
            self.edit(&CompleteMove { id, node, is_clean: true, generation, migration: None }).await.unwrap();
        }
    }

    /// Assigns standby nodes and synchronizes replicas until nothing changes.
    async fn settle(&self) {
        for _ in 0..5 {
            let before = self.cloud.records().await;
            for (id, record) in self.instances().await.iter().filter(|(_, record)| record.recovers) {
                let is_running = record.power == Power::Running;
                let change = AssignStandby {
                    id: *id,
                    node: &record.machine,
                    relocation: after_the_wait(is_running),
                    is_source_verified: true,
                };
                if let Some(node) = self.edit(&change).await.unwrap().filter(|_| is_running) {
                    self.sync_replica(record, &node).await;
                }
            }
            if self.cloud.records().await == before {
                return;
            }
        }
        panic!("the standby nodes keep changing");
    }

    async fn protection(&self, id: Uuid) -> Protection {
        self.editor.hosts().refresh().await.unwrap();
        let hosts = self.editor.hosts().all().await.unwrap();
        let record: InstanceRecord = self.editor.get(Kind::Instance, PROJECT, id).await.unwrap().record;
        let group = match record.group {
            Some(group) => {
                Some(self.editor.get::<GroupRecord>(Kind::Group, PROJECT, group).await.unwrap().record)
            }
            None => None,
        };
        let volume = self.volume(&record).await;
        let failover = Failover {
            id,
            record: &record,
            volumes: vec![(record.disks[0].volume, &volume)],
            group: group.as_ref(),
            source: &hosts[&record.machine].reservations,
            hosts: &hosts,
        };
        failover.protection(after_the_wait(record.power == Power::Running))
    }

    /// Fails a node over, and returns where its instances went.
    async fn lose(&self, node: &str, except: &[Uuid]) -> BTreeMap<Uuid, String> {
        self.cloud.set_lease_owner(node, "owner").await;
        let mut moved = BTreeMap::new();
        for id in
            recovery_order(&self.cloud.reserved(node).await).into_iter().filter(|id| !except.contains(id))
        {
            if let Ok(Recovery::MovedTo(target)) =
                self.edit(&RecoverInstance { id, lost_node: node, owner: "owner" }).await
            {
                moved.insert(id, target);
            }
        }
        moved
    }

    /// Asks the scheduler whether another node has space for the disk and could start the instance, now that the
    /// instance's node has failed.
    async fn could_start_elsewhere(&self, id: Uuid, record: &InstanceRecord) -> bool {
        for node in NODES.into_iter().filter(|node| *node != record.machine) {
            let place = PlaceReplica {
                id: record.disks[0].volume,
                node: &record.machine,
                preferred_node: Some(node),
            };
            if self.edit(&place).await.is_ok_and(|volume| volume.twin.as_deref() == Some(node)) {
                self.sync_replica(record, node).await;
                if self
                    .edit(&RecoverInstance { id, lost_node: &record.machine, owner: "owner" })
                    .await
                    .is_ok()
                {
                    return true;
                }
            }
        }
        false
    }

    /// Checks every answer about a node's instances, and returns how many are protected and unprotected.
    async fn check_loss_of(&self, node: &str) -> [usize; 2] {
        let mut protected = BTreeMap::new();
        let mut unprotected = BTreeMap::new();
        for (id, record) in
            self.instances().await.into_iter().filter(|(_, record)| record.machine == node && record.recovers)
        {
            match self.protection(id).await {
                Protection::Protected(target) => drop(protected.insert(id, target)),
                _ if record.power != Power::Running => {}
                Protection::Unprotected(_) => drop(unprotected.insert(id, record)),
                pending => panic!("{pending:?}"),
            }
        }
        let moved = self.copy().await.lose(node, &[]).await;
        assert!(
            protected.iter().all(|(id, target)| moved.get(id) == Some(target)),
            "{protected:?}, {moved:?}"
        );
        for (id, record) in &unprotected {
            // An attempt moves a replica, which would free its space for the next instance.
            let world = self.copy().await;
            world.lose(node, &Vec::from_iter(unprotected.keys().copied())).await;
            assert!(!world.could_start_elsewhere(*id, record).await, "{:?}", self.protection(*id).await);
        }
        [protected.len(), unprotected.len()]
    }

    /// Compares the prediction for the loss of `nodes` with their failover, and returns the instances' outcomes.
    async fn check_prediction(&self, nodes: &[&'static str]) -> Vec<Outcome> {
        let mut world = self.copy().await;
        let dead = nodes.to_vec();
        let hosts = Hosts::follow(&world.cloud.store, Arc::new(move |node| dead.contains(&node)));
        world.editor = Editor::new(world.cloud.store.clone(), hosts);
        let mut moved = BTreeMap::new();
        for node in nodes {
            moved.extend(world.lose(node, &[]).await);
        }

        let mut displaced = self.instances().await;
        displaced.retain(|_, record| nodes.contains(&record.machine.as_str()));
        self.editor.hosts().refresh().await.unwrap();
        let prediction = Prediction {
            loss: &NodeLoss::new(NODES.map(|name| Node::new(name, name)).into(), nodes),
            records: &Records::read(&self.cloud.store).await.unwrap(),
            ports: &Ports::default(),
            hosts: &self.editor.hosts().all().await.unwrap(),
            is_node_up: &|_| true,
            has_failed: &|_, _| false,
            has_quorum: true,
            has_own_storage: true,
        };
        let mut impacts = prediction.impacts();
        impacts.retain(|impact| impact.kind() == photon_checks::Kind::Instances);

        assert_eq!(impacts.len(), displaced.len());
        for (impact, id) in impacts.iter().zip(displaced.keys()) {
            let target = moved.get(id);
            assert_eq!(impact.outcome().works(), target.is_some(), "without {nodes:?}: {impact:?}");
            assert!(target.is_none_or(|target| impact.reason.contains(target)), "{target:?}: {impact:?}");
        }
        impacts.iter().map(|impact| impact.outcome()).collect()
    }

    /// Makes a random request, which may be refused.
    async fn act(&self, rng: &mut StdRng) {
        let node = NODES[rng.random_range(0..NODES.len())];
        let memory_mib = 512 * rng.random_range(1..=3);
        let instances = self.instances().await;
        let id = instances.keys().copied().nth(rng.random_range(0..instances.len().max(1)));
        match (rng.random_range(0..12), id) {
            (0, _) => self.cordon(node, false).await,
            (1 | 2, _) => self.cordon(node, true).await,
            (3, _) => self.drain(node).await,
            (4, Some(id)) => {
                let request =
                    UpdateInstanceRequest { memory_mib: Some(memory_mib + 1_024), ..Default::default() };
                drop(self.edit(&UpdateInstance { id, request: &request }).await);
            }
            (5, Some(id)) => {
                let is_off = instances[&id].power == Power::Off;
                let action = if is_off { PowerAction::Start } else { PowerAction::Stop { timeout_s: 0 } };
                drop(self.edit(&SetPower { id, action }).await);
            }
            _ => {
                let request = CreateInstanceRequest {
                    memory_mib,
                    cpus: rng.random_range(1..=2),
                    recovers: rng.random_bool(0.8),
                    group: ["", "", "apart", "together"][rng.random_range(0..4)].to_owned(),
                    ..from_image("debian")
                };
                drop(self.launch(request).await);
            }
        }
    }
}

fn on(node: &str, memory_mib: u32, recovers: bool) -> CreateInstanceRequest {
    CreateInstanceRequest { machine: node.to_owned(), memory_mib, recovers, ..from_image("debian") }
}

#[tokio::test(flavor = "multi_thread")]
async fn protected_instances_fail_over_and_no_node_could_take_the_others() {
    let mut totals = [0, 0];
    for seed in 0..SEED_COUNT {
        let mut rng = StdRng::seed_from_u64(seed);
        let world = World::new(&NODES).await;
        for step in 1..=24 {
            world.act(&mut rng).await;
            world.settle().await;
            for node in NODES.into_iter().filter(|_| step % 8 == 0) {
                let [protected, unprotected] = world.check_loss_of(node).await;
                totals = [totals[0] + protected, totals[1] + unprotected];
            }
        }
    }
    assert!(totals.iter().all(|total| *total >= 10), "too few answers were checked: {totals:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn prediction_matches_the_failover_of_one_or_two_nodes() {
    let mut outcomes = Vec::new();
    for seed in 0..SEED_COUNT {
        let mut rng = StdRng::seed_from_u64(seed);
        let world = World::new(&NODES).await;
        for _ in 0..4 {
            // The last requests stay unsettled, so some replicas are missing or on unsuitable nodes.
            for step in 0..6 {
                world.act(&mut rng).await;
                if step == 3 {
                    world.settle().await;
                }
            }
            let first = rng.random_range(0..NODES.len() - 1);
            let second = rng.random_range(first + 1..NODES.len());
            outcomes.extend(world.check_prediction(&[NODES[second]]).await);
            outcomes.extend(world.check_prediction(&[NODES[first], NODES[second]]).await);
        }
    }
    for outcome in [Outcome::FailingOver, Outcome::Lost] {
        assert!(outcomes.contains(&outcome), "{outcome:?} was never checked");
    }
    assert!(!outcomes.contains(&Outcome::Unknown));
}

#[tokio::test(flavor = "multi_thread")]
async fn prediction_counts_shared_standby_capacity_once() {
    let world = World::new(&NODES[..3]).await;
    for node in ["n1", "n2"] {
        world.launch(on(node, 3_072, true)).await.unwrap();
    }
    world.settle().await;

    assert_eq!(world.check_prediction(&["n2"]).await, [Outcome::FailingOver]);
    assert_eq!(world.check_prediction(&["n1", "n2"]).await, [Outcome::FailingOver, Outcome::Unavailable]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_leaves_a_drained_node_and_its_old_file_outlasts_the_copy() {
    let world = World::new(&NODES[..3]).await;
    let id = world.launch(on("n1", 1_024, true)).await.unwrap();
    world.settle().await;
    world.drain("n1").await;
    let record = world.instances().await.remove(&id).unwrap();
    let third = if record.machine == "n2" { "n3" } else { "n2" };
    assert_eq!(world.protection(id).await, Protection::Pending(third.to_owned()));

    let change = AssignStandby {
        id,
        node: &record.machine,
        relocation: Relocation::FromLiveNodes,
        is_source_verified: true,
    };
    world.edit(&change).await.unwrap();
    assert!(world.cloud.deletions().await.is_empty());
    world.sync_replica(&record, third).await;

    assert_eq!(world.cloud.deletions().await, [keys::deletion("n1", record.disks[0].volume)]);
    assert_eq!(world.check_loss_of(&record.machine).await, [1, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_leaves_the_node_of_another_member() {
    let world = World::new(&NODES[..3]).await;
    let member = |node| CreateInstanceRequest { group: "apart".to_owned(), ..on(node, 1_024, true) };
    world.cordon("n3", false).await;
    let id = world.launch(member("n1")).await.unwrap();
    world.settle().await;
    world.launch(member("n2")).await.unwrap();
    world.settle().await;
    let reason = "n2 has an instance of the group already; n3 takes no new instances".to_owned();
    assert_eq!(world.protection(id).await, Protection::Unprotected(reason));

    world.cordon("n3", true).await;
    world.settle().await;

    assert_eq!(world.protection(id).await, Protection::Protected("n3".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_capacity_covers_one_failure_and_yields_only_to_a_drain() {
    let world = World::new(&NODES[..3]).await;
    let mut protected = Vec::new();
    for node in ["n1", "n2"] {
        protected.push(world.launch(on(node, 3_072, true)).await.unwrap());
    }
    let small = world.launch(on("n3", 512, false)).await.unwrap();
    world.settle().await;
    for id in &protected {
        assert_eq!(world.protection(*id).await, Protection::Protected("n3".to_owned()));
    }

    let error = world.launch(on("n3", 1_024, false)).await.unwrap_err().to_string();
    assert!(error.ends_with("kept free for the failover of other nodes' instances"), "{error}");
    let request = UpdateInstanceRequest { memory_mib: Some(2_048), ..Default::default() };
    let error = world.edit(&UpdateInstance { id: small, request: &request }).await.unwrap_err().to_string();
    assert!(error.contains("kept free for the failover"), "{error}");
    let not_upgraded = world.cloud.editor().with_lifecycle_features(FeatureGate::closed());
    let change = UpdateInstance { id: small, request: &request };
    not_upgraded.dry_run(PROJECT, &author(), &change).await.unwrap();

    world.drain("n1").await;
    world.settle().await;
    assert_eq!(world.instances().await[&protected[0]].machine, "n3");
    assert_eq!(world.check_loss_of("n2").await, [0, 1]);
}
