//! Restores one bucket into a running cloud. It adds versions and repairs data, and overwrites nothing.

use std::cell::RefCell;

use anyhow::{Context as _, Result, anyhow};
use lightningstor_proto::v1::{RestoreBucketRequest, RestoreVersionRequest, RestoreVersionResponse};
use metadata_store::MetadataStore;
use photon_runtime::output::remark;
use tonic::Status;

use super::{
    NOWHERE, find_lost, open, restore_each,
    settings::{self, Settings},
    versions, write_blocks,
};
use crate::{
    backup::{
        objects::{
            Failures, SORT_FILE,
            client::Client,
            records::{self, Bucket, Item, PREFIX},
            tree::{Sorter, shard_width},
        },
        scope::Gap,
    },
    restore::{
        Cloud, Selection, Source, Unsuitable,
        destination::{Destination, Identity},
        differences, replication,
    },
};

struct Restorer<'a> {
    source: &'a Source<'a>,
    client: Client,
    destination: Bucket,
    identity: Identity,
    totals: RefCell<Totals>,
}

#[derive(Default)]
struct Totals {
    added: u64,
    repaired: u64,
    superseded: Failures,
}

/// The objects that differ from the backup after the restore.
pub(in crate::restore) struct Differences {
    /// Those that could not be restored.
    pub(in crate::restore) gaps: Vec<Gap>,
    /// Whether an object was changed or deleted after the backup, and stays so.
    pub(in crate::restore) has_later_changes: bool,
}

/// Restores the selected bucket.
pub(in crate::restore) async fn restore_one(
    source: &Source<'_>,
    cloud: &Cloud<'_>,
    selection: &Selection,
) -> Result<Differences> {
    let store = source.records.open(PREFIX).await?;
    let is_selected = |bucket: &Bucket| {
        bucket.name == selection.name && selection.project.as_ref().is_none_or(|id| *id == bucket.project)
    };
    let bucket = records::buckets(&*store).await?.into_iter().find(is_selected);
    let bucket = bucket.ok_or_else(|| {
        Unsuitable::because(Status::not_found(format!("the backup has no bucket {:?}", selection.name)))
    })?;
    let destination = Destination::find(cloud, selection, &bucket.project, &bucket.name).await?;
    let Destination { project, name, identity } = &destination;
    destination.warn_about_secrets("objects");
    let saved = Settings::read(&*store, &bucket.name).await?;
    let settings = saved.adapted(&destination)?;
    let restorer = Restorer {
        source,
        client: Client::new(&cloud.context()?)?,
        destination: Bucket { name: name.clone(), project: project.id.clone(), id: bucket.id },
        identity: *identity,
        totals: RefCell::default(),
    };
    let exists = restorer.create(&settings, &bucket, true).await.context("nothing was changed")?;
    let width = shard_width(source.reader, &bucket).await?;
    let gaps = restorer.unavailable(&*store, &bucket, width).await?;
    // For a few lost objects, an older backup would give up all newer ones.
    if selection.may_skip && source.reader.is_some() && width.is_none() && !gaps.is_empty() {
        return Err(Unsuitable::unless_last_resort(anyhow!("it does not include the bucket's data")));
    }
    let passes = restorer.plan(&*store, &bucket).await?;
    let count = versions(passes.iter().map(|pass| pass.count).sum());
    remark(&match exists {
        true => {
            format!("The backup has {count}. Bucket {name} keeps its settings, and gets those that it lacks.")
        }
        false => format!("The backup has {count}. Bucket {name} is created with its saved settings."),
    });
    let live = cloud.stores.open(PREFIX).await?;
    let left_behind = settings::left_behind(source.records, &*live, &bucket, *identity).await?;
    let print_differences = |restored: &Settings| {
        let mut listed = saved.differences(restored, *identity, exists)?;
        listed.extend_from_slice(&left_behind);
        differences::print(&listed);
        anyhow::Ok(())
    };
    if selection.dry_run {
        print_differences(&if exists { Settings::read(&*live, name).await? } else { settings })?;
        return Ok(Differences { gaps, has_later_changes: false });
    }
    gaps.iter().for_each(|gap| remark(&format!("Warning: {gap}")));
    replication::hint(&replication::pause_bucket(cloud.stores, name).await?).inspect(|hint| remark(hint));
    restorer.create(&settings, &bucket, false).await?;
    let mut failures = Failures::default();
    for pass in passes {
        let restore = async |path: &str, item: Item| restorer.restore(path, &item).await;
        restore_each(&restorer.client, pass.sorted(width), &mut failures, restore).await?;
    }
    let Totals { added, repaired, superseded } = restorer.totals.into_inner();
    remark(&format!("added {}, and repaired {repaired}", versions(added)));
    print_differences(&Settings::read(&*live, name).await?)?;
    let superseded = superseded.into_gaps(&bucket);
    superseded.iter().for_each(|gap| remark(&gap.to_string()));
    Ok(Differences { gaps: failures.into_gaps(&bucket), has_later_changes: !superseded.is_empty() })
}

