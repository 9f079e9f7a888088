//! An entry of the audit log. Its JSON form is stored, so field names are permanent.

use std::time::{SystemTime, UNIX_EPOCH};

use http::StatusCode;
use serde::{Deserialize, Serialize};
use tonic::Code;

use crate::{output::is_unprintable, secret::hide};

const RESOURCE_BYTES_MAX: usize = 2_048;
const TEXT_BYTES_MAX: usize = 128;
/// The shortest run of mixed letters and digits that is taken for a secret. S3 secret keys have 40.
const SECRET_CHARS_MIN: usize = 32;
const SECRET_CHARS_SHOWN: usize = 4;

/// One change, or one attempt at a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Entry {
    /// When the call arrived, by the node's clock, in microseconds since the Unix epoch.
    pub unix_us: u64,
    /// A random number. Together with the time, it identifies the entry.
    pub nonce: u32,
    /// The name of the user, token or key. Empty if the caller gave none that is valid.
    pub user: String,
    /// The user's permanent ID. Empty for tokens that belong to no user.
    pub user_id: String,
    /// Whether the caller has rights beyond one project.
    pub is_operator: bool,
    /// The client's IP address.
    pub address: String,
    /// The service that handled the call.
    pub service: String,
    /// The interface, such as `grpc`, `console` or `ec2`.
    pub api: String,
    /// The RPC, action or HTTP method.
    pub action: String,
    /// The ID of the affected project, if any.
    pub project: String,
    /// The request's public fields and the affected resources, as `name=value` pairs separated by spaces.
    pub resource: String,
    /// The result of the call.
    pub outcome: Outcome,
    /// The status code, such as `not_found` or `409`. Empty while the call is in progress.
    pub code: String,
}

/// The result of a call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Outcome {
    /// The change was accepted.
    Ok,
    /// The caller was not authenticated or lacked permission.
    Denied,
    /// The request was invalid, or conflicted with the current state or a limit.
    Refused,
    /// The service or one of its dependencies failed.
    Failed,
    /// The call timed out, was cancelled or has not finished. The change may have been made.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Outcome {
    /// All outcomes.
    pub const ALL: &[Self] = &[Self::Ok, Self::Denied, Self::Refused, Self::Failed, Self::Unknown];

    /// The outcome's name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Denied => "denied",
            Self::Refused => "refused",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }

    /// Whether the request was denied or refused, and so changed nothing.
    pub fn is_refusal(self) -> bool {
        matches!(self, Self::Denied | Self::Refused)
    }

    pub(super) fn from_grpc(code: Code) -> Self {
        match code {
            Code::Ok => Self::Ok,
            Code::Unauthenticated | Code::PermissionDenied => Self::Denied,
            Code::Cancelled | Code::DeadlineExceeded | Code::Unknown => Self::Unknown,
            Code::Internal | Code::Unavailable | Code::DataLoss => Self::Failed,
            _ => Self::Refused,
        }
    }

    pub(super) fn from_http(status: StatusCode) -> Self {
        match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Self::Denied,
            StatusCode::GATEWAY_TIMEOUT => Self::Unknown,
            _ if status.is_success() => Self::Ok,
            _ if status.is_server_error() => Self::Failed,
            _ => Self::Refused,
        }
    }
}

impl Entry {
    /// Creates an empty entry of `service` with the current time.
    pub fn now(service: &str) -> Self {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            unix_us: u64::try_from(since_epoch.as_micros()).unwrap_or_default(),
            nonce: rand::random(),
            service: service.to_owned(),
            ..Self::default()
        }
    }

    /// Whether no token or user of the cloud vouches for the entry. A failed login names a user all the same.
    pub(super) fn is_anonymous(&self) -> bool {
        !self.is_operator && self.user_id.is_empty() && self.project.is_empty()
    }

    /// Redacts secrets that a caller gave as a name, replaces control characters, and limits each text's
    /// length.
    pub fn sanitize(&mut self) {
        let Self { user, user_id, address, service, api, action, project, resource, code, .. } = self;
        for text in [user, user_id, address, service, api, action, project, code] {
            make_printable(text, TEXT_BYTES_MAX);
        }
        *resource = hide_random_words(&hide(resource));
        make_printable(resource, RESOURCE_BYTES_MAX);
    }
}

fn make_printable(text: &mut String, bytes_max: usize) {
    if text.contains(is_unprintable) {
        *text = text.replace(is_unprintable, "\u{fffd}");
    }
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max - '…'.len_utf8()));
        text.push('…');
    }
}

/// Shortens words that look like a secret key. IDs are kept, because they have letters of only one case.
fn hide_random_words(text: &str) -> String {
    let is_key_character = |character: char| character.is_ascii_alphanumeric() || "+/".contains(character);
    let mut redacted = String::with_capacity(text.len());
    for piece in text.split_inclusive(|character| !is_key_character(character)) {
        let word = piece.trim_end_matches(|character| !is_key_character(character));
        let has = |kind: fn(&u8) -> bool| word.as_bytes().iter().any(kind);
        if word.len() >= SECRET_CHARS_MIN && has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase) {
            redacted.extend([&word[..SECRET_CHARS_SHOWN], "…", &piece[word.len()..]]);
        } else {
            redacted.push_str(piece);
        }
    }
    redacted
}
