//! What a machine has to do, and what stays the same.

use photon_records::DesiredState as _;

use super::{examples::Cloud, *};
use crate::metadata::{
    keys::Kind,
    records::{Format, SnapshotState, Stamp, TemplateCopy, TemplateState},
};

#[test]
fn machine_has_its_own_instances_with_all_that_they_are_made_of() {
    let mut cloud = Cloud::new();
    let [web, other, disk, image, snapshot] = [(); 5].map(|()| Uuid::now_v7());
    let elsewhere = InstanceRecord { machine: "host-2".to_owned(), ..examples::instance(&[], &[]) };
    cloud.put(Kind::Instance, web, &examples::instance(&[disk], &[]));
    cloud.put(Kind::Instance, other, &elsewhere);
    cloud.put(Kind::Volume, disk, &VolumeRecord { image: Some(image), ..examples::volume() });
    cloud.put(Kind::Image, image, &examples::image(Format::Qcow2));
    cloud.put(Kind::Snapshot, snapshot, &examples::snapshot(web, &[disk], SnapshotState::Ready));
    let plan = cloud.next();
    assert_eq!(plan.instances.keys().copied().collect::<Vec<_>>(), [web]);
    assert!(plan.volumes.contains_key(&disk) && plan.version > Version::ABSENT);
    let instance = &plan.instances[&web];
    assert_eq!((instance.project(), instance.record().name.as_str()), ("shop", "web"));
    let parts = (instance.volumes.len(), instance.images.len(), instance.snapshots.len());
    assert_eq!(parts, (1, 1, 1));
    // It moves here.
    cloud.put(Kind::Instance, other, &examples::instance(&[], &[]));
    assert_eq!(cloud.next().instances.len(), 2);
}

#[test]
fn instance_is_found_by_its_ports_at_its_own_machine() {
    let mut cloud = Cloud::new();
    let [web, first, second] = [(); 3].map(|()| Uuid::now_v7());
    let record = examples::instance(&[], &[first, second]);
    cloud.put(Kind::Instance, Uuid::now_v7(), &examples::instance(&[], &[Uuid::now_v7()]));
    cloud.put(Kind::Instance, web, &record);
    let found = [first, second, web].map(|port| cloud.next().instance_at(port).map(|found| found.id));
    assert_eq!(found, [Some(web), Some(web), None]);
    cloud.put(Kind::Instance, web, &InstanceRecord { machine: "host-2".to_owned(), ..record });
    assert!(cloud.next().instance_at(first).is_none());
}

#[test]
fn machine_deletes_what_it_was_ordered_to() {
    let (mut cloud, [own, other]) = (Cloud::new(), [(); 2].map(|()| Uuid::now_v7()));
    let order = keys::deletion("host-1", own);
    for key in [&order, &keys::deletion("host-10", other)] {
        assert!(cloud.wanted.put(key, b"{}"));
    }
    assert_eq!(cloud.next().deletions, [own].into());
    assert!(cloud.wanted.remove(&order) && cloud.next().deletions.is_empty());
}

#[test]
fn machine_has_the_templates_that_it_boots_and_those_of_its_instances() {
    let mut cloud = Cloud::new();
    let [image, own, needed, other, web] = [(); 5].map(|()| Uuid::now_v7());
    let template = |machine: &str| TemplateRecord {
        hardware: None,
        name: machine.to_owned(),
        description: String::new(),
        image,
        cpus: 1,
        memory_mib: 128,
        ready_text: String::new(),
        copies: [(machine.to_owned(), TemplateCopy { state: TemplateState::Ready, error: String::new() })]
            .into(),
        stamp: Stamp::default(),
    };
    cloud.put(Kind::Image, image, &examples::image(Format::Qcow2));
    for (id, machine) in [(own, "host-1"), (needed, "host-2"), (other, "host-2")] {
        cloud.put(Kind::Template, id, &template(machine));
    }
    cloud.put(
        Kind::Instance,
        web,
        &InstanceRecord { template: Some(needed), ..examples::instance(&[], &[]) },
    );
    assert_eq!(cloud.next().templates.keys().copied().collect::<Vec<_>>(), [own, needed]);
    cloud.remove(Kind::Template, own);
    cloud.remove(Kind::Instance, web);
    assert!(cloud.next().templates.is_empty());
}

#[test]
fn instance_stays_the_same_object_until_something_of_it_changes() {
    let mut cloud = Cloud::new();
    let [web, other, disk, free] = [(); 4].map(|()| Uuid::now_v7());
    let volume = examples::volume();
    cloud.put(Kind::Instance, web, &examples::instance(&[disk], &[]));
    cloud.put(Kind::Volume, disk, &volume);
    let before = cloud.instance(web);
    cloud.put(Kind::Instance, other, &examples::instance(&[], &[]));
    cloud.put(Kind::Volume, free, &volume);
    // Records that are listed anew are other objects, and say the same.
    cloud.put(Kind::Volume, disk, &volume);
    assert!(Arc::ptr_eq(&cloud.instance(web), &before));
    cloud.put(Kind::Volume, disk, &VolumeRecord { size_bytes: 2 << 30, ..volume });
    let grown = cloud.instance(web);
    assert_eq!(grown.volumes[&disk].size_bytes, 2 << 30);
    cloud.remove(Kind::Instance, web);
    let plan = cloud.next();
    assert!(!plan.instances.contains_key(&web) && plan.volumes.contains_key(&disk));
}
