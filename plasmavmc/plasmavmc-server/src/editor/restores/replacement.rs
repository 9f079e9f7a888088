//! Gives an existing instance the disks of a backup.
//!
//! The instance may be a successor: a deployment has deleted the saved one, and created this one with its name. It
//! keeps its ID and its ports, to which pools and floating IPs refer. The guest sees the saved ID and MAC addresses.
//! An instance that was only rebuilt is no successor, as its volumes have never left it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use metadata_store::Version;
use uuid::Uuid;

use super::{RestoreArchived, Restored, restored_devices};
use crate::{
    backups::{differences, serial_number},
    editor::{
        EditError, attachments::ensure_disks_settled, hardware::check_devices, rebuilds::outdate,
        transaction::Transaction,
    },
    hosts::check_node,
    metadata::{
        keys::Kind,
        records::{InstanceRecord, NicRecord, ReservedRecord, VolumeRecord},
    },
    seed::is_slaac,
    spec::DISKS_MAX,
};

impl RestoreArchived {
    /// Swaps the disks that are in the backup, and restarts the guest. Newer disks stay attached.
    pub(super) async fn replace_disks(
        &self,
        transaction: &mut Transaction<'_, '_>,
        saved: &InstanceRecord,
    ) -> Result<Restored, EditError> {
        let (version, before) = transaction.instance(self.id).await?;
        ensure_disks_settled(&before)?;
        if !self.node.is_empty() && before.machine != self.node {
            return Err(EditError::Precondition("the instance has moved to another node; try again"));
        }
        let id_in_guest = saved.first_boot.id_in_guest(self.saved_id);
        let has_other_boot_disk = before.first_boot.id_in_guest(self.id) != id_in_guest;
        let is_successor = has_other_boot_disk && self.id != self.saved_id;
        if is_successor && before.lifecycle.deletion_protection {
            return Err(EditError::protected(Kind::Instance, self.id, &before.name));
        }
        let mut record = before.clone();
        let replaced = give_up_disks(&mut record, saved, is_successor);
        let keeps_volumes = !record.disks.is_empty() || !record.detaching.is_empty();
        let names = self.remove_volumes(transaction, &replaced, is_successor).await?;
        transaction.fail_snapshots(self.id, "its disks were replaced from a backup", |_, _| true).await?;
        let (disks, volumes) = self.add_volumes(transaction, saved, &record.name, &names).await?;
        let update = |reserved: &mut ReservedRecord| {
            reserved.volumes.retain(|volume, _| !replaced.contains(volume));
            reserved.volumes.extend(&disks.new_gib);
        };
        transaction.reserve(&record.machine, update).await?;
        record.devices.extend(restored_devices(saved, &disks.records));
        record.disks = [disks.records, record.disks].concat();
        record.hardware = self.hardware(transaction, saved).await?;
        record.first_boot.clone_from(&saved.first_boot);
        record.first_boot.cloud_init_id = Some(id_in_guest).filter(|id| *id != self.id);
        record.template = None;
        record.epoch += 1;
        if has_other_boot_disk {
            self.replace_image(transaction, &mut record, saved).await?;
        }
        transaction.require_new_settings(Some(&before), &record).await?;
        // An older node would not give the port the new address.
        if transaction.require_restore_feature("restoring a MAC address").await.is_ok() {
            self.restore_macs(&mut record.nics, &saved.nics);
        }
        if record.visible_disks().count() > DISKS_MAX {
            return Err(EditError::Precondition("the instance would have too many disks; detach newer ones"));
        }
        check_devices(&record)?;
        transaction.suitable_nodes(Some(&record.machine), |host| check_node(&record, host)).await?;
        let record = transaction.bump_generation(self.id, version, record, "restore")?;
        let mark = match self.saved.declared.get(&self.saved_id) {
            Some(mark) => Some(mark.clone()),
            None => {
                let current = transaction.mark(Kind::Instance, self.id).await?;
                current.map(|mark| outdate(mark, &before, record.image, &record.first_boot))
            }
        };
        transaction.restore_mark(Kind::Instance, self.id, mark.as_ref())?;
        let mut notes = differences(&self.saved, Some(&record), &volumes);
        if !record.nics.iter().map(addressing).eq(saved.nics.iter().map(addressing)) {
            notes.push("it keeps its current networks and IP addresses".to_owned());
        }
        Ok(Restored { node: record.machine, notes, keeps_volumes })
    }

