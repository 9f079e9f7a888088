//! Tests against real QEMU, which require root. The guests run no operating system.

mod adoption;
mod backup_view;
mod direct_io;
mod internal_error;
mod migration;
mod mirrors;
mod templates;

use std::{env, process, thread};

use tempfile::TempDir;
use tokio::runtime;

use super::*;

const FIRST_USER: u32 = 1_900_000_000;
/// The environment variable that makes the test binary act as a guard.
const IS_GUARD: &str = "PLASMAVMC_TEST_IS_GUARD";

/// A hypervisor with a temporary data directory.
struct Fixture {
    hypervisor: Hypervisor,
    temp_dir: TempDir,
}

/// The guard's entry point for these tests. `plasmavmc-guard` is not built for them, so the test binary
/// re-executes itself.
#[test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
fn guard() {
    if env::var_os(IS_GUARD).is_some() {
        let _code = supervise::guard_main();
    }
}

impl Fixture {
    async fn new() -> Self {
        assert!(geteuid().is_root(), "starting guests needs root");
        let qemu = PathBuf::from("qemu-system-x86_64");
        let machine_types = MachineTypes::probe(&qemu).await.unwrap();
        let temp_dir = TempDir::new().unwrap();
        let guests_dir = temp_dir.path().join("guests");
        guest_dir::create_private_dir(&guests_dir).unwrap();
        let test_binary = env::current_exe().unwrap();
        let test = ["hypervisor::tests::guard", "--exact", "--ignored", "--nocapture"].map(Into::into);
        let arguments =
            [format!("{IS_GUARD}=1").into(), test_binary.into_os_string()].into_iter().chain(test).collect();
        let hypervisor = Hypervisor(Arc::new(HypervisorInner {
            capabilities: Capabilities::default(),
            offers_sata_trim: false,
            confinement_failure: None,
            ovmf_dir: PathBuf::new(),
            qemu,
            machine_types,
            accelerator: Accelerator::emulated("tests run anywhere"),
            guard: Guard { program: "/usr/bin/env".into(), arguments },
            limits: Limits::default(),
            users: Users::load(temp_dir.path().join("users.json"), FIRST_USER).unwrap(),
            guests_dir,
            lease_path: temp_dir.path().join("lease"),
            exports_dir: temp_dir.path().join("exports"),
        }));
        Self { hypervisor, temp_dir }
    }

    /// Creates a 1 MiB qcow2 disk with a backing image.
    fn disk(&self) -> Disk {
        let id = Uuid::now_v7();
        let path = self.temp_dir.path().join(format!("{id}.qcow2"));
        let base = self.temp_dir.path().join(format!("{id}.raw"));
        fs::write(&base, vec![1; 1 << 20]).unwrap();
        let mut create = process::Command::new("qemu-img");
        create.args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"]).args([&base, &path]);
        assert!(create.status().unwrap().success());
        Disk { path, base: Some((base, Format::Raw)), ..examples::disk(id) }
    }

    fn guest_dir(&self, id: Uuid) -> GuestDir {
        GuestDir::open(self.hypervisor.guest_path(id)).unwrap().unwrap()
    }
}

