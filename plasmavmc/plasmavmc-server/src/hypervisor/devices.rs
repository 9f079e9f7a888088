//! Disks and network interfaces that come and go while a guest runs.
//!
//! What is about to be added is written down before: a process that finds the guest asks QEMU which of it is there. A guest has to let go of what is
//! removed, and may take its time, or refuse.

use std::{collections::BTreeSet, os::fd::OwnedFd, time::Duration};

use qapi_spec::ErrorClass;
use serde_json::Value;
use tokio::time::timeout;
use uuid::Uuid;

use super::{
    commands::{AddDevice, AddLink, AddNode, Nodes},
    error::HypervisorError,
    files,
    guest::Guest,
    guest_spec::{Disk, GuestSpec, Nic},
    monitor::Monitor,
    parts::{self, Part},
    qmp::{AddFd, BlockResize, BlockdevDel, DeviceDel, Getfd, NetdevDel, QomList, RemoveFd},
    record::Record,
};

/// How long one attempt waits for the guest to release a device. Other orders have their turn between attempts.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
/// Where QEMU has all devices that have names.
const DEVICES: &str = "/machine/peripheral";

impl Guest {
    /// Adds a disk, unless it is there.
    pub(crate) async fn add_disk(&self, disk: &Disk) -> Result<(), HypervisorError> {
        let _alone = self.change().await;
        if let Some((record, seat)) = self.announce(disk.id, |order| order.disks.push(disk.clone()))? {
            self.monitor().add_disk(disk, seat, record.order.hardware.is_some()).await?;
            self.history().add(record);
        }
        Ok(())
    }

    /// Adds the disk that tells the guest who it is. That one stays.
    pub(super) async fn add_seed(&self, data: &[u8]) -> Result<(), HypervisorError> {
        let _alone = self.change().await;
        let (monitor, seat) = (self.monitor(), self.history().last().seats.seed());
        let set = monitor.lend(files::seed(self.folder(), data)?.into()).await?;
        let (node, device) = parts::seed_parts(&format!("/dev/fdset/{set}"), seat);
        let added = monitor.ask(AddNode(node)).await;
        monitor.ask(RemoveFd { fdset_id: set }).await?;
        added?;
        monitor.ask(AddDevice(device)).await.map(drop)
    }

    /// Removes a disk, if it is there. On return, nobody has its file.
    pub(crate) async fn remove_disk(&self, id: Uuid) -> Result<(), HypervisorError> {
        let _alone = self.change().await;
        if self.order().has(id) {
            self.monitor().take_back(&parts::disk_name(id), id).await?;
            self.monitor().forget_node(id).await?;
            return self.forget_device(id);
        }
        // The device may have gone while no process looked.
        self.monitor().forget_node(id).await
    }

    /// Gives a disk more room, if it has less. The guest sees that at once.
    pub(crate) async fn grow_disk(&self, id: Uuid, bytes: u64) -> Result<(), HypervisorError> {
        let _alone = self.change().await;
        if self.lacks_room(id, bytes).await? {
            let size = i64::try_from(bytes).unwrap_or(i64::MAX);
            self.monitor().ask(BlockResize { node_name: parts::node_name(id), size }).await?;
        }
        Ok(())
    }

    /// Whether a disk is smaller than that.
    pub(crate) async fn lacks_room(&self, id: Uuid, bytes: u64) -> Result<bool, HypervisorError> {
        let (name, nodes) = (parts::node_name(id), self.monitor().ask(Nodes::all()).await?);
        Ok(nodes.iter().any(|node| node.name == name && node.bytes() < bytes))
    }

    /// Adds a network interface, unless it is there.
    pub(crate) async fn add_nic(&self, nic: &Nic) -> Result<(), HypervisorError> {
        let _alone = self.change().await;
        if let Some((record, seat)) = self.announce(nic.port, |order| order.nics.push(nic.clone()))? {
            self.monitor().add_nic(nic, seat, record.order.has_vhost).await?;
            self.history().add(record);
        }
        Ok(())
    }

    /// Removes a network interface, if it is there. On return, nobody has its device.
    pub(crate) async fn remove_nic(&self, port: Uuid) -> Result<(), HypervisorError> {
        let _alone = self.change().await;
        if self.order().has(port) {
            self.monitor().take_back(&parts::nic_name(port), port).await?;
            self.monitor().forget_link(port).await?;
            self.forget_device(port)?;
        }
        Ok(())
    }

    /// Writes down what is about to be added, and says at which port; `None`: it is there.
    fn announce(
        &self,
        id: Uuid,
        put: impl FnOnce(&mut GuestSpec),
    ) -> Result<Option<(Record, u16)>, HypervisorError> {
        let mut record = self.history().last().clone();
        if record.order.has(id) {
            return Ok(None);
        }
        let seat = record.seats.take(id).ok_or(HypervisorError::Full)?;
        put(&mut record.order);
        self.folder().write_record(&record)?;
        Ok(Some((record, seat)))
    }

