//! Hot-plugging of disks and network interfaces.
//!
//! A device is recorded before it is added, and a process that adopts the guest checks with QEMU which
//! recorded devices exist. Removal needs the guest's cooperation, so it can be slow or fail.

use std::{collections::BTreeSet, os::fd::OwnedFd, time::Duration};

use qapi_spec::ErrorClass;
use serde_json::{Value, json};
use tokio::time::timeout;
use uuid::Uuid;

use super::{
    commands::{AddDevice, AddNetdev, AddNode, QueryBlockNodes},
    error::HypervisorError,
    files,
    guest::Guest,
    guest_spec::{Disk, GuestSpec, Nic},
    monitor::Monitor,
    qemu_json::{self, BlockRole},
    qmp::{AddFd, BlockResize, BlockdevDel, DeviceDel, Getfd, NetdevDel, QomList, RemoveFd},
    record::Record,
};
use crate::images::files::run_blocking;

/// How long one attempt waits for the guest to release a device. Other changes can run between attempts.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
/// The QOM path of all devices that have an ID.
const DEVICES: &str = "/machine/peripheral";

impl Guest {
    /// Hot-plugs a disk, unless it is already attached.
    pub(crate) async fn add_disk(&self, disk: &Disk) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        if let Some((record, slot)) = self.record_addition(disk.id, |spec| spec.disks.push(disk.clone()))? {
            self.monitor().add_disk(disk, slot, record.order.hardware.is_some()).await?;
            self.history().add(record);
        }
        Ok(())
    }

    /// Adds the cloud-init seed disk, which is never removed.
    pub(super) async fn add_seed(&self, data: &[u8]) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        let monitor = self.monitor();
        let slot = self.history().last().seats.seed();
        let fd_set = monitor.add_fd(files::seed(self.dir(), data)?.into()).await?;
        let (node, device) = qemu_json::seed_parts(&format!("/dev/fdset/{fd_set}"), slot);
        let added = monitor.execute(AddNode(node)).await;
        monitor.execute(RemoveFd { fdset_id: fd_set }).await?;
        added?;
        monitor.execute(AddDevice(device)).await.map(drop)
    }

    /// Unplugs a disk, if attached. On return, QEMU has closed its file.
    pub(crate) async fn remove_disk(&self, id: Uuid) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        if self.spec().has_device(id) {
            self.monitor().unplug(&qemu_json::disk_name(id), id).await?;
            self.monitor().delete_block_nodes(id).await?;
            return self.record_removal(id);
        }
        // The device may have been released while PlasmaVMC was not running.
        self.monitor().delete_block_nodes(id).await
    }

    /// Grows a disk to `bytes`, if it is smaller. The guest sees the new size immediately.
    pub(crate) async fn grow_disk(&self, id: Uuid, bytes: u64) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        if self.is_disk_smaller_than(id, bytes).await? {
            self.monitor().close_views(&[id]).await?;
            let size = i64::try_from(bytes).unwrap_or(i64::MAX);
            self.monitor().execute(BlockResize { node_name: qemu_json::node_name(id), size }).await?;
        }
        Ok(())
    }

    pub(crate) async fn is_disk_smaller_than(&self, id: Uuid, bytes: u64) -> Result<bool, HypervisorError> {
        let name = qemu_json::node_name(id);
        let nodes = self.monitor().execute(QueryBlockNodes::all()).await?;
        Ok(nodes.iter().any(|node| node.name == name && node.bytes() < bytes))
    }

    /// Hot-plugs a network interface, unless it is already attached.
    pub(crate) async fn add_nic(&self, nic: &Nic) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        if let Some((record, slot)) = self.record_addition(nic.port, |spec| spec.nics.push(nic.clone()))? {
            self.monitor().add_nic(nic, slot, record.order.has_vhost).await?;
            self.history().add(record);
        }
        Ok(())
    }

    /// Unplugs a network interface, if attached. On return, QEMU has closed its TAP device.
    pub(crate) async fn remove_nic(&self, port: Uuid) -> Result<(), HypervisorError> {
        let _guard = self.lock_devices().await;
        if self.spec().has_device(port) {
            self.monitor().set_link_down(port).await?;
            self.monitor().unplug(&qemu_json::nic_name(port), port).await?;
            self.monitor().delete_netdev(port).await?;
            return self.record_removal(port);
        }
        // The device may have been released while PlasmaVMC was not running.
        self.monitor().delete_netdev(port).await
    }

    /// Records a device before it is added, and assigns its slot. Returns `None` if it is already attached.
    fn record_addition(
        &self,
        id: Uuid,
        add_to_spec: impl FnOnce(&mut GuestSpec),
    ) -> Result<Option<(Record, u16)>, HypervisorError> {
        let mut record = self.history().last().clone();
        if record.order.has_device(id) {
            return Ok(None);
        }
        let slot = record.seats.assign(id).ok_or(HypervisorError::NoFreeSlot)?;
        add_to_spec(&mut record.order);
        self.dir().write_record(&record)?;
        Ok(Some((record, slot)))
    }

    fn record_removal(&self, id: Uuid) -> Result<(), HypervisorError> {
        let mut record = self.history().last().clone();
        record.retain(|other| other != id);
        self.dir().write_record(&record)?;
        self.history().add(record);
        Ok(())
    }
}

