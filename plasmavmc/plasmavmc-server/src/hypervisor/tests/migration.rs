//! A guest whose memory is copied to another hypervisor while it runs.

use super::*;
use crate::hardware::Hardware;

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn neither_end_of_a_migration_runs_before_it_is_decided() {
    let (from, to) = (Site::new().await, Site::new().await);
    let order =
        GuestSpec { hardware: Some(Hardware::default()), disks: vec![from.disk()], ..examples::order() };
    let source = from.hypervisor.start(&order).await.unwrap();
    for is_committed in [false, true] {
        let mut layout = source.layout().await.unwrap();
        layout.order().migration = Some(Uuid::now_v7());
        to.hypervisor.accept_history(order.id, None, b"").await.unwrap();
        let (target, mut input) = to.hypervisor.start_incoming(layout).await.unwrap();
        tokio::io::copy(&mut source.start_migration().await.unwrap(), &mut input).await.unwrap();
        target.until_loaded().await.unwrap();
        assert_eq!(source.migration_progress().await.unwrap(), None);
        source.mark_departing().unwrap();
        for guest in [&source, &target] {
            assert!(matches!(guest.resume().await, Err(HypervisorError::Elsewhere)));
        }
        if is_committed {
            target.activate().await.unwrap();
        } else {
            source.cancel_migration().await.unwrap();
            source.resume().await.unwrap();
        }
        for (guest, runs) in [(&source, !is_committed), (&target, is_committed)] {
            assert_eq!(guest.activity().await.unwrap() == Activity::Running, runs);
        }
    }
}