    fn forget_device(&self, id: Uuid) -> Result<(), HypervisorError> {
        let mut record = self.history().last().clone();
        record.retain(|other| other != id);
        self.folder().write_record(&record)?;
        self.history().add(record);
        Ok(())
    }
}

impl Monitor {
    /// Names of all devices that can go.
    pub(super) async fn devices(&self) -> Result<BTreeSet<String>, HypervisorError> {
        let devices = self.ask(QomList { path: DEVICES.to_owned() }).await?;
        Ok(devices.into_iter().map(|device| device.name).collect())
    }

    async fn add_disk(&self, disk: &Disk, seat: u16, is_tuned: bool) -> Result<(), HypervisorError> {
        // An earlier attempt may have come so far.
        self.forget_node(disk.id).await?;
        let is_direct = is_tuned && files::has_direct_io(&disk.path);
        let own = self.lend(files::volume(disk, is_direct)?).await?;
        let base = match &disk.base {
            Some((path, _)) => Some(self.lend(files::disk(path, true)?).await?),
            None => None,
        };
        let name = |set: i64| format!("/dev/fdset/{set}");
        let nodes = parts::nodes(disk, &name(own), base.map(name).as_deref(), is_direct);
        let added = self.add_nodes(nodes).await;
        // By now, QEMU has opened them under other numbers.
        for set in [Some(own), base].into_iter().flatten() {
            self.ask(RemoveFd { fdset_id: set }).await?;
        }
        added?;
        for device in parts::disk_devices(disk, seat, None, is_tuned) {
            self.ask(AddDevice(device)).await?;
        }
        Ok(())
    }

    async fn add_nodes(&self, nodes: Vec<Value>) -> Result<(), HypervisorError> {
        for node in nodes {
            self.ask(AddNode(node)).await?;
        }
        Ok(())
    }

    /// Gives QEMU an open file, and returns by which number it opens that.
    pub(super) async fn lend(&self, file: OwnedFd) -> Result<i64, HypervisorError> {
        Ok(self.hand(AddFd {}, file).await?.fdset_id)
    }

    async fn add_nic(&self, nic: &Nic, seat: u16, has_vhost: bool) -> Result<(), HypervisorError> {
        self.forget_link(nic.port).await?;
        let name = parts::link_name(nic.port);
        self.hand(Getfd { fdname: name.clone() }, files::tap(&nic.device, false)?).await?;
        let vhost = has_vhost.then(|| format!("vhost-{}", nic.port));
        if let Some(fdname) = vhost.clone() {
            self.hand(Getfd { fdname }, files::vhost()?).await?;
        }
        self.ask(AddLink(parts::link(nic.port, &name, vhost))).await?;
        self.ask(AddDevice(parts::nic_device(nic, seat))).await?;
        Ok(())
    }

    /// Has the guest let go of a device. `id` is what people call it.
    async fn take_back(&self, name: &str, id: Uuid) -> Result<(), HypervisorError> {
        let mut gone = self.gone();
        match self.ask(DeviceDel { id: name.to_owned() }).await {
            Err(problem) if is_missing(&problem) => return Ok(()),
            // The guest is still busy with the last request.
            Ok(_) | Err(HypervisorError::Refused(..)) => {}
            Err(problem) => return Err(problem),
        }
        let released = async { while gone.recv().await.as_deref() != Ok(name) {} };
        timeout(RELEASE_TIMEOUT, released).await.map_err(|_elapsed| HypervisorError::Held(id))
    }

    /// Closes the data of a disk, if it is open, and that of its copy.
    async fn forget_node(&self, disk: Uuid) -> Result<(), HypervisorError> {
        self.stop_filling(disk).await?;
        let known = self.ask(Nodes::all()).await?;
        let parts = Part::ALL.map(|part| part.name(disk));
        for node_name in [parts::node_name(disk)].into_iter().chain(parts) {
            if known.iter().any(|node| node.name == node_name) {
                self.ask(BlockdevDel { node_name }).await?;
            }
        }
        self.forget_key(disk).await
    }

    /// Closes what is behind a network interface, if that is open.
    async fn forget_link(&self, port: Uuid) -> Result<(), HypervisorError> {
        match self.ask(NetdevDel { id: parts::link_name(port) }).await {
            Err(problem) if !is_missing(&problem) => Err(problem),
            _ => Ok(()),
        }
    }
}

/// Whether QEMU has said that it has no such device.
fn is_missing(problem: &HypervisorError) -> bool {
    matches!(problem, HypervisorError::Refused(_, error) if error.class == ErrorClass::DeviceNotFound)
}
