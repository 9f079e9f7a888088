//! Guests that KVM has stopped. The scenario with a KVM host provokes the real error.

use super::*;

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn internal_error_is_a_crash_until_the_next_start() {
    let fixture = Fixture::new().await;
    let spec = examples::guest_spec();
    let guest = fixture.hypervisor.start(&spec).await.unwrap();

    guest.quit_after_internal_error().await.unwrap();

    let exit = guest.wait_for_exit().await;
    assert!(matches!(&exit, GuestExit::Failed(reason) if reason.contains("KVM")), "{exit:?}");
    let adopted = fixture.hypervisor.adopt(spec.id).await.unwrap().unwrap();
    assert_eq!(adopted.wait_for_exit().await, exit);
    let restarted = fixture.hypervisor.start(&spec).await.unwrap();
    restarted.power_off().await.unwrap();
    assert_eq!(restarted.wait_for_exit().await, GuestExit::SwitchedOff);
}
