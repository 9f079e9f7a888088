//! Guests that another process finds, and those that end only for a reason.

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::time;

use super::*;

/// The number of a guest's own process.
fn process(id: Uuid) -> Pid {
    let numbers = fs::read_dir("/proc").unwrap().filter_map(|entry| {
        let path = entry.unwrap().path();
        let line = fs::read_to_string(path.join("cmdline")).ok()?;
        let number = path.file_name()?.to_str()?.parse().ok()?;
        (line.starts_with("qemu-system") && line.contains(&id.to_string())).then_some(number)
    });
    Pid::from_raw(numbers.last().unwrap())
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn guest_whose_process_is_busy_runs_on_until_somebody_wants_its_end() {
    let site = Site::new().await;
    let order = examples::order();
    drop(site.hypervisor.start(&order).await.unwrap());
    let qemu = process(order.id);
    for wants_end in [false, true] {
        kill(qemu, Signal::SIGSTOP).unwrap();
        time::pause();
        for _ in 0..4 {
            let found = site.hypervisor.adopt(order.id).await;
            assert!(matches!(found, Err(HypervisorError::Silent(_))), "{found:?}");
        }
        time::resume();
        if wants_end {
            site.hypervisor.end(order.id).await.unwrap();
            assert!(!site.folder(order.id).is_inhabited().unwrap());
        } else {
            kill(qemu, Signal::SIGCONT).unwrap();
            let guest = site.hypervisor.adopt(order.id).await.unwrap().unwrap();
            assert_eq!(guest.activity().await.unwrap(), Activity::Running);
        }
    }
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn guest_of_a_newer_program_runs_on() {
    let site = Site::new().await;
    let order = examples::order();
    drop(site.hypervisor.start(&order).await.unwrap());
    let file = site.folder(order.id).file("order.json");
    let known = fs::read(&file).unwrap();
    fs::write(&file, r#"{ "order": "of another kind" }"#).unwrap();
    assert!(matches!(site.hypervisor.adopt(order.id).await, Err(HypervisorError::Foreign)));
    // Its own program is back.
    fs::write(&file, known).unwrap();
    assert!(site.hypervisor.adopt(order.id).await.unwrap().is_some());
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn guest_that_needs_no_lease_any_more_does_not_end_with_it() {
    let site = Site::new().await;
    let until = since_boot().unwrap() + Duration::from_secs(3_600);
    site.hypervisor.lease(until).await.unwrap();
    let order = || GuestSpec { is_leased: true, ..examples::order() };
    let leased = site.hypervisor.start(&order()).await.unwrap();
    let released = site.hypervisor.start(&order()).await.unwrap();
    released.release().unwrap();
    site.hypervisor.end_leased().await.unwrap();
    assert_eq!(leased.ended().await, GuestExit::Killed);
    assert_eq!(released.activity().await.unwrap(), Activity::Running);
}