impl Monitor {
    /// Returns the IDs of all removable devices.
    pub(super) async fn devices(&self) -> Result<BTreeSet<String>, HypervisorError> {
        let devices = self.execute(QomList { path: DEVICES.to_owned() }).await?;
        Ok(devices.into_iter().map(|device| device.name).collect())
    }

    async fn add_disk(&self, disk: &Disk, slot: u16, is_tuned: bool) -> Result<(), HypervisorError> {
        // An earlier attempt may have left block nodes behind.
        self.delete_block_nodes(disk.id).await?;
        // Opening a file in a storage pool can hang.
        let to_open = disk.clone();
        let open = move || {
            let is_direct = is_tuned && files::has_direct_io(&to_open.path);
            Ok((files::volume(&to_open, is_direct), is_direct))
        };
        let (file, is_direct) = run_blocking(open).await?;
        let volume = self.add_fd(file?).await?;
        let base = match &disk.base {
            Some((path, _)) => Some(self.add_fd(files::disk(path, true)?).await?),
            None => None,
        };
        let name = |fd_set: i64| format!("/dev/fdset/{fd_set}");
        let nodes = qemu_json::nodes(disk, &name(volume), base.map(name).as_deref(), is_direct);
        let added = self.add_nodes(nodes).await;
        // QEMU has duplicated the descriptors by now.
        for fd_set in [Some(volume), base].into_iter().flatten() {
            self.execute(RemoveFd { fdset_id: fd_set }).await?;
        }
        added?;
        let uses_io_thread = is_tuned && qemu_json::is_io_thread_safe(self.qemu_version().await?);
        for device in qemu_json::disk_devices(disk, slot, None, uses_io_thread) {
            self.execute(AddDevice(device)).await?;
        }
        Ok(())
    }

    async fn add_nodes(&self, nodes: Vec<Value>) -> Result<(), HypervisorError> {
        for node in nodes {
            self.execute(AddNode(node)).await?;
        }
        Ok(())
    }

    /// Passes a file descriptor to QEMU and returns the ID of its fd set.
    pub(super) async fn add_fd(&self, file: OwnedFd) -> Result<i64, HypervisorError> {
        Ok(self.execute_with_fd(AddFd {}, file).await?.fdset_id)
    }

    async fn add_nic(&self, nic: &Nic, slot: u16, has_vhost: bool) -> Result<(), HypervisorError> {
        self.delete_netdev(nic.port).await?;
        let name = qemu_json::netdev_name(nic.port);
        self.execute_with_fd(Getfd { fdname: name.clone() }, files::tap(&nic.device, false)?).await?;
        let vhost = has_vhost.then(|| format!("vhost-{}", nic.port));
        if let Some(fdname) = vhost.clone() {
            self.execute_with_fd(Getfd { fdname }, files::vhost()?).await?;
        }
        self.execute(AddNetdev(qemu_json::netdev(nic.port, &name, vhost))).await?;
        self.execute(AddDevice(qemu_json::nic_device(nic, slot))).await?;
        Ok(())
    }

    /// Requests a device's removal and waits for the guest to release it. `id` identifies the device in
    /// errors.
    async fn unplug(&self, name: &str, id: Uuid) -> Result<(), HypervisorError> {
        let mut deleted_devices = self.deleted_devices();
        match self.execute(DeviceDel { id: name.to_owned() }).await {
            Err(error) if is_device_not_found(&error) => return Ok(()),
            // The guest is still busy with the last request.
            Ok(_) | Err(HypervisorError::CommandFailed(..)) => {}
            Err(error) => return Err(error),
        }
        let released = async { while deleted_devices.recv().await.as_deref() != Ok(name) {} };
        let is_released = tokio::select! {
            result = timeout(RELEASE_TIMEOUT, released) => result.is_ok(),
            // The guest is paused until the replica is detached.
            () = self.wait_for_mirror_failure() => false,
        };
        if is_released { Ok(()) } else { Err(HypervisorError::DeviceNotReleased(id)) }
    }

    /// Deletes any block nodes of a disk and its replica.
    async fn delete_block_nodes(&self, disk: Uuid) -> Result<(), HypervisorError> {
        self.close_views(&[disk]).await?;
        self.cancel_mirror_job(disk).await?;
        let open_nodes = self.execute(QueryBlockNodes::all()).await?;
        let parts = BlockRole::ALL.map(|part| part.name(disk));
        for node_name in [qemu_json::node_name(disk)].into_iter().chain(parts) {
            if open_nodes.iter().any(|node| node.name == node_name) {
                self.execute(BlockdevDel { node_name }).await?;
            }
        }
        self.delete_replica_key(disk).await
    }

    /// Stops an interface's traffic, whether or not the guest cooperates.
    async fn set_link_down(&self, port: Uuid) -> Result<(), HypervisorError> {
        match self.call("set_link", json!({ "name": qemu_json::netdev_name(port), "up": false })).await {
            Err(error) if !is_device_not_found(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes an interface's network backend, if it exists.
    async fn delete_netdev(&self, port: Uuid) -> Result<(), HypervisorError> {
        match self.execute(NetdevDel { id: qemu_json::netdev_name(port) }).await {
            Err(error) if !is_device_not_found(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

fn is_device_not_found(failure: &HypervisorError) -> bool {
    matches!(failure, HypervisorError::CommandFailed(_, error) if error.class == ErrorClass::DeviceNotFound)
}
