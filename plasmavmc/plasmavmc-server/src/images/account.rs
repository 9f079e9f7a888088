//! The account in the image store.
//!
//! `photon up` copies the key from `images-key.json`, beside `tls.ca`, into `[images]`. If the configured key is
//! that file's, or one that it has replaced, the file's current key is used. Any other key was set by the
//! operator, and stays.

use std::{io::ErrorKind, path::Path, sync::Arc};

use lightningstor_client::{Account, OpenError, S3, Trusted};
use photon_runtime::{FollowedFile, Secret};
use serde::Deserialize;

use crate::ImagesConfig;

const KEY_FILE: &str = "images-key.json";

#[derive(Deserialize)]
struct KeyFile {
    access_key: String,
    secret_key: Secret,
    #[serde(default)]
    replaced_access_keys: Vec<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct ImagesAccount {
    pub(crate) config: ImagesConfig,
    file: Option<Arc<FollowedFile<KeyFile>>>,
}

impl ImagesAccount {
    pub(crate) fn new(config: &ImagesConfig, ca_file: Option<&Path>) -> Self {
        let file = ca_file.and_then(|ca_file| open(&ca_file.with_file_name(KEY_FILE)));
        let file = file.filter(|file| {
            let key = file.current();
            key.access_key == config.access_key || key.replaced_access_keys.contains(&config.access_key)
        });
        Self { config: config.clone(), file }
    }

    pub(crate) fn current(&self) -> Account {
        let key = self.file.as_ref().map(|file| file.current());
        let access_key = key.as_ref().map_or(&self.config.access_key, |key| &key.access_key);
        let secret_key = key.as_ref().map_or(&self.config.secret_key, |key| &key.secret_key);
        Account {
            endpoint: self.config.endpoint.clone(),
            region: self.config.region.clone(),
            access_key: access_key.clone(),
            secret_key: secret_key.expose().to_owned(),
            session_token: None,
        }
    }

    /// Creates a client that signs each request with the current key.
    pub(crate) fn client(&self) -> Result<S3, OpenError> {
        let s3 = S3::new(self.current(), &Trusted::System)?;
        let account = self.clone();
        s3.follow_credentials(move || account.current());
        Ok(s3)
    }
}

fn open(path: &Path) -> Option<Arc<FollowedFile<KeyFile>>> {
    let result = FollowedFile::open(path, |bytes| {
        serde_json::from_slice(bytes)
            .map_err(|_may_quote_secret| "expected JSON with access_key and secret_key".to_owned())
    });
    if let Err(error) = &result
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(file = %path.display(), %error, "using the access key in [images] instead of this file");
    }
    result.ok()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn file_is_followed_only_if_the_configured_key_came_from_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(KEY_FILE);
        let account = |access_key: &str| {
            let config = ImagesConfig { access_key: access_key.to_owned(), ..ImagesConfig::default() };
            ImagesAccount::new(&config, Some(&dir.path().join("ca.crt")))
        };
        assert_eq!(account("PK1").current().access_key, "PK1");
        fs::write(&file, r#"{"access_key": "PK1", "secret_key": "one"}"#).unwrap();
        let running = account("PK1");

        fs::write(&file, r#"{"access_key": "PK2", "secret_key": "two", "replaced_access_keys": ["PK1"]}"#)
            .unwrap();

        assert!(!photon_runtime::unloadable_files().contains(&file));
        assert_eq!(running.current().secret_key, "two");
        assert_eq!(account("PK1").current().access_key, "PK2");
        assert_eq!(account("external").current().access_key, "external");
    }
}
