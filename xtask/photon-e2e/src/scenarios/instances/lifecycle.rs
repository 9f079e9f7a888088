//! An instance from its image to its end, by what people type and by what they see of it: from another machine, by its name, on its console.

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
    guest::{self, BOOTED_WITHIN, Files, READY, address, boot, disk_of},
    leaks::{cleared, ensure_nothing_is_known, ports},
    say,
    testbed::Testbed,
};
use crate::{
    isolated::Isolated,
    process::output,
    scenarios::networks::testbed::{Guest as Visitor, MACHINES, PROJECT, Station},
    wait::wait_for,
};

const IMAGE: &str = "small";
const NAME: &str = "web";
const DOMAIN: &str = "shop.example";
/// At which machine it is, and from which one it is visited.
const HOME: usize = 0;
const ELSEWHERE: usize = 2;
/// No other disk of the guest is so large.
const VOLUME_BYTES: u64 = 48 << 20;
/// Has a program find names where a guest finds them.
const BY_NAME: &str = "mount --bind \"$1\" /etc/resolv.conf && shift && exec \"$@\"";
/// What it is given for its first boot.
const USER_DATA: &str = "#cloud-config\npackages: [nginx]\n";
const KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOn/ACFTNs4yUz5fju00shcGYc5Du7fwDEdojMhbA6H9 ada@example";
/// Reads that where guests ask the network about themselves. Busybox's wget cannot ask for a token.
const READ_OWN: &str = "\
    put='PUT /latest/api/token HTTP/1.0\\r\\nX-aws-ec2-metadata-token-ttl-seconds: 60\\r\\n\\r\\n'
    token=$(printf \"$put\" | nc 169.254.169.254 80 | tail -n 1)
    for page in user-data meta-data/public-keys/0/openssh-key; do
        wget -q -O - --header \"X-aws-ec2-metadata-token: $token\" http://169.254.169.254/latest/$page
    done\n";
/// A machine that is busy may have a guest ask again.
const READ_WITHIN: Duration = Duration::from_secs(30);
/// How long a guest may take to switch itself off, if nobody says otherwise.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The whole way, and nothing is left behind it.
pub(in crate::scenarios) async fn instance_lives_from_image_to_deletion(run: Run) -> Result<()> {
    let disk = Files::make(run.folder.join("guest"))?.disk()?;
    Isolated::start(move || live(run, disk)).outcome().await
}

async fn live(run: Run, disk: PathBuf) -> Result<()> {
    let mut site = Testbed::start(run.folder.clone()).await?;
    site.nets.create_network(PROJECT, 1, &format!("--dns-domain {DOMAIN}"))?;
    let visitor = site.nets.guest(PROJECT, ELSEWHERE, Station::new(1, 50), "")?;
    site.nets.photon(&format!("image import {} --name {IMAGE}", disk.display()))?;
    let [key, user_data] = ["ada.pub", "user-data"].map(|name| run.folder.join(name));
    fs::write(&key, KEY)?;
    fs::write(&user_data, USER_DATA)?;
    site.nets.photon(&format!("vm key import {} --name ada", key.display()))?;
    let launch = format!("vm launch {IMAGE} {NAME} --memory {}M --network net-1", guest::MEMORY_MIB);
    let given = format!("--key ada --user-data {}", user_data.display());
    site.nets.photon(&format!("{launch} {given} --machine node-{}", HOME + 1))?;
    let life = Life { api: site.api(ELSEWHERE)?, visitor, instance: site.api(0)?.instance(NAME).await? };
    life.is_reached(&run.folder).await?;
    life.reads_what_it_was_given().await?;
    let snapshot = life.goes_back().await?;
    life.gets_a_disk_and_loses_it().await?;
    life.ends(&snapshot).await?;
    site.nets.photon(&format!("image delete {IMAGE} --yes"))?;
    site.nets.photon("vm key delete ada")?;
    nothing_is_left(&site).await?;
    say("an instance was reached, taken back, given a disk and deleted, and nothing of it is left");
    Ok(())
}

struct Life {
    /// Of another machine than the instance's.
    api: Api,
    visitor: Visitor,
    instance: Instance,
}

impl Life {
    fn address(&self) -> Result<Ipv4Addr> {
        address(&self.instance)
    }

    async fn run(&self, script: &str) -> Result<String> {
        guest::run(&self.visitor, self.address()?, script).await
    }

    /// By its address and by its name. It says the same on its console, and to its agent.
    async fn is_reached(&self, folder: &Path) -> Result<()> {
        ensure!(
            self.instance.state() == State::Running,
            "it was launched, and is {:?}",
            self.instance.state()
        );
        let boot = boot(&self.visitor, self.address()?, NAME).await?;
        let names = folder.join("resolv.conf");
        fs::write(&names, "nameserver 169.254.169.254\n")?;
        let url = format!("http://{NAME}.{DOMAIN}/cgi-bin/who");
        let mut curl = Command::new("nsenter");
        let enter = self.visitor.enter();
        curl.args([enter.as_str(), "unshare", "--mount", "sh", "-c", BY_NAME, "sh"]).arg(names);
        curl.args(["curl", "--silent", "--show-error", "--fail", "--max-time", "20", &url]);
        let answer = output(&mut curl)?;
        ensure!(answer.trim() == format!("{NAME} {boot}"), "by its name, it answers {answer:?}");
        let said = self.api.says(NAME, READY, BOOTED_WITHIN).await?;
        ensure!(said == NAME, "on its console, it is called {said:?}");
        let seed = self.api.says(NAME, "seed: ", BOOTED_WITHIN).await?;
        ensure!(seed == self.instance.id, "cloud-init would take it for {seed}");
        let ran = self.api.run(NAME, &["/bin/cat", "/proc/sys/kernel/random/boot_id"]).await?;
        ensure!(ran.trim() == boot, "its agent says {ran:?}");
        Ok(())
    }

    /// By HTTP and with a token, from the network.
    async fn reads_what_it_was_given(&self) -> Result<()> {
        let read = async || self.run(READ_OWN).await.ok();
        let given = wait_for("a guest to read what it was given", READ_WITHIN, read).await?;
        ensure!(given == format!("{USER_DATA}{KEY}"), "it was given {given:?}");
        Ok(())
    }

    /// What was written behind a snapshot is gone, and what was written before is there.
    async fn goes_back(&self) -> Result<Snapshot> {
        let before = boot(&self.visitor, self.address()?, NAME).await?;
        self.run("mount -t vfat $(findfs LABEL=GUEST) /disk; echo before > /disk/note; sync").await?;
        let create = CreateSnapshotRequest {
            instance: NAME.to_owned(),
            name: "clean".to_owned(),
            ..CreateSnapshotRequest::default()
        };
        let snapshot = self.api.taken(self.api.snapshots().create_snapshot(create).await).await?;
        ensure!(boot(&self.visitor, self.address()?, NAME).await? == before, "a snapshot has restarted it");
        self.run("echo behind > /disk/note; echo more > /disk/more; sync").await?;
        let restore = RestoreSnapshotRequest {
            instance: NAME.to_owned(),
            snapshot: snapshot.id.clone(),
            ..RestoreSnapshotRequest::default()
        };
        self.api.done(self.api.instances().restore_snapshot(restore).await).await?;
        let after = boot(&self.visitor, self.address()?, NAME).await?;
        ensure!(after != before, "its disk was taken back while it ran");
        let look = "mount -t vfat $(findfs LABEL=GUEST) /disk; cat /disk/note; ls /disk/more || true";
        let kept = self.run(look).await?;
        ensure!(kept.starts_with("before\n") && kept.contains("No such file"), "its disk has {kept:?}");
        Ok(snapshot)
    }

    /// Twice, and the second time what was written is there.
    async fn gets_a_disk_and_loses_it(&self) -> Result<()> {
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
            self.api.done(self.api.instances().attach_volume(attach).await).await?;
            let disk = disk_of(&self.visitor, self.address()?, VOLUME_BYTES, true).await?;
            let script = format!("disk={disk}; mkdir -p /more; {script}; cat /more/note; umount /more");
            let read = self.run(&script).await?;
            ensure!(read.ends_with("kept\n"), "its second disk has {read:?}");
            let detach = DetachVolumeRequest {
                instance: NAME.to_owned(),
                volume: volume.clone(),
                ..DetachVolumeRequest::default()
            };
            self.api.done(self.api.instances().detach_volume(detach).await).await?;
            disk_of(&self.visitor, self.address()?, VOLUME_BYTES, false).await?;
        }
        let delete = DeleteVolumeRequest { volume, ..DeleteVolumeRequest::default() };
        self.api.volumes().delete_volume(delete).await?;
        Ok(())
    }

    /// It switches itself off when it is asked to, and is deleted with all that was made for it.
    async fn ends(&self, snapshot: &Snapshot) -> Result<()> {
        let stop = StopInstanceRequest { instance: NAME.to_owned(), ..StopInstanceRequest::default() };
        let began = Instant::now();
        self.api.done(self.api.instances().stop_instance(stop).await).await?;
        ensure!(began.elapsed() < TIMEOUT, "it was switched off, and not asked to do that itself");
        let now = self.api.instance(NAME).await?;
        ensure!(now.state() == State::Off, "it was stopped, and is {:?}", now.state());
        let delete =
            DeleteSnapshotRequest { snapshot: snapshot.id.clone(), ..DeleteSnapshotRequest::default() };
        self.api.snapshots().delete_snapshot(delete).await?;
        self.api.forgotten(snapshot).await?;
        self.api.delete(NAME).await
    }
}

/// No process, device or file at any machine, no port, and no record.
async fn nothing_is_left(site: &Testbed) -> Result<()> {
    let api = site.api(0)?;
    cleared(async || ensure_nothing_is_known(&site.nets.cloud, &api).await).await?;
    for machine in 0..MACHINES {
        cleared(async || site.ensure_is_empty(machine)).await?;
    }
    let ports = ports(&site.nets.cloud)?;
    ensure!(ports.len() == 1, "the visitor has a port, and others are left: {ports:?}");
    Ok(())
}
