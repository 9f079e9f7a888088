//! The settings that a single bucket is restored with, and those that it does not get back.

use anyhow::{Context as _, Result};
use bytes::Bytes;
use lightningstor_records::{
    keys, layout,
    records::{AccessKeyRecord, Account, BucketRecord},
};
use metadata_store::{MetadataStore, Record};
use photon_records::restores::{Field, derived, setting};
use serde_json::Value;

use crate::{
    backup::{objects::records, scope::Gap, stores::Stores},
    restore::{
        destination::{Destination, Identity},
        differences,
        records::{Stored, last_segment},
    },
};

const FIELDS: &[Field] = &[
    derived("id"),
    derived("project"),
    derived("account"),
    derived("created_unix_ms"),
    derived("has_retention_limit"),
    derived("has_request_limit"),
    derived("rejects_system_objects"),
    derived("moving_from"),
    setting("versioning", "versioning"),
    setting("tags", "the tags"),
    setting("cors", "the CORS rules"),
    setting("lifecycle", "the lifecycle rules"),
    setting("varies_by_class", "the minimum size for lifecycle transitions"),
    setting("policy", "the policy"),
    setting("public_access", "the public access block"),
    setting("hides_ownership", "the ownership controls"),
    setting("lock", "Object Lock"),
    setting("encrypts", "default encryption"),
    setting("has_bucket_key", "the bucket key"),
    setting("blocks_customer_keys", "the block of customer keys"),
    setting("subscriptions", "the event subscriptions"),
    setting("ownership", "whether ACLs apply"),
    setting("acl", "the ACL"),
    setting("replication", "replication"),
    // These are stored beside the record.
    setting("quota", "the quota"),
    setting("file", "the project file that owns it"),
];
const STAYS_BEHIND: &str = "not copied to another project";

/// A bucket's stored records.
#[derive(Debug, Clone)]
pub(super) struct Settings {
    pub(super) record: Stored,
    /// Empty if the bucket has no quota.
    pub(super) quota: Bytes,
}

impl Settings {
    pub(super) async fn read(store: &dyn MetadataStore, name: &str) -> Result<Self> {
        let value = records::get(store, &keys::bucket(name)).await?;
        let record =
            Stored::parse(&value.with_context(|| format!("bucket {name} was deleted during the restore"))?)?;
        let id = record.decode::<BucketRecord>(name)?.id;
        let quota = records::get(store, &keys::quota(id)).await?.unwrap_or_default();
        Ok(Self { record, quota })
    }

    /// Returns the settings that a new bucket at `destination` is created with.
    pub(super) fn adapted(&self, destination: &Destination) -> Result<Self> {
        let mut record: BucketRecord = self.record.decode(&destination.name)?;
        record.replication = None;
        if destination.identity != Identity::Same {
            record.subscriptions.clear();
        }
        if destination.identity == Identity::Foreign {
            record.project.clone_from(&destination.project.id);
            record.account = Account(destination.project.account.clone());
            record.policy = None;
            record.acl = None;
            // An old bucket exempts its project from these limits.
            record.has_request_limit = true;
            record.has_retention_limit = record.lock.is_some();
        }
        let mut stored = Stored::new(&record)?;
        if destination.identity == Identity::Same && !self.record.marks().is_null() {
            stored.set_marks(self.record.marks().clone());
        }
        Ok(Self { record: stored, quota: self.quota.clone() })
    }

    /// Lists the saved settings that `restored` does not have. `existed` is true if the restore did not create it.
    pub(super) fn differences(&self, restored: &Self, identity: Identity, existed: bool) -> Result<Vec<Gap>> {
        let explain = |field: &str| match (field, identity) {
            ("policy" | "acl" | "subscriptions" | "replication", Identity::Foreign) => STAYS_BEHIND,
            _ if existed => "the existing bucket keeps its own",
            ("replication", _) => "its target may have newer objects; set it up again",
            ("subscriptions", Identity::Copy) => "a copy sends no events",
            ("subscriptions", _) => "a webhook is gone, or a node is not upgraded; subscribe again",
            _ => "restoring it needs a later release on all nodes",
        };
        Ok(differences::compare(
            FIELDS,
            &self.comparable(identity)?,
            &restored.comparable(identity)?,
            explain,
        ))
    }

