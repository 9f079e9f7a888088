//! Takes over the disks of an earlier release, which knows neither directories nor promises.
//!
//! While the cluster has such a disk, all disks count, whatever their size. The stored promise is then out of date.

use lightningstor_extents::DiskId;
use metadata_store::{Compare, StoreError, Write};

use super::{ATTEMPTS_MAX, Cluster, View};
use crate::{
    metadata::{
        keys,
        records::{DiskRecord, DiskState, FolderRecord, PromiseRecord},
    },
    storage::placement::{Preference, Promise},
};

impl FolderRecord {
    /// The record of a disk that no process of this release has opened.
    pub(super) fn unknown(disk: DiskId, record: &DiskRecord) -> Self {
        Self { address: record.address.clone(), device: disk.to_string(), ..Self::default() }
    }
}

impl Cluster {
    /// Stores a disk's first folder record, and ends the outdated promise. Does nothing if it has one.
    pub(super) async fn upgrade_disk(&self, disk: DiskId, folder: &FolderRecord) -> Result<(), StoreError> {
        for _ in 0..ATTEMPTS_MAX {
            let (record, disk_version) = self.get::<DiskRecord>(&keys::disk(disk)).await?;
            let (stored, folder_version) = self.get::<FolderRecord>(&keys::folder(disk)).await?;
            if record.is_none() || stored.is_some_and(|stored| !stored.is_removed) {
                return Ok(());
            }
            let (promise, promise_version) = self.get::<PromiseRecord>(keys::PROMISE).await?;
            let key = keys::PROMISE.to_owned();
            let promise_write = match promise.and_then(|promise| retained_choice(&promise, &self.view())) {
                Some(promise) => Write::Put { key, value: metadata_store::encode(&promise)? },
                None => Write::Delete { key },
            };
            let folder_write = Write::Put { key: keys::folder(disk), value: metadata_store::encode(folder)? };
            let compares = vec![
                Compare { key: keys::disk(disk), version: disk_version },
                Compare { key: keys::folder(disk), version: folder_version },
                Compare { key: keys::PROMISE.to_owned(), version: promise_version },
            ];
            if self.commit(compares, vec![folder_write, promise_write]).await? {
                return Ok(());
            }
        }
        Err(StoreError::unavailable("too many concurrent changes to the disk"))
    }

    /// Takes over the offline disks, whose nodes may be gone for good. All nodes must have been upgraded.
    pub(crate) async fn upgrade_offline_disks(&self) -> Result<(), StoreError> {
        let view = self.view();
        for (disk, info) in &view.disks {
            if info.record.state == DiskState::Away && !view.is_disk_upgraded(*disk) {
                self.upgrade_disk(*disk, &FolderRecord::unknown(*disk, &info.record)).await?;
            }
        }
        Ok(())
    }
}

/// The promise of the earlier release, within the operator's choice of space. `None` without that choice.
fn retained_choice(outdated: &PromiseRecord, view: &View) -> Option<PromiseRecord> {
    let copies_max = outdated.copies_max?;
    let promise = match outdated.copies < copies_max {
        true => Promise { copies: copies_max, domains: copies_max, spans_nodes: true },
        false => outdated.promise(),
    };
    let mut record = PromiseRecord::new(promise, view.ids.iter().copied(), Preference::Space { copies_max });
    // The view may not be loaded yet.
    record.disks.extend(outdated.disks.iter().cloned());
    Some(record)
}

#[cfg(test)]
mod tests {
    use metadata_store::Version;
    use photon_testkit::free_address;

    use super::*;
    use crate::{storage::placement::ErasureCode::Copies, test_cluster::TestCluster};

    #[tokio::test(flavor = "multi_thread")]
    async fn choice_of_space_survives_a_disk_of_an_earlier_release() {
        let cluster = TestCluster::new(2, Copies).await;
        let records = cluster.blocks.disks().cluster();
        let survey = cluster.survey().await;
        let choice = Preference::Space { copies_max: 1 };
        let lowered = survey.model.prefer_space(1).unwrap();
        records.set(keys::PROMISE, &survey.view.promise_record(&lowered.topology, choice)).await.unwrap();
        let key = keys::folder(cluster.id(1));
        let (_, version) = records.get::<FolderRecord>(&key).await.unwrap();
        assert!(records.delete(&key, version).await.unwrap());
        cluster.wait_for_view(|view| view.topology.promise().copies == 2 && view.promise.is_none()).await;
        drop(survey);

        let cluster = cluster.restart(2, Copies).await;

        cluster.wait_for_view(|view| view.promise.is_some()).await;
        let view = cluster.blocks.disks().cluster().view();
        assert_eq!((view.preference(), view.topology.promise().copies), (choice, 1));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn disk_of_a_lost_node_does_not_keep_the_old_rules() {
        let cluster = TestCluster::new(1, Copies).await;
        let records = cluster.blocks.disks().cluster();
        let lost = DiskId([7; 16]);
        let own = records.view().disks[&cluster.id(0)].record.clone();
        let record =
            DiskRecord { address: format!("http://{}", free_address()), state: DiskState::Away, ..own };

        assert!(records.put(&keys::disk(lost), Version::ABSENT, &record).await.unwrap());

        cluster.wait_for_view(|view| view.disks.contains_key(&lost) && view.promise.is_some()).await;
        assert_eq!(records.view().topology.promise(), Promise { copies: 2, domains: 2, spans_nodes: true });
    }
}
