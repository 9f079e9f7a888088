//! Tests of live migration between two hypervisors.

use super::*;
use crate::{hardware::Hardware, platform::Platform};

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn neither_guest_resumes_before_commit_or_cancel() {
    let from = Fixture::new().await;
    let to = Fixture::new().await;
    let spec =
        GuestSpec { hardware: Some(Hardware::default()), disks: vec![from.disk()], ..examples::guest_spec() };
    let source = from.hypervisor.start(&spec).await.unwrap();
    let (node, _) =
        capabilities::probe(&NodeConfig::default(), &from.hypervisor.0.accelerator).await.unwrap();
    let expected = Platform::new(spec.hardware.as_ref(), "tcg", node.qemu_version);
    assert_eq!(source.platform().await.unwrap(), expected);
    for is_committed in [false, true] {
        let mut layout = source.layout().await.unwrap();
        layout.spec_mut().migration = Some(Uuid::now_v7());
        to.hypervisor.accept_history(spec.id, None, b"").await.unwrap();
        let (target, mut input) = to.hypervisor.start_incoming(layout).await.unwrap();
        tokio::io::copy(&mut source.start_migration().await.unwrap(), &mut input).await.unwrap();
        target.until_loaded().await.unwrap();
        assert_eq!(source.migration_progress().await.unwrap(), None);
        source.mark_departing().unwrap();
        for guest in [&source, &target] {
            assert!(matches!(guest.resume().await, Err(HypervisorError::MayRunElsewhere)));
        }
        if is_committed {
            target.activate().await.unwrap();
        } else {
            source.cancel_migration().await.unwrap();
            source.resume().await.unwrap();
        }
        for (guest, should_run) in [(&source, !is_committed), (&target, is_committed)] {
            assert_eq!(guest.activity().await.unwrap() == Activity::Running, should_run);
        }
    }
}
