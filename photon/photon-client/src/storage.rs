//! S3 clients, uploads and disks.

pub mod clear;
pub mod content_type;
pub mod disks;
pub mod policy;
pub mod progress;
pub mod upload;

use std::{env, fs, path::Path};

use lightningstor_client::{Account, S3, Trusted};
use lightningstor_proto::v1::{CreateSessionRequest, Session};
use tonic::Status;

pub use self::progress::Progress;
use crate::{connect::LightningStor, failure::Misuse};

/// The environment variables that AWS tools also read.
const SECRET_KEY_ENV: &str = "AWS_SECRET_ACCESS_KEY";
const SESSION_TOKEN_ENV: &str = "AWS_SESSION_TOKEN";

/// Creates an S3 client whose certificate errors include a hint on configuring the CA.
pub fn open(account: Account, trusted: &Trusted) -> Result<S3, Misuse> {
    let s3 = S3::new(account, trusted).map_err(|error| Misuse(error.to_string()))?;
    Ok(s3.with_certificate_hint("check the CA: photon context show"))
}

/// Reads a remote S3 service's secret key from `file`. Without a file, reads the secret key and the optional
/// session token from the environment.
pub fn secrets(file: Option<&Path>) -> Result<(String, Option<String>), Misuse> {
    Ok(match file {
        Some(file) => {
            // Keep the path out of the error, in case the user passed the secret itself.
            let text = fs::read_to_string(file)
                .map_err(|error| Misuse(format!("the file of --secret-key-file cannot be read: {error}")))?;
            (without_byte_order_mark(&text).trim().to_owned(), None)
        }
        None => {
            let message = format!(
                "the secret of the access key is missing; --secret-key-file FILE, or set {SECRET_KEY_ENV}"
            );
            (non_empty_env(SECRET_KEY_ENV).ok_or(Misuse(message))?, non_empty_env(SESSION_TOKEN_ENV))
        }
    })
}

/// Removes the mark with which some editors begin a file.
pub fn without_byte_order_mark(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

fn non_empty_env(variable: &str) -> Option<String> {
    env::var(variable).ok().filter(|value| !value.is_empty())
}

/// Returns temporary S3 credentials for the client's project.
pub async fn create_session(client: &LightningStor, is_read_only: bool) -> Result<Account, Status> {
    let request = CreateSessionRequest { project: client.project.clone(), is_read_only, lifetime_s: 0 };
    let response = client.sessions().create_session(client.request(request)).await?;
    let Session { endpoint, region, access_key, secret_key, session_token, .. } = response.into_inner();
    let endpoint = client.reachable_s3_endpoint(endpoint);
    Ok(Account { endpoint, region, access_key, secret_key, session_token: Some(session_token) })
}

/// Names a key as its project file does, such as `orders of instance web-1 in file shop`. Empty for other keys.
pub fn key_origin(key: &lightningstor_proto::v1::AccessKey) -> String {
    match (key.file.as_str(), key.instance.as_str()) {
        ("", _) => key.name.clone(),
        (file, "") => format!("{} in file {file}", key.name),
        (file, instance) => format!("{} of instance {instance} in file {file}", key.name),
    }
}