impl Restorer<'_> {
    /// Creates the destination. Returns true if it already exists.
    async fn create(&self, settings: &Settings, bucket: &Bucket, is_trial: bool) -> Result<bool> {
        let request = RestoreBucketRequest {
            bucket: self.destination.name.clone(),
            saved_name: bucket.name.clone(),
            record: settings.record.to_bytes().into(),
            quota_record: settings.quota.clone(),
            is_trial,
        };
        let response = self
            .client
            .call(request, |mut service, request| async move { service.restore_bucket(request).await });
        Ok(response.await?.existed)
    }

    /// Splits the versions into current objects, delete markers and the rest. In this order, a replaced or
    /// deleted version is never visible as the current object.
    async fn plan(&self, store: &dyn MetadataStore, bucket: &Bucket) -> Result<[Sorter; 3]> {
        let mut passes = std::array::from_fn(|_| Sorter::new(bucket, self.source.workspace.path(SORT_FILE)));
        let [current, markers, noncurrent] = &mut passes;
        let collect = async |items: Vec<Item>| {
            for item in items.iter().filter(|item| item.part.is_none()) {
                match (item.is_current, item.head()?.summary.is_marker) {
                    (true, _) => current.push(item)?,
                    (false, true) => markers.push(item)?,
                    (false, false) => noncurrent.push(item)?,
                }
            }
            Ok(())
        };
        bucket.scan(store, collect).await?;
        Ok(passes)
    }

    /// Returns the versions whose data has no source.
    async fn unavailable(
        &self,
        store: &dyn MetadataStore,
        bucket: &Bucket,
        width: Option<usize>,
    ) -> Result<Vec<Gap>> {
        let mut failures = Failures::default();
        for file in find_lost(self.source, store, bucket, Some(&self.client)).await?.sorted(width) {
            let (path, item) = file?;
            match open(self.source, &path, &item.head()?).await {
                Ok(None) if item.part.is_none() => failures.add(&path, format!("its data is {NOWHERE}")),
                Ok(_) => {}
                Err(error) => failures.add(&path, format!("{error:#}")),
            }
        }
        Ok(failures.into_gaps(bucket))
    }

    async fn restore(&self, path: &str, item: &Item) -> Result<()> {
        let mut version = item.to_proto(&self.destination);
        if self.identity == Identity::Foreign {
            let mut head = item.head()?;
            head.details.acl = None;
            version.head = head.encode();
        }
        let request =
            RestoreVersionRequest { version: Some(version), is_current: item.is_current, reservation: None };
        let mut response = self.send(request.clone()).await?;
        if !response.head.is_empty() {
            let target = records::decode_head(&response.head)?;
            let is_lost = match response.reservation {
                Some(_) => vec![true; target.blocks().count()],
                None => self.client.find_lost(records::blocks(&target), true).await?,
            };
            if is_lost.contains(&true) {
                let head = item.head()?;
                // Without a copy in the backup, the backup's hold may have kept the data on the disks.
                let content =
                    open(self.source, path, &head).await?.unwrap_or_else(|| self.client.read(&head));
                write_blocks(&self.client, &target, &is_lost, content).await?;
                self.totals.borrow_mut().repaired += u64::from(response.reservation.is_none());
            }
        }
        if response.reservation.is_some() {
            response =
                self.send(RestoreVersionRequest { reservation: response.reservation, ..request }).await?;
        }
        let mut totals = self.totals.borrow_mut();
        totals.added += u64::from(response.is_added);
        if response.is_superseded {
            totals.superseded.add(path, "a later change was kept".to_owned());
        }
        Ok(())
    }

    async fn send(&self, request: RestoreVersionRequest) -> Result<RestoreVersionResponse> {
        self.client
            .call(request, |mut service, request| async move { service.restore_version(request).await })
            .await
    }
}
