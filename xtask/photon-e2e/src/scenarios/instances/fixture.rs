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
    guest::{ARGUMENTS, BOOT_TIMEOUT, MEMORY_MIB, address, fetch_boot_id, run, wait_for_disk},
    testbed::Testbed,
};
use crate::{
    scenarios::networks::testbed::{Guest as ClientGuest, NetIdentity, PROJECT},
    wait::wait_for,
};

pub(super) const NAME: &str = "web";
const IMAGE: &str = "small";
const VOLUME: &str = "data";
const VOLUME_BYTES: u64 = 32 << 20;
const REPLICA_TIMEOUT: Duration = Duration::from_secs(60);

/// The instance and its client. The client runs on a separate node, which is not subject to faults.
#[derive(Debug)]
pub(super) struct Fixture {
    pub(super) api: Api,
    client: ClientGuest,
    ip: Ipv4Addr,
    pub(super) instance: String,
    /// The guest's most recently observed boot id.
    boot_id: String,
    /// The number of markers written to the volume.
    marks: usize,
}

impl Fixture {
    /// Starts the instance on the first node. Cordons `client_node`, so that the instance never moves there.
    pub(super) async fn start(
        testbed: &mut Testbed,
        [kernel, initramfs]: [PathBuf; 2],
        client_node: usize,
        recovers: bool,
    ) -> Result<Self> {
        testbed.nets.create_network(PROJECT, 1, "")?;
        testbed.nets.photon(&format!("vm machine cordon node-{}", client_node + 1))?;
        let client = testbed.nets.add_guest(PROJECT, client_node, NetIdentity::new(1, 50), "")?;
        let api = testbed.api(client_node)?;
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
        api.wait_for_operation(api.instances().create_instance(create).await).await?;
        let instance = api.instance(NAME).await?;
        let ip = address(&instance)?;
        let instance = instance.id;
        let boot_id = fetch_boot_id(&client, ip, NAME).await?;
        Ok(Self { api, client, ip, instance, boot_id, marks: 0 })
    }

    /// Returns the index of the node that hosts the instance.
    pub(super) async fn node_index(&self) -> Result<usize> {
        let node = self.api.instance(NAME).await?.machine;
        let number = node.strip_prefix("node-").and_then(|number| number.parse::<usize>().ok());
        number.and_then(|number| number.checked_sub(1)).with_context(|| format!("{node} is not a node name"))
    }

    /// Waits until another node has a complete replica of the volume.
    pub(super) async fn wait_for_replica(&self) -> Result<()> {
        let has_copy = async || {
            let request = GetVolumeRequest { volume: VOLUME.to_owned(), ..GetVolumeRequest::default() };
            let volume = self.api.volumes().get_volume(request).await.ok()?.into_inner();
            (!volume.copies.is_empty()).then_some(())
        };
        let result = wait_for("a volume to have a copy", REPLICA_TIMEOUT, has_copy).await;
        let reason = self.api.instance(NAME).await.map(|instance| instance.reason).unwrap_or_default();
        result.with_context(|| format!("the instance's state reason: {reason}"))
    }

    /// Writes a new marker to the volume and syncs it.
    pub(super) async fn write_marker(&mut self) -> Result<()> {
        let disk = wait_for_disk(&self.client, self.ip, VOLUME_BYTES, true).await?;
        let mark = self.marks;
        let write =
            format!("echo mark-{mark} | dd of={disk} bs=512 seek={mark} conv=notrunc,fsync 2> /dev/null");
        run(&self.client, self.ip, &write).await?;
        self.marks += 1;
        Ok(())
    }

    /// Checks that the volume contains every marker written so far.
    pub(super) async fn verify_markers(&self) -> Result<()> {
        let disk = wait_for_disk(&self.client, self.ip, VOLUME_BYTES, true).await?;
        let read = format!("dd if={disk} bs=512 count={} 2> /dev/null | tr -d '\\000'", self.marks);
        let actual = run(&self.client, self.ip, &read).await?;
        let expected: String = (0..self.marks).map(|mark| format!("mark-{mark}\n")).collect();
        ensure!(actual == expected, "the volume has {actual:?} in place of {expected:?}");
        Ok(())
    }

    /// Waits until the guest reports a new boot id, and returns how long that took.
    pub(super) async fn wait_for_reboot(&mut self) -> Result<Duration> {
        let started = Instant::now();
        let new_boot_id = async || {
            let current = fetch_boot_id(&self.client, self.ip, NAME).await.ok()?;
            (current != self.boot_id).then_some(current)
        };
        self.boot_id = wait_for("a guest to run again", BOOT_TIMEOUT, new_boot_id).await?;
        Ok(started.elapsed())
    }
}
