//! Tests of a plan's content and of its reuse of unchanged instances.

use photon_records::DesiredState as _;

use super::{examples::PlanFixture, *};
use crate::{
    metadata::{
        keys::Kind,
        records::{Format, SnapshotState, Stamp, TemplateCopy, TemplateState},
    },
    quota::{Quota, QuotaUsage},
};

#[test]
fn plan_has_local_instances_and_their_dependencies() {
    let mut fixture = PlanFixture::new();
    let [web, other, disk, image, snapshot] = [(); 5].map(|()| Uuid::now_v7());
    let remote = InstanceRecord { machine: "host-2".to_owned(), ..examples::instance(&[], &[]) };
    fixture.put(Kind::Instance, web, &examples::instance(&[disk], &[]));
    fixture.put(Kind::Instance, other, &remote);
    fixture.put(Kind::Volume, disk, &VolumeRecord { image: Some(image), ..examples::volume() });
    fixture.put(Kind::Image, image, &examples::image(Format::Qcow2));
    fixture.put(Kind::Snapshot, snapshot, &examples::snapshot(web, &[disk], SnapshotState::Ready));
    let plan = fixture.next_plan();
    assert_eq!(plan.instances.keys().copied().collect::<Vec<_>>(), [web]);
    assert!(plan.volumes.contains_key(&disk) && plan.version > Version::ABSENT);
    let instance = &plan.instances[&web];
    assert_eq!((instance.project(), instance.record().name.as_str()), ("shop", "web"));
    let counts = (instance.volumes.len(), instance.images.len(), instance.snapshots.len());
    assert_eq!(counts, (1, 1, 1));
    // Move the other instance to this node.
    fixture.put(Kind::Instance, other, &examples::instance(&[], &[]));
    assert_eq!(fixture.next_plan().instances.len(), 2);
}

#[test]
fn port_lookup_finds_only_local_instances() {
    let mut fixture = PlanFixture::new();
    let [web, first, second] = [(); 3].map(|()| Uuid::now_v7());
    let record = examples::instance(&[], &[first, second]);
    fixture.put(Kind::Instance, Uuid::now_v7(), &examples::instance(&[], &[Uuid::now_v7()]));
    fixture.put(Kind::Instance, web, &record);
    let found =
        [first, second, web].map(|port| fixture.next_plan().instance_by_port(port).map(|found| found.id));
    assert_eq!(found, [Some(web), Some(web), None]);
    fixture.put(Kind::Instance, web, &InstanceRecord { machine: "host-2".to_owned(), ..record });
    assert!(fixture.next_plan().instance_by_port(first).is_none());
}

#[test]
fn plan_has_only_local_deletions() {
    let mut fixture = PlanFixture::new();
    let local = Uuid::now_v7();
    let other = Uuid::now_v7();
    let deletion_key = keys::deletion("host-1", local);
    for key in [&deletion_key, &keys::deletion("host-10", other)] {
        assert!(fixture.desired.put(key, b"{}"));
    }
    assert_eq!(fixture.next_plan().deletions, [local].into());
    assert!(fixture.desired.remove(&deletion_key) && fixture.next_plan().deletions.is_empty());
}

#[test]
fn plan_has_local_templates_and_those_used_by_instances() {
    let mut fixture = PlanFixture::new();
    let [image, local, in_use, other, web] = [(); 5].map(|()| Uuid::now_v7());
    let template = |node: &str| TemplateRecord {
        hardware: None,
        name: node.to_owned(),
        description: String::new(),
        image,
        cpus: 1,
        memory_mib: 128,
        ready_text: String::new(),
        copies: [(node.to_owned(), TemplateCopy { state: TemplateState::Ready, error: String::new() })]
            .into(),
        stamp: Stamp::default(),
    };
    fixture.put(Kind::Image, image, &examples::image(Format::Qcow2));
    for (id, node) in [(local, "host-1"), (in_use, "host-2"), (other, "host-2")] {
        fixture.put(Kind::Template, id, &template(node));
    }
    fixture.put(
        Kind::Instance,
        web,
        &InstanceRecord { template: Some(in_use), ..examples::instance(&[], &[]) },
    );
    assert_eq!(fixture.next_plan().templates.keys().copied().collect::<Vec<_>>(), [local, in_use]);
    fixture.remove(Kind::Template, local);
    fixture.remove(Kind::Instance, web);
    assert!(fixture.next_plan().templates.is_empty());
}

#[test]
fn instance_arc_is_reused_until_its_records_change() {
    let mut fixture = PlanFixture::new();
    let [web, other, disk, unattached] = [(); 4].map(|()| Uuid::now_v7());
    let volume = examples::volume();
    fixture.put(Kind::Instance, web, &examples::instance(&[disk], &[]));
    fixture.put(Kind::Volume, disk, &volume);
    let before = fixture.instance(web);
    fixture.put(Kind::Instance, other, &examples::instance(&[], &[]));
    fixture.put(Kind::Volume, unattached, &volume);
    // Relisting yields new objects with equal content.
    fixture.put(Kind::Volume, disk, &volume);
    assert!(Arc::ptr_eq(&fixture.instance(web), &before));
    fixture.put(Kind::Volume, disk, &VolumeRecord { size_bytes: 2 << 30, ..volume });
    let grown = fixture.instance(web);
    assert_eq!(grown.volumes[&disk].size_bytes, 2 << 30);
    fixture.remove(Kind::Instance, web);
    let plan = fixture.next_plan();
    assert!(!plan.instances.contains_key(&web) && plan.volumes.contains_key(&disk));
}

#[test]
fn project_caps_lower_io_limits() {
    let mut fixture = PlanFixture::new();
    let id = Uuid::now_v7();
    let io_limits = IoLimits { iops: 100, mib_per_s: 0 };
    fixture.put(Kind::Instance, id, &InstanceRecord { io_limits, ..examples::instance(&[], &[]) });
    for (project, cap, expected) in [
        ("other", 1, io_limits),
        ("shop", 50, IoLimits { iops: 50, mib_per_s: 50 }),
        ("shop", 500, IoLimits { iops: 100, mib_per_s: 500 }),
        ("shop", u64::MAX, io_limits),
    ] {
        let mut usage = QuotaUsage::default();
        for quota in Quota::IO_CAPS {
            usage.limit(quota, cap);
        }
        let value = metadata_store::encode(&usage).unwrap();
        assert!(fixture.desired.put(&keys::project(project), &value));
        assert!(!fixture.desired.put(&keys::project(project), &value));
        assert_eq!(fixture.instance(id).io_limits, expected);
    }
}
