//! The bucket settings with which clients find MinIO's behavior. They give no caller access to an object.

use lightningstor_policy::Policy;
use metadata_store::{MetadataStore as _, StoreError, Version, Write};

use super::{ObjectError, Objects};
use crate::{
    commits::Change,
    metadata::{
        keys,
        records::{BucketRecord, MinioDefaultsRecord},
    },
    rules::cors::CorsRule,
};

/// The ID of the CORS rules that allow any origin.
const CORS_RULE_ID: &str = "minio-defaults";

fn cors_rules() -> Vec<CorsRule> {
    let list = |text: &str| -> Vec<_> { text.split(' ').map(str::to_owned).collect() };
    let rule = |origins| CorsRule {
        id: Some(CORS_RULE_ID.to_owned()),
        origins: list(origins),
        methods: list("GET HEAD PUT POST DELETE"),
        headers: list("*"),
        exposed_headers: list(
            "ETag Date Accept-Ranges Content-Disposition Content-Encoding Content-Range x-amz-version-id x-amz-request-id",
        ),
        max_age_s: None,
    };
    // The response to the first rule names the origin, which requests with credentials need.
    vec![rule("http://* https://*"), rule("*")]
}

impl MinioDefaultsRecord {
    /// Keeps enabled ACLs and existing CORS rules. Fails if a blocked public policy would take effect.
    pub(crate) fn apply(self, name: &str, bucket: &mut BucketRecord) -> Result<(), ObjectError> {
        let may_be_public =
            |text: &String| !Policy::parse(text, name).is_ok_and(|policy| !policy.is_public());
        if bucket.public_access.restricts() && bucket.policy.as_ref().is_some_and(may_be_public) {
            return Err(ObjectError::PublicPolicy);
        }
        let block = bucket.public_access.0.get_or_insert_default();
        block.blocks_policy = false;
        block.restricts = false;
        if bucket.ownership.is_none() {
            block.blocks_acls = false;
            block.ignores_acls = true;
        }
        if self.allows_any_origin && bucket.cors.is_empty() {
            bucket.cors = cors_rules();
        }
        Ok(())
    }

    /// Undoes [`Self::apply`]. A public policy then has no effect.
    pub(crate) fn revert(bucket: &mut BucketRecord) {
        bucket.cors.retain(|rule| rule.id.as_deref() != Some(CORS_RULE_ID));
        let drops_acls = bucket.drops_acls();
        let block = bucket.public_access.0.get_or_insert_default();
        block.blocks_policy = true;
        block.restricts = true;
        block.blocks_acls |= drops_acls;
    }
}

impl Objects {
    /// The defaults of a project's new buckets. A project file states all settings of its buckets itself.
    pub(crate) async fn minio_defaults(
        &self,
        project: &str,
    ) -> Result<Option<MinioDefaultsRecord>, StoreError> {
        if self.store.is_intercepted() {
            return Ok(None);
        }
        let entry = self.store.get(&keys::bucket_defaults(project), Version::ABSENT).await?;
        entry.map(|entry| entry.decode()).transpose()
    }

    pub(crate) async fn set_minio_defaults(
        &self,
        project: &str,
        defaults: Option<MinioDefaultsRecord>,
    ) -> Result<(), ObjectError> {
        let key = keys::bucket_defaults(project);
        let write = match defaults {
            Some(defaults) => Write::Put { key, value: metadata_store::encode(&defaults)? },
            None => Write::Delete { key },
        };
        self.commits.commit(Change { writes: vec![write], ..Change::default() }).await?;
        Ok(())
    }
}
