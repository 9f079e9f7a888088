//! With QEMU itself, where that is installed and the user is root. No system runs in these guests.

mod direct_io;
mod found;
mod migration;
mod mirrors;
mod templates;

use std::{env, process, thread};

use tempfile::TempDir;
use tokio::runtime;

use super::*;

const FIRST_USER: u32 = 1_900_000_000;
/// By this, a test knows that it is to be a guard.
const IS_GUARD: &str = "PLASMAVMC_TEST_IS_GUARD";

/// A machine with no guests, and where its files are.
struct Site {
    hypervisor: Hypervisor,
    place: TempDir,
}

/// The guard's program is not there when these tests run, but all that it is made of is in theirs.
#[test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
fn guard() {
    if env::var_os(IS_GUARD).is_some() {
        let _code = supervise::stand();
    }
}

impl Site {
    async fn new() -> Self {
        assert!(geteuid().is_root(), "starting guests needs root");
        let qemu = PathBuf::from("qemu-system-x86_64");
        let boards = MachineTypes::find(&qemu).await.unwrap();
        let place = TempDir::new().unwrap();
        let folder = place.path().join("guests");
        folder::private(&folder).unwrap();
        let this = env::current_exe().unwrap();
        let test = ["hypervisor::tests::guard", "--exact", "--ignored", "--nocapture"].map(Into::into);
        let arguments =
            [format!("{IS_GUARD}=1").into(), this.into_os_string()].into_iter().chain(test).collect();
        let hypervisor = Hypervisor(Arc::new(Parts {
            capabilities: Capabilities::default(),
            ovmf_dir: PathBuf::new(),
            qemu,
            boards,
            accelerator: Accelerator::emulated("tests run anywhere"),
            guard: Guard { program: "/usr/bin/env".into(), arguments },
            limits: Limits::default(),
            users: Users::find(place.path().join("users.json"), FIRST_USER).unwrap(),
            folder,
            lease: place.path().join("lease"),
            exports: place.path().join("exports"),
        }));
        Self { hypervisor, place }
    }

    /// A disk of 1 MiB that goes on from another one.
    fn disk(&self) -> Disk {
        let id = Uuid::now_v7();
        let [path, base] =
            [format!("{id}.qcow2"), format!("{id}.raw")].map(|name| self.place.path().join(name));
        fs::write(&base, vec![1; 1 << 20]).unwrap();
        let mut create = process::Command::new("qemu-img");
        create.args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"]).args([&base, &path]);
        assert!(create.status().unwrap().success());
        Disk { path, base: Some((base, Format::Raw)), ..examples::disk(id) }
    }

    fn folder(&self, id: Uuid) -> Folder {
        Folder::find(self.hypervisor.place(id)).unwrap().unwrap()
    }
}