impl Drop for Fixture {
    /// Kills all guests that the test started.
    fn drop(&mut self) {
        let cleanup = async {
            for id in self.hypervisor.guest_ids().await.unwrap_or_default() {
                drop(self.hypervisor.remove_guest(id).await);
            }
        };
        thread::scope(|scope| {
            let work =
                || runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(cleanup);
            drop(scope.spawn(work).join());
        });
    }
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn guest_outlives_its_handle_and_is_adopted() {
    let fixture = Fixture::new().await;
    let first = fixture.disk();
    let second = fixture.disk();
    let spec =
        GuestSpec { disks: vec![first.clone()], seed: Some(vec![0; 1 << 16]), ..examples::guest_spec() };
    let guest = fixture.hypervisor.start(&spec).await.unwrap();
    assert_eq!(guest.activity().await.unwrap(), Activity::Running);
    guest.pause().await.unwrap();
    assert!(matches!(fixture.hypervisor.start(&spec).await, Err(HypervisorError::AlreadyRunning)));
    guest.add_disk(&second).await.unwrap();
    drop(guest);

    let guest = fixture.hypervisor.adopt(spec.id).await.unwrap().unwrap();
    assert_eq!(guest.activity().await.unwrap(), Activity::Paused);
    let disks = vec![first, second.clone()];
    assert_eq!(*guest.spec(), GuestSpec { disks, seed: None, ..spec.clone() });
    guest.add_disk(&second).await.unwrap();
    guest.resume().await.unwrap();
    assert!(matches!(
        guest.run(&Program { argv: vec![], input: vec![], timeout: Duration::ZERO }).await,
        Err(HypervisorError::NoAgent)
    ));
    guest.power_off().await.unwrap();
    assert_eq!(guest.wait_for_exit().await, GuestExit::SwitchedOff);
    assert!(!fixture.guest_dir(spec.id).has_process().unwrap());
    assert!(fixture.hypervisor.adopt(spec.id).await.unwrap().is_none());

    fixture.hypervisor.remove_guest(spec.id).await.unwrap();
    assert!(fixture.hypervisor.guest_ids().await.unwrap().is_empty());
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn disks_can_be_snapshotted_and_grown_online() {
    let fixture = Fixture::new().await;
    let disks = vec![fixture.disk(), fixture.disk()];
    let spec = GuestSpec { disks: disks.clone(), ..examples::guest_spec() };
    let guest = fixture.hypervisor.start(&spec).await.unwrap();
    let first = Uuid::now_v7();
    let second = Uuid::now_v7();
    guest.snapshot(first).await.unwrap();
    guest.snapshot(second).await.unwrap();
    guest.snapshot(second).await.unwrap_err();
    guest.delete_snapshot(first).await.unwrap();
    guest.delete_snapshot(first).await.unwrap();
    // The second, smaller size is ignored.
    for bytes in [2 << 20, 1 << 20] {
        guest.grow_disk(disks[0].id, bytes).await.unwrap();
    }
    guest.power_off().await.unwrap();
    for (disk, bytes) in disks.iter().zip([2 << 20, 1 << 20]) {
        let info = process::Command::new("qemu-img").args(["info", "--output=json"]).arg(&disk.path).output();
        let info: serde_json::Value = serde_json::from_slice(&info.unwrap().stdout).unwrap();
        assert_eq!(info["virtual-size"], bytes);
        assert_eq!(info["snapshots"].as_array().unwrap().len(), 1);
        assert_eq!(info["snapshots"][0]["name"], second.to_string());
    }
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn guest_runs_as_own_user_and_dies_with_guard() {
    let fixture = Fixture::new().await;
    let spec = examples::guest_spec();
    let guest = fixture.hypervisor.start(&spec).await.unwrap();
    let processes = fs::read_dir("/proc").unwrap().filter_map(|entry| {
        let path = entry.unwrap().path();
        let line = fs::read_to_string(path.join("cmdline")).ok()?;
        let status = fs::read_to_string(path.join("status")).ok()?;
        (line.starts_with("qemu-system") && line.contains(&spec.id.to_string())).then_some(status)
    });
    let processes: Vec<String> = processes.collect();
    let user = fixture.hypervisor.user(spec.id).unwrap();
    assert_eq!(processes.len(), 1);
    assert!(processes[0].contains(&format!("Uid:\t{user}\t{user}\t{user}\t{user}")), "{}", processes[0]);
    fixture.guest_dir(spec.id).kill_processes().await.unwrap();
    assert_eq!(guest.wait_for_exit().await, GuestExit::Killed);
    assert!(matches!(guest.activity().await, Err(HypervisorError::Exited)));
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn failed_start_reports_cause() {
    let fixture = Fixture::new().await;
    let kernel = fixture.temp_dir.path().join("kernel");
    fs::write(&kernel, "no kernel").unwrap();
    let boot = Boot::Kernel { kernel, initrd: None, arguments: String::new() };
    let spec = GuestSpec { boot, ..examples::guest_spec() };
    let error = fixture.hypervisor.start(&spec).await.unwrap_err();
    assert!(error.to_string().contains("kernel") && error.is_permanent(), "{error}");
    let missing = GuestSpec { disks: vec![examples::disk(Uuid::now_v7())], ..spec };
    assert!(matches!(fixture.hypervisor.start(&missing).await, Err(HypervisorError::File(..))));
}
