//! The own cloud's S3, with an access key that lives as long as a command: nobody has to give one for the cloud of their context.

use std::path::PathBuf;

use anyhow::Result;
use lightningstor_client::{Account, S3, S3Error, Trusted};
use lightningstor_proto::v1::{CreateAccessKeyRequest, DeleteAccessKeyRequest};
use photon_runtime::{operator::unless_ended, output::remark};

use super::{
    failed,
    key::{Created, new_key},
    open,
};
use crate::{connect::LightningStor, context};

/// The key's comment in the list of keys, in case it is left behind.
const COMMENT: &str = "photon storage, while it runs";

/// The own cloud.
pub(super) struct Cloud<'a> {
    client: &'a LightningStor,
    key: String,
    pub(super) s3: S3,
}

impl<'a> Cloud<'a> {
    /// Makes a key. What is done with it is to go through [`Cloud::during`], which deletes it.
    ///
    /// # Errors
    /// The call's status.
    pub(super) async fn open(client: &'a LightningStor, context: Option<&str>) -> Result<Self> {
        Self::with_key(client, context, false).await
    }

    /// The same with a key that may only read. Viewers can make no other.
    ///
    /// # Errors
    /// As [`Cloud::open`].
    pub(super) async fn open_to_read(client: &'a LightningStor, context: Option<&str>) -> Result<Self> {
        Self::with_key(client, context, true).await
    }

    async fn with_key(client: &'a LightningStor, context: Option<&str>, is_read_only: bool) -> Result<Self> {
        let ca: PathBuf = context::load(context)?.ca;
        let wanted = CreateAccessKeyRequest {
            project: client.project.clone(),
            comment: COMMENT.to_owned(),
            is_read_only,
        };
        let Created { endpoint, region, access_key, secret_key } = new_key(client, wanted).await?;
        let key = access_key.clone();
        let account = Account { endpoint, region, access_key, secret_key, session_token: None };
        match open(account, &Trusted::Ca(ca)) {
            Ok(s3) => Ok(Self { client, key, s3 }),
            Err(error) => {
                delete(client, &key).await;
                Err(error.into())
            }
        }
    }

    /// Does some work. Then it deletes the key and aborts unfinished uploads, also if the work has failed or was interrupted.
    ///
    /// # Errors
    /// Those of the work.
    pub(super) async fn during<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let done = unless_ended(Box::pin(work)).await;
        self.s3.give_up().await;
        delete(self.client, &self.key).await;
        done?
    }

    /// Does some work on a bucket. `what` says that it did not happen.
    ///
    /// # Errors
    /// Those of the work, under `what`, and with what to type next.
    pub(super) async fn work_on<T>(
        &self,
        bucket: &str,
        what: &str,
        work: impl AsyncFnOnce(&S3) -> Result<T, S3Error>,
    ) -> Result<T> {
        self.during(async { work(&self.s3).await.map_err(|error| failed(error, bucket, what)) }).await
    }
}

/// Opens the own cloud for some work on a bucket.
///
/// # Errors
/// Those of [`Cloud::open`] and [`Cloud::work_on`].
pub(super) async fn with_s3<T>(
    client: &LightningStor,
    context: Option<&str>,
    bucket: &str,
    what: &str,
    work: impl AsyncFnOnce(&S3) -> Result<T, S3Error>,
) -> Result<T> {
    Cloud::open(client, context).await?.work_on(bucket, what, work).await
}

async fn delete(client: &LightningStor, key: &str) {
    let request = client.request(DeleteAccessKeyRequest { id: key.to_owned() });
    if let Err(status) = client.access_keys().delete_access_key(request).await {
        let why = status.message();
        remark(&format!(
            "warning: could not delete the temporary access key ({why}); run: photon storage key delete {key}"
        ));
    }
}
