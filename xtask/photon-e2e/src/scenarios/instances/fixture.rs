//! A fixture: an instance with a volume, and a client that writes and reads it.

use std::{
    net::Ipv4Addr,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use plasmavmc_proto::v1::{
    CreateInstanceRequest, CreateVolumeRequest, GetVolumeRequest, ImageFormat, ImageSpec, InterfaceSpec,
    create_instance_request::Source,
};

use super::{
    api::Api,
    guest::{ARGUMENTS, BOOTED_WITHIN, MEMORY_MIB, address, boot, disk_of, run},
    testbed::Testbed,
};
use crate::{
    scenarios::networks::testbed::{Guest as Visitor, PROJECT, Station},
    wait::wait_for,
};

pub(super) const NAME: &str = "web";
const IMAGE: &str = "small";
const VOLUME: &str = "data";
const VOLUME_BYTES: u64 = 32 << 20;
const COPIED_WITHIN: Duration = Duration::from_secs(60);

/// Whoever looks at the instance is at another machine, which nothing happens to.
#[derive(Debug)]
pub(super) struct Fixture {
    pub(super) api: Api,
    visitor: Visitor,
    place: Ipv4Addr,
    pub(super) instance: String,
    /// Which boot of the guest was seen last.
    boot: String,
    /// How often something was written.
    marks: usize,
}

impl Fixture {
    /// Starts the instance at the first machine. Nothing comes to the machine of whoever looks at it.
    ///
    /// # Errors
    /// When it does not run.
    pub(super) async fn found(
        site: &mut Testbed,
        [kernel, initramfs]: [PathBuf; 2],
        watcher: usize,
        recovers: bool,
    ) -> Result<Self> {
        site.nets.create_network(PROJECT, 1, "")?;
        site.nets.photon(&format!("vm machine cordon node-{}", watcher + 1))?;
        let visitor = site.nets.guest(PROJECT, watcher, Station::new(1, 50), "")?;
        let api = site.api(watcher)?;
        let spec = ImageSpec {
            name: IMAGE.to_owned(),
            format: ImageFormat::Kernel.into(),
            kernel_arguments: ARGUMENTS.to_owned(),
            ..ImageSpec::default()
        };
        api.import(spec, &[&kernel, &initramfs]).await??;
        let volume = CreateVolumeRequest {
            name: VOLUME.to_owned(),
            size_bytes: VOLUME_BYTES,
            ..CreateVolumeRequest::default()
        };
        api.volumes().create_volume(volume).await?;
        let create = CreateInstanceRequest {
            name: NAME.to_owned(),
            memory_mib: MEMORY_MIB,
            source: Some(Source::Image(IMAGE.to_owned())),
            volumes: vec![VOLUME.to_owned()],
            interfaces: vec![InterfaceSpec { network: "net-1".to_owned(), ..InterfaceSpec::default() }],
            machine: "node-1".to_owned(),
            recovers,
            ..CreateInstanceRequest::default()
        };
        api.done(api.instances().create_instance(create).await).await?;
        let instance = api.instance(NAME).await?;
        let (place, instance) = (address(&instance)?, instance.id);
        let boot = boot(&visitor, place, NAME).await?;
        Ok(Self { api, visitor, place, instance, boot, marks: 0 })
    }

    /// At which machine it is.
    ///
    /// # Errors
    /// When nobody says so.
    pub(super) async fn home(&self) -> Result<usize> {
        let machine = self.api.instance(NAME).await?.machine;
        let number = machine.strip_prefix("node-").and_then(|number| number.parse::<usize>().ok());
        number.and_then(|number| number.checked_sub(1)).with_context(|| format!("{machine} is no machine"))
    }

    /// Waits until another machine has all data of its volume.
    ///
    /// # Errors
    /// When none has in time.
    pub(super) async fn has_copy(&self) -> Result<()> {
        let has_copy = async || {
            let request = GetVolumeRequest { volume: VOLUME.to_owned(), ..GetVolumeRequest::default() };
            let volume = self.api.volumes().get_volume(request).await.ok()?.into_inner();
            (!volume.copies.is_empty()).then_some(())
        };
        let waited = wait_for("a volume to have a copy", COPIED_WITHIN, has_copy).await;
        let why = self.api.instance(NAME).await.map(|instance| instance.reason).unwrap_or_default();
        waited.with_context(|| format!("of the instance is said: {why}"))
    }

    /// Writes something new to the volume, and returns when that is on its disk.
    ///
    /// # Errors
    /// When the guest does not.
    pub(super) async fn write(&mut self) -> Result<()> {
        let disk = disk_of(&self.visitor, self.place, VOLUME_BYTES, true).await?;
        let mark = self.marks;
        let write =
            format!("echo mark-{mark} | dd of={disk} bs=512 seek={mark} conv=notrunc,fsync 2> /dev/null");
        run(&self.visitor, self.place, &write).await?;
        self.marks += 1;
        Ok(())
    }

    /// Makes sure that everything is there that was written.
    ///
    /// # Errors
    /// What is missing.
    pub(super) async fn remembers(&self) -> Result<()> {
        let disk = disk_of(&self.visitor, self.place, VOLUME_BYTES, true).await?;
        let read = format!("dd if={disk} bs=512 count={} 2> /dev/null | tr -d '\\000'", self.marks);
        let found = run(&self.visitor, self.place, &read).await?;
        let expected: String = (0..self.marks).map(|mark| format!("mark-{mark}\n")).collect();
        ensure!(found == expected, "the volume has {found:?} in place of {expected:?}");
        Ok(())
    }

    /// Waits until the guest was started anew, and returns how long that took.
    ///
    /// # Errors
    /// When it was not in time.
    pub(super) async fn boots_again(&mut self) -> Result<Duration> {
        let started = Instant::now();
        let again = async || {
            let now = boot(&self.visitor, self.place, NAME).await.ok()?;
            (now != self.boot).then_some(now)
        };
        self.boot = wait_for("a guest to run again", BOOTED_WITHIN, again).await?;
        Ok(started.elapsed())
    }
}