impl Drop for Site {
    /// Whatever a test has started ends with it.
    fn drop(&mut self) {
        let end = async {
            for id in self.hypervisor.present().await.unwrap_or_default() {
                drop(self.hypervisor.forget(id).await);
            }
        };
        thread::scope(|scope| {
            let work = || runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(end);
            drop(scope.spawn(work).join());
        });
    }
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn guest_goes_on_without_the_process_that_has_started_it() {
    let site = Site::new().await;
    let (first, second) = (site.disk(), site.disk());
    let order = GuestSpec { disks: vec![first.clone()], seed: Some(vec![0; 1 << 16]), ..examples::order() };
    let guest = site.hypervisor.start(&order).await.unwrap();
    assert_eq!(guest.activity().await.unwrap(), Activity::Running);
    guest.pause().await.unwrap();
    assert!(matches!(site.hypervisor.start(&order).await, Err(HypervisorError::Runs)));
    guest.add_disk(&second).await.unwrap();
    drop(guest);

    let guest = site.hypervisor.adopt(order.id).await.unwrap().unwrap();
    assert_eq!(guest.activity().await.unwrap(), Activity::Paused);
    let disks = vec![first, second.clone()];
    assert_eq!(*guest.order(), GuestSpec { disks, seed: None, ..order.clone() });
    guest.add_disk(&second).await.unwrap();
    guest.resume().await.unwrap();
    assert!(matches!(
        guest.run(&Program { words: vec![], input: vec![], timeout: Duration::ZERO }).await,
        Err(HypervisorError::NoAgent)
    ));
    guest.switch_off().await.unwrap();
    assert_eq!(guest.ended().await, GuestExit::SwitchedOff);
    assert!(!site.folder(order.id).is_inhabited().unwrap());
    assert!(site.hypervisor.adopt(order.id).await.unwrap().is_none());

    site.hypervisor.forget(order.id).await.unwrap();
    assert!(site.hypervisor.present().await.unwrap().is_empty());
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn disks_keep_what_they_were_and_grow_while_the_guest_runs() {
    let site = Site::new().await;
    let disks = vec![site.disk(), site.disk()];
    let order = GuestSpec { disks: disks.clone(), ..examples::order() };
    let guest = site.hypervisor.start(&order).await.unwrap();
    let [first, second] = [Uuid::now_v7(), Uuid::now_v7()];
    guest.snapshot(first).await.unwrap();
    guest.snapshot(second).await.unwrap();
    guest.snapshot(second).await.unwrap_err();
    guest.delete_snapshot(first).await.unwrap();
    guest.delete_snapshot(first).await.unwrap();
    // It does not shrink.
    for bytes in [2 << 20, 1 << 20] {
        guest.grow_disk(disks[0].id, bytes).await.unwrap();
    }
    guest.switch_off().await.unwrap();
    for (disk, bytes) in disks.iter().zip([2 << 20, 1 << 20]) {
        let about =
            process::Command::new("qemu-img").args(["info", "--output=json"]).arg(&disk.path).output();
        let about: serde_json::Value = serde_json::from_slice(&about.unwrap().stdout).unwrap();
        assert_eq!(about["virtual-size"], bytes);
        assert_eq!(about["snapshots"].as_array().unwrap().len(), 1);
        assert_eq!(about["snapshots"][0]["name"], second.to_string());
    }
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn guest_ends_with_its_guard_and_runs_as_a_user_of_its_own() {
    let site = Site::new().await;
    let order = examples::order();
    let guest = site.hypervisor.start(&order).await.unwrap();
    let processes = fs::read_dir("/proc").unwrap().filter_map(|entry| {
        let path = entry.unwrap().path();
        let line = fs::read_to_string(path.join("cmdline")).ok()?;
        let status = fs::read_to_string(path.join("status")).ok()?;
        (line.starts_with("qemu-system") && line.contains(&order.id.to_string())).then_some(status)
    });
    let processes: Vec<String> = processes.collect();
    let user = site.hypervisor.user(order.id).unwrap();
    assert_eq!(processes.len(), 1);
    assert!(processes[0].contains(&format!("Uid:\t{user}\t{user}\t{user}\t{user}")), "{}", processes[0]);
    site.folder(order.id).clear().await.unwrap();
    assert_eq!(guest.ended().await, GuestExit::Killed);
    assert!(matches!(guest.activity().await, Err(HypervisorError::Ended)));
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn guest_that_cannot_be_started_says_why() {
    let site = Site::new().await;
    let kernel = site.place.path().join("kernel");
    fs::write(&kernel, "no kernel").unwrap();
    let boot = Boot::Kernel { kernel, initrd: None, arguments: String::new() };
    let order = GuestSpec { boot, ..examples::order() };
    let error = site.hypervisor.start(&order).await.unwrap_err();
    assert!(error.to_string().contains("kernel") && error.is_lasting(), "{error}");
    let missing = GuestSpec { disks: vec![examples::disk(Uuid::now_v7())], ..order };
    assert!(matches!(site.hypervisor.start(&missing).await, Err(HypervisorError::File(..))));
}
