//! Makes an object again of data that only the disks know.

use std::collections::BTreeSet;

use lightningstor_extents::DataId;

use super::{Condition, New, ObjectError, Objects, PART_NUMBER_MAX};
use crate::{catalog::Bucket, commits::Change, data::Manifest, metadata::head::Head};

/// Longest key of an object.
const KEY_BYTES_MAX: usize = 1_024;

impl Objects {
    /// Commits the head together with `along`, under its own key, or with `suffix` if that is taken. Returns the key.
    pub(crate) async fn recover(
        &self,
        mut bucket: Bucket,
        key: &str,
        suffix: &str,
        head: &Head,
        along: &Change,
    ) -> Result<String, ObjectError> {
        let new = Some(New { head, along, was_begun: true });
        match self.replace(&mut bucket, key, new, &Condition::Absent).await {
            Err(ObjectError::Condition) => {}
            outcome => return outcome.map(|_listed| key.to_owned()),
        }
        let key = [&key[..key.floor_char_boundary(KEY_BYTES_MAX - suffix.len())], suffix].concat();
        self.replace(&mut bucket, &key, new, &Condition::Absent).await?;
        Ok(key)
    }

    /// The change that takes the `earlier` data of an object from its multipart upload, which was under way at the time of the backup.
    pub(crate) async fn take_parts(
        &self,
        manifest: &Manifest,
        mut earlier: BTreeSet<DataId>,
    ) -> Result<Change, ObjectError> {
        if earlier.is_empty() {
            return Ok(Change::default());
        }
        let bucket = self.catalog.bucket_now(&manifest.bucket).await?.ok_or(ObjectError::NoUpload)?;
        let upload = self.upload(&bucket, &manifest.key, &manifest.upload).await?;
        let (mut parts, _) = self.parts(upload.id, 0, PART_NUMBER_MAX.into()).await?;
        parts.retain(|(_, part)| part.stored().any(|(data, _)| earlier.remove(&data)));
        if !earlier.is_empty() {
            return Err(ObjectError::NoUpload);
        }
        let mut change = upload.end(&bucket, parts.iter().map(|(number, _)| *number).collect(), None)?;
        parts.iter().for_each(|(_, part)| change.lose_part(part));
        Ok(change)
    }
}
