//! Keeps the bucket of images and backups, and its access key, in LightningSTOR's system project.
//!
//! LightningSTOR creates or migrates both. The request is repeated because a restore can undo either
//! at any time. That changes neither the bucket's name nor the key, so S3 clients are unaffected.

use std::{net::IpAddr, time::Duration};

use lightningstor_client::Account;
use lightningstor_proto::v1::{
    EnsureSystemStorageRequest, EnsureSystemStorageResponse, SystemStorageState,
    system_storage_client::SystemStorageClient,
};
use photon_runtime::{Condition, Context, StartError, next_tick};
use tokio::time::{Instant, timeout};
use tonic::{
    Status,
    transport::{Channel, Uri},
};

use crate::{Config, ImagesConfig, images::ImagesAccount};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// Shorter outages, such as a restart of LightningSTOR, cause no warning.
const OUTAGE_GRACE: Duration = Duration::from_secs(30);
const UPGRADE_FIX: &str = "photon node list, then start and upgrade every node";
const CONDITION: &str = "image storage";
const ACCESS_KEY_PREFIX: &str = "PK";
const ACCESS_KEY_CHARS: usize = 20;

/// Starts the reconciler, unless images are in an external store. Readiness waits for its first attempt.
pub(crate) fn start(
    config: &Config,
    account: Option<ImagesAccount>,
    context: &Context,
) -> Result<(), StartError> {
    let api = config.ec2.as_ref().map(|ec2| ec2.storage_api.as_str());
    let Some(account) = account.filter(|_| holds_images(config)) else {
        return Ok(());
    };
    let condition = context.health.condition(CONDITION);
    let Some(api) = api else {
        condition.warn(
            "the bucket of images and backups is not checked, and a lost access key is not recreated",
            "set ec2.storage_api in plasmavmc.toml",
        );
        return Ok(());
    };
    let tls = context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default();
    let client = SystemStorageClient::new(tls.endpoint(api)?.connect_lazy());
    let shutdown = context.tasks.shutdown();
    context.tasks.spawn(CONDITION, async move {
        shutdown.run_until_cancelled(reconcile(client, account, condition)).await;
    });
    Ok(())
}

async fn reconcile(mut client: SystemStorageClient<Channel>, account: ImagesAccount, condition: Condition) {
    let mut last_response = Instant::now();
    loop {
        let Account { access_key, secret_key, .. } = account.current();
        let request =
            EnsureSystemStorageRequest { bucket: account.config.bucket.clone(), access_key, secret_key };
        let call = timeout(CALL_TIMEOUT, client.ensure_system_storage(request)).await;
        let mut interval = RETRY_INTERVAL;
        match call.unwrap_or_else(|_elapsed| Err(Status::deadline_exceeded("no response"))) {
            Ok(response) => {
                last_response = Instant::now();
                report(response.get_ref(), &condition);
                if response.get_ref().state() != SystemStorageState::Waiting {
                    interval = CHECK_INTERVAL;
                }
            }
            Err(_) if last_response.elapsed() < OUTAGE_GRACE => condition.ok(),
            Err(status) => condition.warn(
                format!(
                    "lightningstor cannot check the image bucket: {:?} {}",
                    status.code(),
                    status.message()
                ),
                if status.code() == tonic::Code::Unimplemented {
                    UPGRADE_FIX
                } else {
                    "photon logs lightningstor"
                },
            ),
        }
        next_tick(interval).await;
    }
}

fn report(response: &EnsureSystemStorageResponse, condition: &Condition) {
    let fix = match response.state() {
        SystemStorageState::Ready => return condition.ok(),
        SystemStorageState::Unmanaged => "photon storage key create --comment 'images of virtual machines'",
        _ => UPGRADE_FIX,
    };
    condition.warn(&response.message, fix);
}

/// Whether the images are stored in this cloud.
pub(crate) fn holds_images(config: &Config) -> bool {
    let api = config.ec2.as_ref().map(|ec2| ec2.storage_api.as_str());
    config.images.as_ref().is_some_and(|images| is_own_storage(images, api))
}

/// True if `[images]` names this cloud's LightningSTOR. Another store's secret must not be sent there.
fn is_own_storage(images: &ImagesConfig, storage_api: Option<&str>) -> bool {
    let Some(s3_host) = host(&images.endpoint) else { return false };
    let is_loopback = s3_host == "localhost" || s3_host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let is_api_host = storage_api.and_then(host) == Some(s3_host);
    let key = &images.access_key;
    (is_loopback || is_api_host) && key.starts_with(ACCESS_KEY_PREFIX) && key.len() == ACCESS_KEY_CHARS
}

fn host(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    Some(uri.host()?.trim_matches(['[', ']']).to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_stores_are_recognized() {
        let own_key = "PKABCDEFGHIJKLMNOPQR";
        for (endpoint, access_key, expected) in [
            ("http://127.0.0.1:9000", own_key, true),
            ("http://[::1]:9000", own_key, true),
            ("https://192.0.2.1:9000", own_key, true),
            ("https://192.0.2.2:9000", own_key, false),
            ("http://127.0.0.1:9100", "minioadmin", false),
        ] {
            let images = ImagesConfig {
                endpoint: endpoint.to_owned(),
                access_key: access_key.to_owned(),
                ..ImagesConfig::default()
            };
            assert_eq!(is_own_storage(&images, Some("https://192.0.2.1:7202")), expected, "{endpoint}");
        }
    }
}