    /// Returns the settings as JSON, without the details that a restore changes on purpose.
    fn comparable(&self, identity: Identity) -> Result<Value> {
        let mut fields = self.record.fields().clone();
        let subscriptions = fields.get_mut("subscriptions").and_then(Value::as_array_mut);
        for subscription in subscriptions.into_iter().flatten() {
            // It is bound to the webhook that has the name now.
            subscription["webhook"] = Value::Null;
        }
        if identity == Identity::Same {
            fields["file"] = self.record.marks()[""]["file"].clone();
        } else {
            // A copy's policy refers to its own name.
            fields["policy"] = fields["policy"].is_string().into();
        }
        if !self.quota.is_empty() {
            fields["quota"] = Stored::parse(&self.quota)?.fields().clone();
        }
        Ok(fields)
    }
}

/// Lists what belongs to a saved bucket besides its settings and versions, and does not come back with it.
pub(super) async fn left_behind(
    backup: &Stores<'_>,
    live: &dyn MetadataStore,
    bucket: &records::Bucket,
    identity: Identity,
) -> Result<Vec<Gap>> {
    let mut gaps = Vec::new();
    let store = backup.open(keys::PREFIX).await?;
    if !store.scan(&keys::uploads(bucket.id), 1, None).await?.records.is_empty() {
        gaps.push(Gap::new("unfinished multipart uploads", "their parts are not restored"));
    }
    let saved: BucketRecord = Settings::read(&*store, &bucket.name).await?.record.decode(&bucket.name)?;
    if identity == Identity::Foreign && saved.ownership.is_some() {
        gaps.push(Gap::new("the objects' ACLs", STAYS_BEHIND));
    }
    let is_for_bucket = |row: &Record| {
        let key: AccessKeyRecord = row.decode()?;
        let is_selected = key.scope.is_some_and(|scope| scope.selects(&bucket.name));
        Ok((key.project == bucket.project && is_selected).then_some(()))
    };
    for key in backup.scan(layout::ACCESS_KEYS, is_for_bucket).await?.into_keys() {
        let reason = match identity {
            Identity::Foreign => STAYS_BEHIND,
            Identity::Copy => "it is limited to the original bucket",
            Identity::Same if records::get(live, &key).await?.is_none() => "it was revoked, and stays so",
            Identity::Same => continue,
        };
        gaps.push(Gap::new(format!("access key {}", last_segment(&key)), reason));
    }
    Ok(gaps)
}

#[cfg(test)]
mod tests {
    use lightningstor_records::rules::{acl::Acl, notifications::Subscription};
    use photon_projects::Project;
    use serde_json::json;
    use uuid::Uuid;

    use super::*;

    fn saved() -> Settings {
        let record = BucketRecord {
            project: "shop".to_owned(),
            encrypts: true,
            policy: Some("{}".to_owned()),
            acl: Some(Acl::private("shop")),
            subscriptions: vec![Subscription::default()],
            replication: Some(Uuid::nil()),
            ..BucketRecord::default()
        };
        let mut record = Stored::new(&record).unwrap();
        record.set_marks(json!({ "": { "file": "app", "name": "photos" } }));
        Settings { record, quota: Bytes::new() }
    }

    fn restored(identity: Identity) -> Settings {
        saved()
            .adapted(&Destination { project: Project::default(), name: "photos".to_owned(), identity })
            .unwrap()
    }

    fn listed(restored: &Settings, identity: Identity) -> Vec<String> {
        saved().differences(restored, identity, false).unwrap().into_iter().map(|gap| gap.subject).collect()
    }

    #[test]
    fn every_field_is_restored_or_listed() {
        assert_eq!(photon_records::restores::uncovered::<BucketRecord>(FIELDS), Some(Vec::new()));
    }

    #[test]
    fn only_the_same_bucket_keeps_its_file_and_subscriptions() {
        let same = restored(Identity::Same);
        let copy = restored(Identity::Copy);

        assert_eq!(same.record.marks(), saved().record.marks());
        assert_eq!(listed(&same, Identity::Same), ["replication"]);
        assert!(copy.record.marks().is_null());
        assert_eq!(listed(&copy, Identity::Copy), ["replication", "the event subscriptions"]);
    }

    #[test]
    fn another_project_gets_no_grant() {
        let foreign = restored(Identity::Foreign);

        let record: BucketRecord = foreign.record.decode("photos").unwrap();
        assert_eq!(record.project, Project::default().id);
        assert!(record.encrypts && foreign.record.marks().is_null());
        let expected = ["the ACL", "the policy", "replication", "the event subscriptions"];
        assert_eq!(listed(&foreign, Identity::Foreign), expected);
    }

    #[test]
    fn mark_that_an_older_node_drops_is_listed() {
        let mut same = restored(Identity::Same);
        same.record.set_marks(Value::Null);

        assert_eq!(listed(&same, Identity::Same), ["the project file that owns it", "replication"]);
    }
}
