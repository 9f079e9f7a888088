//! Removes the dirty bitmaps that guests have saved in a volume's file.

use serde_json::Value;
use uuid::Uuid;

use super::{VolumeError, Volumes, files};
use crate::images::{
    InvalidImage,
    files::{read_range, run_blocking},
};

/// The lowest bit of this header byte, the last of `autoclear_features`, is set if the file has bitmaps.
const BITMAPS_FLAG_OFFSET: u64 = 95;
/// A guest's process can write the file. One that follows our commands creates far fewer bitmaps.
const BITMAPS_MAX: usize = 64;

impl Volumes {
    /// Removes all bitmaps, or only those that a crash has left incomplete. The latter prevent resizing.
    pub(crate) async fn remove_bitmaps(&self, id: Uuid, only_untrusted: bool) -> Result<(), VolumeError> {
        let (file, _header) = self.open(id).await?;
        let reader = file.try_clone()?;
        let flags = run_blocking(move || read_range(&reader, BITMAPS_FLAG_OFFSET, 1)).await?;
        if flags.iter().all(|byte| byte & 1 == 0) {
            return Ok(());
        }
        let info = files::inspect(&file, &["info", "--output=json"]).await?;
        let info: Value = serde_json::from_str(&info).map_err(std::io::Error::from)?;
        let bitmaps = info["format-specific"]["data"]["bitmaps"].as_array();
        if bitmaps.is_some_and(|bitmaps| bitmaps.len() > BITMAPS_MAX) {
            return Err(InvalidImage::Damaged("it has too many bitmaps".to_owned()).into());
        }
        for bitmap in bitmaps.into_iter().flatten() {
            let is_untrusted = bitmap["flags"].as_array().into_iter().flatten().any(|flag| flag == "in-use");
            if is_untrusted || !only_untrusted {
                files::modify(file.try_clone()?, &["bitmap", "--remove", "--"], bitmap["name"].as_str())
                    .await?;
            }
        }
        Ok(())
    }
}
