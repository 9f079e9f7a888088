//! An S3 client for this cloud, with session credentials that are renewed while a command runs.
//!
//! If the server does not support sessions, the command creates an access key and deletes it afterwards.

use std::{convert::Infallible, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use lightningstor_client::{Account, S3, S3Error, Trusted};
use lightningstor_proto::v1::{CreateAccessKeyRequest, DeleteAccessKeyRequest};
use photon_client::storage::create_session;
use photon_runtime::{operator::cancel_on_signal, output::remark};
use tokio::time::sleep;
use tonic::Code;

use super::{
    key::{CreatedKey, new_key},
    open, with_s3_hint,
};
use crate::{connect::LightningStor, context};

/// The temporary key's comment, which identifies it in the key list if it is left behind.
const COMMENT: &str = "photon storage, while it runs";
/// A session lasts 15 minutes, so it survives several failed renewals.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

/// An S3 client for this cloud, with temporary credentials.
pub(super) struct Cloud<'a> {
    client: &'a LightningStor,
    /// The temporary access key, or `None` if a session is used.
    key: Option<String>,
    is_read_only: bool,
    pub(super) s3: S3,
}

impl<'a> Cloud<'a> {
    /// Gets credentials. Use them inside [`Cloud::run_with_cleanup`], which renews and releases them.
    pub(super) async fn open(client: &'a LightningStor, context: Option<&str>) -> Result<Self> {
        Self::with_credentials(client, context, false).await
    }

    /// Like [`Cloud::open`], with read-only credentials. These are the only kind that viewers can obtain.
    pub(super) async fn open_read_only(client: &'a LightningStor, context: Option<&str>) -> Result<Self> {
        Self::with_credentials(client, context, true).await
    }

    async fn with_credentials(
        client: &'a LightningStor,
        context: Option<&str>,
        is_read_only: bool,
    ) -> Result<Self> {
        let ca: PathBuf = context::load(context)?.ca;
        match create_session(client, is_read_only).await {
            Err(status) if status.code() == Code::Unimplemented => {}
            result => {
                let account = result.context("could not get S3 credentials")?;
                return Ok(Self { client, key: None, is_read_only, s3: open(account, &Trusted::Ca(ca))? });
            }
        }
        let request = CreateAccessKeyRequest {
            project: client.project.clone(),
            comment: COMMENT.to_owned(),
            is_read_only,
        };
        let CreatedKey { endpoint, region, access_key, secret_key } = new_key(client, request).await?;
        let key = access_key.clone();
        let account = Account { endpoint, region, access_key, secret_key, session_token: None };
        match open(account, &Trusted::Ca(ca)) {
            Ok(s3) => Ok(Self { client, key: Some(key), is_read_only, s3 }),
            Err(error) => {
                delete_temporary_key(client, &key).await;
                Err(error.into())
            }
        }
    }

    /// Runs `work` while renewing the session. Afterwards aborts unfinished uploads and deletes the temporary
    /// key, even if `work` failed or was interrupted.
    pub(super) async fn run_with_cleanup<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let result = tokio::select! {
            result = cancel_on_signal(Box::pin(work)) => result,
            never = Box::pin(self.renew_session()), if self.key.is_none() => match never {},
        };
        self.s3.abort_all_uploads().await;
        if let Some(key) = &self.key {
            delete_temporary_key(self.client, key).await;
        }
        result?
    }

    async fn renew_session(&self) -> Infallible {
        loop {
            sleep(RENEWAL_INTERVAL).await;
            match create_session(self.client, self.is_read_only).await {
                Ok(account) => self.s3.set_credentials(account),
                Err(status) => {
                    remark(&format!("warning: could not renew the S3 credentials: {}", status.message()))
                }
            }
        }
    }

    /// Like [`Cloud::run_with_cleanup`], for an operation on `bucket`. Adds `error_context` and a suggested
    /// command to S3 errors.
    pub(super) async fn run_on_bucket<T>(
        &self,
        bucket: &str,
        error_context: &str,
        work: impl AsyncFnOnce(&S3) -> Result<T, S3Error>,
    ) -> Result<T> {
        self.run_with_cleanup(async {
            work(&self.s3).await.map_err(|error| with_s3_hint(error, bucket, error_context))
        })
        .await
    }
}

/// Obtains read-write credentials and runs `work` through [`Cloud::run_on_bucket`].
pub(super) async fn with_s3<T>(
    client: &LightningStor,
    context: Option<&str>,
    bucket: &str,
    error_context: &str,
    work: impl AsyncFnOnce(&S3) -> Result<T, S3Error>,
) -> Result<T> {
    Cloud::open(client, context).await?.run_on_bucket(bucket, error_context, work).await
}

async fn delete_temporary_key(client: &LightningStor, key: &str) {
    let request = client.request(DeleteAccessKeyRequest { id: key.to_owned() });
    if let Err(status) = client.access_keys().delete_access_key(request).await {
        let reason = status.message();
        remark(&format!(
            "warning: could not delete the temporary access key ({reason}); run: photon storage key delete {key}"
        ));
    }
}