    /// Returns the names of the removed volumes.
    async fn remove_volumes(
        &self,
        transaction: &mut Transaction<'_, '_>,
        ids: &BTreeSet<Uuid>,
        is_successor: bool,
    ) -> Result<BTreeMap<Uuid, String>, EditError> {
        let mut names = BTreeMap::new();
        let mut replicas = BTreeMap::<String, Vec<Uuid>>::new();
        for id in ids {
            let (version, volume): (Version, VolumeRecord) = transaction.object(Kind::Volume, *id).await?;
            if is_successor && volume.deletion_protection {
                return Err(EditError::protected(Kind::Volume, *id, &volume.name));
            }
            transaction.remove_volume(*id, (version, &volume)).await?;
            names.insert(*id, volume.name);
            if let Some(node) = volume.twin {
                replicas.entry(node).or_default().push(*id);
            }
        }
        transaction.release_reservations(replicas, None).await?;
        Ok(names)
    }

    async fn replace_image(
        &self,
        transaction: &mut Transaction<'_, '_>,
        record: &mut InstanceRecord,
        saved: &InstanceRecord,
    ) -> Result<(), EditError> {
        let referenced: BTreeSet<Uuid> = record.cd_images().chain(record.image).collect();
        record.image = saved.image;
        transaction.reference_images((self.id, record), &referenced, self.saved.boots_kernel).await?;
        for unused in referenced.difference(&record.cd_images().chain(record.image).collect()) {
            transaction.release_image_reference(*unused, self.id);
        }
        Ok(())
    }

    /// The guest's configuration finds its interfaces by their MAC addresses. The node updates the ports.
    fn restore_macs(&self, nics: &mut [NicRecord], saved: &[NicRecord]) {
        let is_derived = |nic: &NicRecord, address: &IpAddr| matches!(address, IpAddr::V6(address) if is_slaac(*address, &nic.mac));
        for (nic, saved) in nics.iter_mut().zip(saved) {
            if nic.mac == saved.mac
                || nic.network != saved.network
                || !nic.ends_with_instance
                || self.taken_macs.contains(&saved.mac)
            {
                continue;
            }
            let kept = nic.addresses.iter().filter(|address| !is_derived(nic, address));
            let derived = saved.addresses.iter().filter(|address| is_derived(saved, address));
            nic.addresses = kept.chain(derived).copied().collect();
            nic.mac.clone_from(&saved.mac);
        }
    }
}

fn addressing(nic: &NicRecord) -> (Uuid, &str, &[IpAddr]) {
    (nic.network, &nic.mac, &nic.addresses)
}

/// Removes the disks that those of a backup replace from the record, and returns the ones to delete. After an
/// earlier restore, only their serial numbers match.
fn give_up_disks(record: &mut InstanceRecord, saved: &InstanceRecord, is_successor: bool) -> BTreeSet<Uuid> {
    let boot_disk = record.disks.first().filter(|disk| is_successor && disk.ends_with_instance);
    let mut replaced: BTreeSet<Uuid> =
        record.firmware_volume().into_iter().chain(boot_disk.map(|disk| disk.volume)).collect();
    for disk in &saved.disks {
        let ids = record.disks.iter().map(|disk| disk.volume);
        let matches =
            ids.filter(|id| serial_number(*id) == serial_number(disk.volume) && !replaced.contains(id));
        let closest = matches.min_by_key(|id| *id != disk.volume);
        replaced.extend(closest);
    }
    record.devices.retain(|volume, _| !replaced.contains(volume));
    let removed: Vec<_> = record.disks.extract_if(.., |disk| replaced.contains(&disk.volume)).collect();
    // A volume that outlived the saved instance is only detached.
    for disk in removed.iter().filter(|disk| is_successor && !disk.ends_with_instance) {
        replaced.remove(&disk.volume);
        record.detaching.insert(disk.volume);
    }
    replaced
}
