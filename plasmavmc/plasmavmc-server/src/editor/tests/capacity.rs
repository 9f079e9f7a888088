//! Tests of the vCPU reservations of instances that are off.

use plasmavmc_proto::v1::MoveMode;

use super::*;

const STOP: PowerAction = PowerAction::Stop { timeout_s: 0 };

fn with_cpus(cpus: u32) -> CreateInstanceRequest {
    CreateInstanceRequest { cpus, machine: "a".to_owned(), ..from_image("debian") }
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_releases_cpus_and_start_needs_them() {
    let cloud = Cloud::new(&["a", "b"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, _) = launch_ok(&editor, "shop", &with_cpus(4)).await;
    edit(&editor, "shop", &SetPower { id, action: STOP }).await.unwrap();
    assert_eq!(
        cloud.reserved("a").await.instances[&id],
        Resources { cpus: 0, memory_mib: 1_024, disk_gib: 0 }
    );
    let (other, _) = launch_ok(&editor, "shop", &with_cpus(3)).await;
    for action in [PowerAction::Start, PowerAction::Restart { timeout_s: 0 }] {
        let error = edit_error(&editor, "shop", &SetPower { id, action }).await;
        assert_eq!(error, "a has too few processors: 4 are wanted, 1 is free");
    }
    launch_ok(&editor, "shop", &CreateInstanceRequest { stays_off: true, ..with_cpus(4) }).await;
    let oversized = CreateInstanceRequest { stays_off: true, ..with_cpus(5) };
    assert!(launch_error(&editor, "shop", &oversized).await.contains("it has 4 vCPUs"));

    destroy(&editor, "shop", other).await;
    let change = MoveInstance { mode: MoveMode::Unspecified, id, node: Some("b"), timeout_s: 0 };
    edit(&editor, "shop", &change).await.unwrap();
    assert_eq!(cloud.reserved("b").await.instances[&id].cpus, 0);
    edit(&editor, "shop", &SetPower { id, action: PowerAction::Start }).await.unwrap();
    edit(&editor, "shop", &ReleaseCpus { id }).await.unwrap();
    for node in ["a", "b"] {
        assert_eq!(cloud.reserved(node).await.instances[&id].cpus, 4);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn release_waits_for_the_upgrade() {
    let cloud = Cloud::new(&["a"]).await;
    let waiting = cloud.editor().with_features(FeatureGate::closed());
    create_debian_image(&waiting, "shop").await;
    let (id, _) = launch_ok(&waiting, "shop", &with_cpus(4)).await;
    edit(&waiting, "shop", &SetPower { id, action: STOP }).await.unwrap();
    assert_eq!(cloud.reserved("a").await.instances[&id].cpus, 4);
    edit(&cloud.editor(), "shop", &ReleaseCpus { id }).await.unwrap();
    edit(&waiting, "shop", &SetPower { id, action: STOP }).await.unwrap();
    assert_eq!(cloud.reserved("a").await.instances[&id].cpus, 0);
}
