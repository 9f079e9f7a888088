//! The own cloud's S3, with session credentials that are renewed while a command runs.
//!
//! With a server that has no sessions, the command creates an access key and deletes it afterwards.

use std::{convert::Infallible, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use lightningstor_client::{Account, S3, S3Error, Trusted};
use lightningstor_proto::v1::{
    CreateAccessKeyRequest, CreateSessionRequest, DeleteAccessKeyRequest, Session,
};
use photon_runtime::{operator::unless_ended, output::remark};
use tokio::time::sleep;
use tonic::{Code, Status};

use super::{
    failed,
    key::{Created, new_key},
    open,
};
use crate::{connect::LightningStor, context};

/// The key's comment in the list of keys, in case it is left behind.
const COMMENT: &str = "photon storage, while it runs";
/// A session lasts 15 minutes, so several renewals may fail.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

/// The own cloud.
pub(super) struct Cloud<'a> {
    client: &'a LightningStor,
    /// The temporary access key. `None`: a session is used.
    key: Option<String>,
    is_read_only: bool,
    pub(super) s3: S3,
}

impl<'a> Cloud<'a> {
    /// Gets credentials. Use them inside [`Cloud::during`], which renews and releases them.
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
        match create_session(client, is_read_only).await {
            Err(status) if status.code() == Code::Unimplemented => {}
            result => {
                let account = result.context("could not get S3 credentials")?;
                return Ok(Self { client, key: None, is_read_only, s3: open(account, &Trusted::Ca(ca))? });
            }
        }
        let wanted = CreateAccessKeyRequest {
            project: client.project.clone(),
            comment: COMMENT.to_owned(),
            is_read_only,
        };
        let Created { endpoint, region, access_key, secret_key } = new_key(client, wanted).await?;
        let key = access_key.clone();
        let account = Account { endpoint, region, access_key, secret_key, session_token: None };
        match open(account, &Trusted::Ca(ca)) {
            Ok(s3) => Ok(Self { client, key: Some(key), is_read_only, s3 }),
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
        let done = tokio::select! {
            done = unless_ended(Box::pin(work)) => done,
            never = Box::pin(self.renew_session()), if self.key.is_none() => match never {},
        };
        self.s3.give_up().await;
        if let Some(key) = &self.key {
            delete(self.client, key).await;
        }
        done?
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

async fn create_session(client: &LightningStor, is_read_only: bool) -> Result<Account, Status> {
    let request = CreateSessionRequest { project: client.project.clone(), is_read_only, lifetime_s: 0 };
    let response = client.sessions().create_session(client.request(request)).await?;
    let Session { endpoint, region, access_key, secret_key, session_token, .. } = response.into_inner();
    Ok(Account { endpoint, region, access_key, secret_key, session_token: Some(session_token) })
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
