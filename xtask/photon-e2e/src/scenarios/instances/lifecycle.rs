//! An instance's lifecycle from image import to deletion, observed as a user would: from another node, by DNS
//! name and on the console.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use plasmavmc_proto::v1::{
    AttachVolumeRequest, CreateSnapshotRequest, CreateVolumeRequest, DeleteSnapshotRequest,
    DeleteVolumeRequest, DetachVolumeRequest, Instance, RestoreSnapshotRequest, Snapshot, State,
    StopInstanceRequest,
};

use super::{
    Run,
    api::Api,
    guest::{self, BOOT_TIMEOUT, GuestFiles, READY, address, fetch_boot_id, wait_for_disk},
    leaks::{ensure_no_resources, ports, wait_for_cleanup},
    print_note,
    testbed::Testbed,
};
use crate::{
    isolated::Isolated,
    process::output,
    scenarios::networks::testbed::{Guest as ClientGuest, NODE_COUNT, NetIdentity, PROJECT},
    wait::wait_for,
};

const IMAGE: &str = "small";
const NAME: &str = "web";
const DOMAIN: &str = "shop.example";
const INSTANCE_NODE: usize = 0;
const CLIENT_NODE: usize = 2;
/// The size identifies the volume, so it differs from that of the guest's other disks.
const VOLUME_BYTES: u64 = 48 << 20;
/// Runs a program with the file `$1` as its `resolv.conf`.
const WITH_RESOLV_CONF: &str = "mount --bind \"$1\" /etc/resolv.conf && shift && exec \"$@\"";
const USER_DATA: &str = "#cloud-config\npackages: [nginx]\n";
const KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOn/ACFTNs4yUz5fju00shcGYc5Du7fwDEdojMhbA6H9 ada@example";
/// Reads the user data and SSH key from the metadata service. It uses `nc` for the token, because busybox's
/// wget cannot send a PUT.
const READ_METADATA: &str = "\
    put='PUT /latest/api/token HTTP/1.0\\r\\nX-aws-ec2-metadata-token-ttl-seconds: 60\\r\\n\\r\\n'
    token=$(printf \"$put\" | nc 169.254.169.254 80 | tail -n 1)
    for page in user-data meta-data/public-keys/0/openssh-key; do
        wget -q -O - --header \"X-aws-ec2-metadata-token: $token\" http://169.254.169.254/latest/$page
    done\n";
/// The guest may have to retry on a busy host.
const METADATA_TIMEOUT: Duration = Duration::from_secs(30);
/// The default time that a guest gets to shut down before it is powered off.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(60);

pub(in crate::scenarios) async fn instance_lifecycle_leaks_nothing(run: Run) -> Result<()> {
    let disk = GuestFiles::build(run.dir.join("guest"))?.build_disk()?;
    Isolated::start(move || run_lifecycle(run, disk)).outcome().await
}

async fn run_lifecycle(run: Run, disk: PathBuf) -> Result<()> {
    let mut testbed = Testbed::start(run.dir.clone()).await?;
    testbed.nets.create_network(PROJECT, 1, &format!("--dns-domain {DOMAIN}"))?;
    let client = testbed.nets.add_guest(PROJECT, CLIENT_NODE, NetIdentity::new(1, 50), "")?;
    testbed.nets.photon(&format!("image import {} --name {IMAGE}", disk.display()))?;
    let [key, user_data] = ["ada.pub", "user-data"].map(|name| run.dir.join(name));
    fs::write(&key, KEY)?;
    fs::write(&user_data, USER_DATA)?;
    testbed.nets.photon(&format!("vm key import {} --name ada", key.display()))?;
    let launch = format!("vm launch {IMAGE} {NAME} --memory {}M --network net-1", guest::MEMORY_MIB);
    let options = format!("--key ada --user-data {}", user_data.display());
    testbed.nets.photon(&format!("{launch} {options} --machine node-{}", INSTANCE_NODE + 1))?;
    let lifecycle =
        Lifecycle { api: testbed.api(CLIENT_NODE)?, client, instance: testbed.api(0)?.instance(NAME).await? };
    lifecycle.check_reachable(&run.dir).await?;
    lifecycle.check_metadata_service().await?;
    let snapshot = lifecycle.check_snapshot_restore().await?;
    lifecycle.check_volume_hotplug().await?;
    lifecycle.stop_and_delete(&snapshot).await?;
    testbed.nets.photon(&format!("image delete {IMAGE} --yes"))?;
    testbed.nets.photon("vm key delete ada")?;
    ensure_no_leaks(&testbed).await?;
    print_note("an instance was reached, restored from a snapshot, given a volume and deleted without leaks");
    Ok(())
}

struct Lifecycle {
    /// The API of a node that does not host the instance.
    api: Api,
    client: ClientGuest,
    instance: Instance,
}

impl Lifecycle {
    fn address(&self) -> Result<Ipv4Addr> {
        address(&self.instance)
    }

    async fn run(&self, script: &str) -> Result<String> {
        guest::run(&self.client, self.address()?, script).await
    }

    /// Reaches the instance by address and by name, and checks that its console and guest agent report the
    /// same identity.
    async fn check_reachable(&self, dir: &Path) -> Result<()> {
        ensure!(
            self.instance.state() == State::Running,
            "the launched instance is {:?}",
            self.instance.state()
        );
        let boot_id = fetch_boot_id(&self.client, self.address()?, NAME).await?;
        let resolv_conf = dir.join("resolv.conf");
        fs::write(&resolv_conf, "nameserver 169.254.169.254\n")?;
        let url = format!("http://{NAME}.{DOMAIN}/cgi-bin/who");
        let mut curl = Command::new("nsenter");
        let enter = self.client.nsenter_arg();
        curl.args([enter.as_str(), "unshare", "--mount", "sh", "-c", WITH_RESOLV_CONF, "sh"])
            .arg(resolv_conf);
        curl.args(["curl", "--silent", "--show-error", "--fail", "--max-time", "20", &url]);
        let response = output(&mut curl)?;
        ensure!(
            response.trim() == format!("{NAME} {boot_id}"),
            "the request by DNS name returned {response:?}"
        );
        let console_name = self.api.wait_for_console_text(NAME, READY, BOOT_TIMEOUT).await?;
        ensure!(console_name == NAME, "the console shows the name {console_name:?}");
        let seed = self.api.wait_for_console_text(NAME, "seed: ", BOOT_TIMEOUT).await?;
        ensure!(seed == self.instance.id, "the cloud-init seed has the instance id {seed}");
        let agent_output = self.api.run(NAME, &["/bin/cat", "/proc/sys/kernel/random/boot_id"]).await?;
        ensure!(agent_output.trim() == boot_id, "the guest agent returned the boot id {agent_output:?}");
        Ok(())
    }

    async fn check_metadata_service(&self) -> Result<()> {
        let read = async || self.run(READ_METADATA).await.ok();
        let metadata = wait_for("a guest to read its metadata", METADATA_TIMEOUT, read).await?;
        ensure!(metadata == format!("{USER_DATA}{KEY}"), "the metadata service returned {metadata:?}");
        Ok(())
    }

    /// Restoring a snapshot discards later writes and keeps earlier ones.
    async fn check_snapshot_restore(&self) -> Result<Snapshot> {
        let before = fetch_boot_id(&self.client, self.address()?, NAME).await?;
        self.run("mount -t vfat $(findfs LABEL=GUEST) /disk; echo before > /disk/note; sync").await?;
        let create = CreateSnapshotRequest {
            instance: NAME.to_owned(),
            name: "clean".to_owned(),
            ..CreateSnapshotRequest::default()
        };
        let snapshot = self.api.wait_for_snapshot(self.api.snapshots().create_snapshot(create).await).await?;
        ensure!(
            fetch_boot_id(&self.client, self.address()?, NAME).await? == before,
            "the snapshot restarted the guest"
        );
        self.run("echo behind > /disk/note; echo more > /disk/more; sync").await?;
        let restore = RestoreSnapshotRequest {
            instance: NAME.to_owned(),
            snapshot: snapshot.id.clone(),
            ..RestoreSnapshotRequest::default()
        };
        self.api.wait_for_operation(self.api.instances().restore_snapshot(restore).await).await?;
        let after = fetch_boot_id(&self.client, self.address()?, NAME).await?;
        ensure!(after != before, "the disk was restored without restarting the guest");
        let script = "mount -t vfat $(findfs LABEL=GUEST) /disk; cat /disk/note; ls /disk/more || true";
        let contents = self.run(script).await?;
        ensure!(
            contents.starts_with("before\n") && contents.contains("No such file"),
            "the restored disk has {contents:?}"
        );
        Ok(snapshot)
    }

    /// Attaches and detaches a volume twice. Data written the first time must be readable the second time.
    async fn check_volume_hotplug(&self) -> Result<()> {
        let create =
            CreateVolumeRequest { name: "data".to_owned(), size_bytes: VOLUME_BYTES, ..Default::default() };
        let volume = self.api.volumes().create_volume(create).await?.into_inner().id;
        for script in [
            "mkdosfs $disk && mount -t vfat $disk /more && echo kept > /more/note",
            "mount -t vfat $disk /more",
        ] {
            let attach = AttachVolumeRequest {
                instance: NAME.to_owned(),
                volume: volume.clone(),
                ..AttachVolumeRequest::default()
            };
            self.api.wait_for_operation(self.api.instances().attach_volume(attach).await).await?;
            let disk = wait_for_disk(&self.client, self.address()?, VOLUME_BYTES, true).await?;
            let script = format!("disk={disk}; mkdir -p /more; {script}; cat /more/note; umount /more");
            let contents = self.run(&script).await?;
            ensure!(contents.ends_with("kept\n"), "the volume has {contents:?}");
            let detach = DetachVolumeRequest {
                instance: NAME.to_owned(),
                volume: volume.clone(),
                ..DetachVolumeRequest::default()
            };
            self.api.wait_for_operation(self.api.instances().detach_volume(detach).await).await?;
            wait_for_disk(&self.client, self.address()?, VOLUME_BYTES, false).await?;
        }
        let delete = DeleteVolumeRequest { volume, ..DeleteVolumeRequest::default() };
        self.api.volumes().delete_volume(delete).await?;
        Ok(())
    }

    /// Checks that the guest shuts down gracefully, then deletes it and its snapshot.
    async fn stop_and_delete(&self, snapshot: &Snapshot) -> Result<()> {
        let stop = StopInstanceRequest { instance: NAME.to_owned(), ..StopInstanceRequest::default() };
        let start = Instant::now();
        self.api.wait_for_operation(self.api.instances().stop_instance(stop).await).await?;
        ensure!(
            start.elapsed() < SHUTDOWN_GRACE_PERIOD,
            "the guest was powered off instead of shutting down"
        );
        let instance = self.api.instance(NAME).await?;
        ensure!(instance.state() == State::Off, "the stopped instance is {:?}", instance.state());
        let delete =
            DeleteSnapshotRequest { snapshot: snapshot.id.clone(), ..DeleteSnapshotRequest::default() };
        self.api.snapshots().delete_snapshot(delete).await?;
        self.api.wait_for_snapshot_deletion(snapshot).await?;
        self.api.delete(NAME).await
    }
}

/// Checks that no process, device, file, port or record remains.
async fn ensure_no_leaks(testbed: &Testbed) -> Result<()> {
    let api = testbed.api(0)?;
    wait_for_cleanup(async || ensure_no_resources(&testbed.nets.cloud, &api).await).await?;
    for node in 0..NODE_COUNT {
        wait_for_cleanup(async || testbed.ensure_is_empty(node)).await?;
    }
    let ports = ports(&testbed.nets.cloud)?;
    ensure!(ports.len() == 1, "expected only the client's port, found {ports:?}");
    Ok(())
}
