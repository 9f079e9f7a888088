//! Outcomes and problems of one instance. `editor::tests::standby` compares placements with real failovers.

use std::{collections::BTreeMap, sync::Arc};

use metadata_store::Version;
use photon_checks::{
    Impact, Kind, Node, NodeLoss,
    Outcome::{self, FailingOver, Lost, Unavailable, Unknown},
};
use photon_records::Stored;
use plasmavmc_placement::Resources;
use prismnet_proto::v1::{FixedIp, Port};
use uuid::Uuid;

use super::{Ports, Prediction, Records, problems};
use crate::{
    hosts::{Host, POOL_FULL},
    metadata::records::{
        Format, GuestRecord, GuestState, HostRecord, InstanceRecord, PoolRecord, Power, ReservedRecord,
        VolumeRecord,
    },
    plan::examples,
    reconciler::{IO_ERROR, KILLED_AFTER_HANG, RESTARTED},
};

const INSTANCE: Uuid = Uuid::from_u128(1);
const VOLUME: Uuid = Uuid::from_u128(2);
const IMAGE: Uuid = Uuid::from_u128(3);
const PORT: Uuid = Uuid::from_u128(4);
const NODES: [&str; 4] = ["host-1", "host-2", "host-3", "host-4"];

fn stored<E>(id: Uuid, record: E) -> Stored<E> {
    Stored { project: "shop".to_owned(), id, version: Version(1), record }
}

/// An instance on `host-1` whose standby node is `host-2`, and an ISO image.
struct Cloud {
    records: Records,
    hosts: BTreeMap<String, Host>,
    loss: NodeLoss,
    has_own_storage: bool,
}

impl Cloud {
    fn without(lost: &[&str]) -> Self {
        let instance =
            InstanceRecord { recovers: true, is_leased: true, ..examples::instance(&[VOLUME], &[PORT]) };
        let copies = ["host-2".to_owned()].into();
        let volume = VolumeRecord { instance: Some(INSTANCE), copies, ..examples::volume() };
        let records = Records {
            instances: [(INSTANCE, stored(INSTANCE, instance))].into(),
            volumes: [(VOLUME, stored(VOLUME, volume))].into(),
            images: [(IMAGE, stored(IMAGE, examples::image(Format::Iso)))].into(),
            groups: BTreeMap::new(),
        };
        let capacity = Resources { cpus: 1, memory_mib: 128, disk_gib: 0 };
        let host = Host {
            record: HostRecord { capacity, ..HostRecord::default() },
            reserved: Resources::default(),
            reservations: Arc::default(),
            instances: 0,
            is_cordoned: false,
            is_drained: false,
            is_dead: false,
        };
        let mut hosts = BTreeMap::from(NODES.map(|name| (name.to_owned(), host.clone())));
        hosts.get_mut("host-1").unwrap().reservations = Arc::new(ReservedRecord {
            instances: [(INSTANCE, capacity)].into(),
            standby: [(INSTANCE, "host-2".to_owned())].into(),
            ..ReservedRecord::default()
        });
        let nodes = NODES.map(|name| Node::new(name, "192.0.2.1"));
        Self { records, hosts, loss: NodeLoss::new(nodes.into(), lost), has_own_storage: true }
    }

    fn instance(&mut self) -> &mut InstanceRecord {
        &mut self.records.instances.get_mut(&INSTANCE).unwrap().record
    }

    fn volume(&mut self) -> &mut VolumeRecord {
        &mut self.records.volumes.get_mut(&VOLUME).unwrap().record
    }

    fn standby(&mut self) -> &mut Host {
        self.hosts.get_mut("host-2").unwrap()
    }

    fn use_pool(&mut self, problem: &str) {
        self.volume().pool = "fast".to_owned();
        let pool = PoolRecord { problem: Some(problem.to_owned()), ..PoolRecord::default() };
        self.standby().record.pools.insert("fast".to_owned(), pool);
    }

    fn lose_objects(&mut self, reference: &str) {
        let mut impact = Impact::new(Kind::Objects, Unavailable, "images", "");
        impact.references.push(reference.to_owned());
        self.loss.earlier = vec![impact];
    }

    /// Lists images first, then instances, then volumes.
    fn impacts(&self) -> Vec<Impact> {
        let prediction = Prediction {
            loss: &self.loss,
            records: &self.records,
            ports: &Ports::default(),
            hosts: &self.hosts,
            is_node_up: &|_| true,
            has_failed: &|_, _| false,
            has_quorum: self.loss.has_quorum("flaredb"),
            has_own_storage: self.has_own_storage,
        };
        prediction.impacts()
    }

