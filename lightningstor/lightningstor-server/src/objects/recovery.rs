//! Recreates objects from orphaned data.

use std::collections::BTreeSet;

use lightningstor_extents::DataId;

use super::{Condition, NewHead, ObjectError, Objects, PART_NUMBER_MAX};
use crate::{catalog::Bucket, commits::Change, metadata::head::Head, storage::data::Manifest};

/// The maximum length of an object key.
const KEY_BYTES_MAX: usize = 1_024;

impl Objects {
    /// Commits `head` and `extra_change` under `key`, appending `suffix` if the key is taken. Returns the key
    /// used.
    pub(crate) async fn recover(
        &self,
        mut bucket: Bucket,
        key: &str,
        suffix: &str,
        head: &Head,
        extra_change: &Change,
    ) -> Result<String, ObjectError> {
        let new = Some(NewHead { head, extra_change, is_prechecked: true });
        match self.replace(&mut bucket, key, new, &Condition::Absent).await {
            Err(ObjectError::PreconditionFailed) => {}
            outcome => return outcome.map(|_summary| key.to_owned()),
        }
        let key = [&key[..key.floor_char_boundary(KEY_BYTES_MAX - suffix.len())], suffix].concat();
        self.replace(&mut bucket, &key, new, &Condition::Absent).await?;
        Ok(key)
    }

    /// Returns a change that transfers `earlier_ids` to the object from its multipart upload, which was in
    /// progress at the time of the backup.
    pub(crate) async fn take_parts(
        &self,
        manifest: &Manifest,
        mut earlier_ids: BTreeSet<DataId>,
    ) -> Result<Change, ObjectError> {
        if earlier_ids.is_empty() {
            return Ok(Change::default());
        }
        let bucket = self.catalog.fetch_bucket(&manifest.bucket).await?.ok_or(ObjectError::NoUpload)?;
        let upload = self.upload(&bucket, &manifest.key, &manifest.upload).await?;
        let (mut parts, _) = self.parts(upload.id, 0, PART_NUMBER_MAX.into()).await?;
        parts.retain(|(_, part)| part.stored().any(|(data, _)| earlier_ids.remove(&data)));
        if !earlier_ids.is_empty() {
            return Err(ObjectError::NoUpload);
        }
        let mut change = upload.end(&bucket, parts.iter().map(|(number, _)| *number).collect(), None)?;
        parts.iter().for_each(|(_, part)| change.remove_part_usage(part));
        Ok(change)
    }
}
