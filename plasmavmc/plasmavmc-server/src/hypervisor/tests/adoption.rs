//! Tests that adoption and lease enforcement never kill a guest needlessly.

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::time;

use super::*;

fn qemu_pid(id: Uuid) -> Pid {
    let pids = fs::read_dir("/proc").unwrap().filter_map(|entry| {
        let path = entry.unwrap().path();
        let line = fs::read_to_string(path.join("cmdline")).ok()?;
        let pid = path.file_name()?.to_str()?.parse().ok()?;
        (line.starts_with("qemu-system") && line.contains(&id.to_string())).then_some(pid)
    });
    Pid::from_raw(pids.last().unwrap())
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn unresponsive_guest_survives_adoption_but_can_be_killed() {
    let fixture = Fixture::new().await;
    let spec = examples::guest_spec();
    drop(fixture.hypervisor.start(&spec).await.unwrap());
    let qemu = qemu_pid(spec.id);
    for should_kill in [false, true] {
        kill(qemu, Signal::SIGSTOP).unwrap();
        time::pause();
        for _ in 0..4 {
            let result = fixture.hypervisor.adopt(spec.id).await;
            assert!(matches!(result, Err(HypervisorError::MonitorTimeout(_))), "{result:?}");
        }
        time::resume();
        if should_kill {
            fixture.hypervisor.kill(spec.id).await.unwrap();
            assert!(!fixture.guest_dir(spec.id).has_process().unwrap());
        } else {
            kill(qemu, Signal::SIGCONT).unwrap();
            let guest = fixture.hypervisor.adopt(spec.id).await.unwrap().unwrap();
            assert_eq!(guest.activity().await.unwrap(), Activity::Running);
        }
    }
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn guest_of_newer_version_keeps_running() {
    let fixture = Fixture::new().await;
    let spec = examples::guest_spec();
    drop(fixture.hypervisor.start(&spec).await.unwrap());
    let file = fixture.guest_dir(spec.id).file("order.json");
    let original = fs::read(&file).unwrap();
    fs::write(&file, r#"{ "order": "of another kind" }"#).unwrap();
    assert!(matches!(fixture.hypervisor.adopt(spec.id).await, Err(HypervisorError::IncompatibleVersion)));
    // Simulate upgrading again.
    fs::write(&file, original).unwrap();
    assert!(fixture.hypervisor.adopt(spec.id).await.unwrap().is_some());
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn released_guest_survives_lease_loss() {
    let fixture = Fixture::new().await;
    let deadline = since_boot().unwrap() + Duration::from_secs(3_600);
    fixture.hypervisor.lease_file().write(deadline).await.unwrap();
    let spec = || GuestSpec { is_leased: true, ..examples::guest_spec() };
    let leased = fixture.hypervisor.start(&spec()).await.unwrap();
    let released = fixture.hypervisor.start(&spec()).await.unwrap();
    released.release_from_lease().unwrap();
    fixture.hypervisor.kill_leased_guests().await.unwrap();
    assert_eq!(leased.wait_for_exit().await, GuestExit::Killed);
    assert_eq!(released.activity().await.unwrap(), Activity::Running);
}