    fn outcomes(&self) -> Vec<Outcome> {
        self.impacts().iter().map(Impact::outcome).collect()
    }
}

#[test]
fn instance_and_volume_depend_on_the_standby_node() {
    type Case = (fn(&mut Cloud), Outcome, &'static str);
    let cases: [Case; 13] = [
        (|_| {}, FailingOver, "restarts on host-2"),
        (|cloud| cloud.instance().power = Power::Off, FailingOver, "stays stopped"),
        (|cloud| cloud.use_pool(POOL_FULL), FailingOver, "restarts on host-2"),
        (|cloud| cloud.use_pool("is not mounted"), Unavailable, "is not mounted"),
        (|cloud| cloud.instance().is_leased = false, Unavailable, "not restarted"),
        (|cloud| cloud.standby().record.rehearsal.obstacle = Some("no QEMU".into()), Unavailable, "no QEMU"),
        (|cloud| cloud.standby().record.rehearsal.avoidance = Some("a typo".into()), FailingOver, "host-2"),
        (|cloud| cloud.standby().is_cordoned = true, Unavailable, "takes no new instances"),
        (|cloud| cloud.standby().reserved.memory_mib = 1, Unavailable, "memory"),
        (|cloud| cloud.loss.stores_without_quorum.push("flaredb".to_owned()), Unavailable, "quorum"),
        (|cloud| cloud.loss.nodes[1].is_absent = true, Unavailable, "host-2"),
        (|cloud| cloud.loss.nodes[1].is_lost = true, Lost, "host-2"),
        (|cloud| cloud.volume().copies.clear(), Lost, "in sync"),
    ];
    for (change, outcome, reason) in cases {
        let mut cloud = Cloud::without(&["host-1"]);
        change(&mut cloud);

        let impacts = cloud.impacts();

        assert_eq!(cloud.outcomes(), [outcome; 2], "{impacts:?}");
        assert!(impacts[0].reason.contains(reason), "{impacts:?}");
        assert!(impacts.iter().all(|impact| !impact.is_expected));
    }
}

#[test]
fn only_running_instances_have_references() {
    let mut cloud = Cloud::without(&["host-1"]);
    assert_eq!(cloud.impacts()[0].references, [PORT.to_string(), "target/host-2".to_owned()]);

    cloud.instance().power = Power::Off;
    assert!(cloud.impacts()[0].references.is_empty());
}

#[test]
fn loss_without_recovers_is_expected() {
    let mut cloud = Cloud::without(&["host-1"]);
    cloud.instance().recovers = false;
    cloud.volume().copies.clear();
    assert_eq!(cloud.outcomes(), [Lost, Lost]);
    assert!(cloud.impacts().iter().all(|impact| impact.is_expected));

    cloud.records.instances.clear();
    cloud.volume().instance = None;
    cloud.loss.nodes[0].is_lost = false;
    cloud.loss.nodes[0].is_absent = true;
    assert_eq!(cloud.outcomes(), [Unavailable]);
    assert!(cloud.impacts()[0].is_expected);
}

#[test]
fn lost_quorum_fences_leased_instances_on_remaining_nodes() {
    let mut cloud = Cloud::without(&["host-2", "host-3"]);
    assert_eq!(cloud.outcomes(), []);

    cloud.loss.stores_without_quorum.push("flaredb".to_owned());
    assert_eq!(cloud.outcomes(), [Unavailable, Unavailable]);

    cloud.instance().is_leased = false;
    assert_eq!(cloud.outcomes(), []);

    cloud.volume().instance = None;
    assert_eq!(cloud.outcomes(), [Unavailable]);
}

#[test]
fn diskless_instance_avoids_failed_nodes_only_with_verdicts() {
    for (lost_count, outcome) in [(2, FailingOver), (3, Unknown), (4, Unavailable)] {
        let mut cloud = Cloud::without(&NODES[..lost_count]);
        cloud.instance().disks.clear();
        cloud.records.volumes.clear();

        assert_eq!(cloud.outcomes(), [outcome], "{lost_count}");
    }
}

#[test]
fn images_follow_own_object_storage() {
    let mut cloud = Cloud::without(&[]);
    for (reference, outcomes) in [
        (format!("image/{PORT}"), vec![]),
        (format!("image/{IMAGE}"), vec![Unavailable]),
        (format!("image-lost/{IMAGE}"), vec![Lost]),
        ("objects/some".to_owned(), vec![Unknown]),
        ("objects/all".to_owned(), vec![Unavailable]),
    ] {
        cloud.lose_objects(&reference);
        assert_eq!(cloud.outcomes(), outcomes, "{reference}");
    }
    cloud.has_own_storage = false;
    assert_eq!(cloud.outcomes(), []);
}

#[test]
fn failover_needs_only_images_that_the_target_must_fetch() {
    let mut cloud = Cloud::without(&["host-1"]);
    cloud.lose_objects(&format!("image-lost/{IMAGE}"));
    cloud.volume().image = Some(IMAGE);
    assert_eq!(cloud.outcomes(), [Lost, FailingOver, FailingOver]);

    cloud.instance().cdrom = Some(IMAGE);
    assert_eq!(cloud.outcomes(), [Lost, Unavailable, FailingOver]);

    let neighbor = InstanceRecord { machine: "host-2".to_owned(), ..cloud.instance().clone() };
    cloud.records.instances.insert(Uuid::nil(), stored(Uuid::nil(), neighbor));
    assert_eq!(cloud.outcomes(), [Lost, FailingOver, FailingOver]);
}

fn report(state: GuestState, reason: &str) -> GuestRecord {
    GuestRecord {
        platform: None,
        refusal: None,
        generation: 1,
        state,
        reason: reason.to_owned(),
        percent: 0,
        since_unix_ms: 0,
        is_unresponsive: false,
    }
}

#[test]
fn only_involuntary_states_are_problems() {
    let hung = GuestRecord { is_unresponsive: true, ..report(GuestState::Running, "") };
    for (power, report, is_node_dead, is_problem) in [
        (Power::Running, report(GuestState::Running, ""), false, false),
        (Power::Running, report(GuestState::Preparing, ""), false, false),
        (Power::Running, report(GuestState::Off, "the guest has switched itself off"), false, false),
        (Power::Paused, report(GuestState::Paused, ""), false, false),
        (Power::Off, report(GuestState::Off, ""), true, false),
        (Power::Running, report(GuestState::Running, ""), true, true),
        (Power::Running, report(GuestState::Paused, IO_ERROR), false, true),
        (Power::Running, report(GuestState::Failed, "it was killed"), false, true),
        (Power::Running, hung, false, true),
    ] {
        let instance = stored(INSTANCE, InstanceRecord { power, ..examples::instance(&[], &[PORT]) });

        let problem = problems::failure(&instance, Some(&report), is_node_dead, None, &Ports::default());

        assert_eq!(problem.is_some(), is_problem, "{report:?}");
        assert!(problem.is_none_or(|problem| (problem.causes == ["node/host-1"]) == is_node_dead));
    }
}

#[test]
fn crash_is_reported_for_an_hour() {
    let instance = stored(INSTANCE, examples::instance(&[], &[]));
    let restarted = report(GuestState::Running, &format!("{RESTARTED}: it was killed"));

    let problem = problems::crash(&instance, &restarted, 3_599_000).unwrap();

    assert_eq!(problem.message, "instance web crashed and was restarted: it was killed");
    assert_eq!(problems::crash(&instance, &restarted, 3_600_000), None);
    assert_eq!(problems::crash(&instance, &report(GuestState::Running, ""), 0), None);
}

#[test]
fn advice_after_a_hang_is_not_about_memory() {
    let instance = stored(INSTANCE, examples::instance(&[], &[]));
    for (cause, expected) in [("it was killed", "a lack of memory"), (KILLED_AFTER_HANG, "a stalled drive")] {
        let restarted = report(GuestState::Running, &format!("{RESTARTED}: {cause}"));

        let problem = format!("{:?}", problems::crash(&instance, &restarted, 0).unwrap());

        assert!(problem.contains(&format!("look for {expected}")), "{problem}");
    }
}

#[test]
fn deleted_port_is_the_cause_of_a_failed_start() {
    let instance = stored(INSTANCE, examples::instance(&[], &[PORT]));
    let mut ports = Ports::default();
    assert_eq!(problems::broken_reference(&instance, &ports), None);
    let fixed_ips = vec![FixedIp { subnet_id: "subnet".to_owned(), address: "10.0.0.5".to_owned() }];
    ports.insert("shop", &[PORT].into(), &[Port { id: PORT.to_string(), fixed_ips, ..Port::default() }]);
    assert_eq!(problems::broken_reference(&instance, &ports), None);
    assert_eq!(ports.references(&instance)[1], "subnet/10.0.0.5");

    ports.insert("shop", &[PORT].into(), &[]);

    let broken = problems::broken_reference(&instance, &ports).unwrap();
    let failed =
        problems::failure(&instance, Some(&report(GuestState::Failed, "")), false, None, &ports).unwrap();
    assert_eq!(broken.fix, "photon vm network detach web 0a:50:4e:00:00:01");
    assert!(broken.references.contains(&failed.causes[0]));
}
