//! Subscriptions, which select the events of a bucket that a webhook receives. Pure.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The maximum number of subscriptions of a bucket, as in AWS.
pub const SUBSCRIPTIONS_MAX: usize = 100;
const ID_BYTES_MAX: usize = 255;
const ARN_BYTES_MAX: usize = 255;
const FILTER_BYTES_MAX: usize = 1_024;
/// Allows each type and wildcard once.
const EVENTS_MAX: usize = 32;

pub const PUT: &str = "ObjectCreated:Put";
pub const POST: &str = "ObjectCreated:Post";
pub const COPY: &str = "ObjectCreated:Copy";
pub const COMPLETE: &str = "ObjectCreated:CompleteMultipartUpload";
pub const DELETE: &str = "ObjectRemoved:Delete";
pub const DELETE_MARKER: &str = "ObjectRemoved:DeleteMarkerCreated";
pub const EXPIRE: &str = "LifecycleExpiration:Delete";
pub const EXPIRE_MARKER: &str = "LifecycleExpiration:DeleteMarkerCreated";
pub const PUT_TAGS: &str = "ObjectTagging:Put";
pub const DELETE_TAGS: &str = "ObjectTagging:Delete";
pub const PUT_ACL: &str = "ObjectAcl:Put";
pub const PUT_RETENTION: &str = "ObjectRetention:Put";
pub const GET: &str = "ObjectAccessed:Get";
pub const HEAD: &str = "ObjectAccessed:Head";

const EVENT_TYPES: [&str; 14] = [
    PUT,
    POST,
    COPY,
    COMPLETE,
    DELETE,
    DELETE_MARKER,
    EXPIRE,
    EXPIRE_MARKER,
    PUT_TAGS,
    DELETE_TAGS,
    PUT_ACL,
    PUT_RETENTION,
    GET,
    HEAD,
];

/// The dialect of an event's JSON.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    #[default]
    Aws,
    Minio,
}

/// One entry of a bucket's notification configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    pub id: String,
    /// The destination as the client wrote it. Clients compare it when they remove a subscription.
    pub arn: String,
    pub webhook: Uuid,
    pub format: Format,
    /// Event types and wildcards, with the prefix `s3:`.
    pub events: Vec<String>,
    pub prefix: String,
    pub suffix: String,
}

/// An invalid notification configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubscriptionError {
    #[error(
        "events: {0:?} is not supported; expected s3: followed by one of {types}, or by a wildcard such as \
         ObjectCreated:*",
        types = EVENT_TYPES.join(", ")
    )]
    Event(String),
    #[error("events: expected 1 to {EVENTS_MAX} event types")]
    EventCount,
    #[error("{field}: expected at most {bytes_max} bytes")]
    TooLong { field: &'static str, bytes_max: usize },
    #[error("{0}: expected literal text, without the wildcard *")]
    Wildcard(&'static str),
    #[error("id: the bucket already has a subscription {0:?}")]
    DuplicateId(String),
    #[error("a bucket may have {SUBSCRIPTIONS_MAX} subscriptions")]
    TooMany,
    #[error(
        "the ARN {0:?} is neither arn:aws:sqs:REGION:ACCOUNT:NAME with the bucket's account, nor arn:minio:sqs::NAME:webhook"
    )]
    Arn(String),
    #[error("the bucket's project has no webhook {0:?}; create it with: photon storage webhook set")]
    NoWebhook(String),
    #[error("the bucket has no subscription {0:?}; see: photon storage event list")]
    NoSubscription(String),
}

impl Format {
    pub fn name(self) -> &'static str {
        match self {
            Self::Aws => "aws",
            Self::Minio => "minio",
        }
    }

    /// The ARN that selects a webhook and this format.
    pub fn arn(self, region: &str, account: &str, webhook: &str) -> String {
        match self {
            Self::Aws => format!("arn:aws:sqs:{region}:{account}:{webhook}"),
            Self::Minio => format!("arn:minio:sqs::{webhook}:webhook"),
        }
    }
}

/// Returns the format and the webhook's name that an ARN selects in `account`. Any region is accepted.
pub fn parse_arn<'a>(arn: &'a str, account: &str) -> Result<(Format, &'a str), SubscriptionError> {
    check_length("the ARN", arn, ARN_BYTES_MAX)?;
    match arn.split(':').collect::<Vec<_>>()[..] {
        ["arn", "minio", "sqs", _, name, "webhook"] => Ok((Format::Minio, name)),
        ["arn", "aws", "sqs", _, owner, name] if owner == account => Ok((Format::Aws, name)),
        _ => Err(SubscriptionError::Arn(arn.to_owned())),
    }
}

/// Validates a bucket's subscriptions, and names those without an ID after their webhook.
pub fn normalize(subscriptions: &mut [Subscription], account: &str) -> Result<(), SubscriptionError> {
    if subscriptions.len() > SUBSCRIPTIONS_MAX {
        return Err(SubscriptionError::TooMany);
    }
    let mut ids: Vec<String> = Vec::new();
    for subscription in subscriptions.iter() {
        subscription.check()?;
        if !subscription.id.is_empty() && ids.contains(&subscription.id) {
            return Err(SubscriptionError::DuplicateId(subscription.id.clone()));
        }
        ids.push(subscription.id.clone());
    }
    for subscription in subscriptions {
        let (format, webhook) = parse_arn(&subscription.arn, account)?;
        subscription.format = format;
        if subscription.id.is_empty() {
            let numbered = (2..=SUBSCRIPTIONS_MAX).map(|number| format!("{webhook}-{number}"));
            let mut candidates = std::iter::once(webhook.to_owned()).chain(numbered);
            subscription.id = candidates.find(|id| !ids.contains(id)).unwrap_or_default();
            ids.push(subscription.id.clone());
        }
    }
    Ok(())
}

fn check_length(field: &'static str, text: &str, bytes_max: usize) -> Result<(), SubscriptionError> {
    if text.len() > bytes_max { Err(SubscriptionError::TooLong { field, bytes_max }) } else { Ok(()) }
}

/// Whether a configured event type or wildcard covers the event `name`.
fn covers(pattern: &str, name: &str) -> bool {
    let Some(pattern) = pattern.strip_prefix("s3:") else { return false };
    match pattern.strip_suffix(":*") {
        Some(family) => name.split(':').next() == Some(family),
        None => pattern == name,
    }
}

impl Subscription {
    fn check(&self) -> Result<(), SubscriptionError> {
        check_length("id", &self.id, ID_BYTES_MAX)?;
        for (field, text) in [("prefix", &self.prefix), ("suffix", &self.suffix)] {
            check_length(field, text, FILTER_BYTES_MAX)?;
            // MinIO would read a wildcard, and AWS a literal asterisk.
            if text.contains('*') {
                return Err(SubscriptionError::Wildcard(field));
            }
        }
        if !(1..=EVENTS_MAX).contains(&self.events.len()) {
            return Err(SubscriptionError::EventCount);
        }
        for pattern in &self.events {
            check_length("events", pattern, ID_BYTES_MAX)?;
            if !EVENT_TYPES.iter().any(|name| covers(pattern, name)) {
                return Err(SubscriptionError::Event(pattern.clone()));
            }
        }
        Ok(())
    }

    /// If the subscription selects an event, returns the name under which it is sent. MinIO reports the
    /// deletions of lifecycle rules like those of clients.
    pub fn select(&self, name: &'static str, key: &str) -> Option<&'static str> {
        if !key.starts_with(&self.prefix) || !key.ends_with(&self.suffix) {
            return None;
        }
        let alias = match (self.format, name) {
            (Format::Minio, EXPIRE) => DELETE,
            (Format::Minio, EXPIRE_MARKER) => DELETE_MARKER,
            _ => name,
        };
        [name, alias].into_iter().find(|name| self.events.iter().any(|pattern| covers(pattern, name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACCOUNT: &str = "100000000001";

    fn subscription(format: Format, event: &str) -> Subscription {
        let arn = format.arn("auto", ACCOUNT, "hook");
        Subscription { arn, format, events: vec![event.to_owned()], ..Subscription::default() }
    }

    #[test]
    fn subscription_selects_by_type_prefix_and_suffix() {
        let created = subscription(Format::Aws, "s3:ObjectCreated:*");
        let photos = Subscription { prefix: "in/".to_owned(), suffix: ".jpg".to_owned(), ..created };
        assert_eq!(photos.select(COPY, "in/a.jpg"), Some(COPY));
        for (name, key) in [(DELETE, "in/a.jpg"), (PUT, "out/in/a.jpg"), (PUT, "in/a.jpg.txt")] {
            assert_eq!(photos.select(name, key), None, "{name} {key}");
        }
        let deleted = subscription(Format::Aws, "s3:ObjectRemoved:Delete");
        assert_eq!(deleted.select(DELETE_MARKER, "a"), None);
        assert_eq!(deleted.select(EXPIRE, "a"), None);
        assert_eq!(subscription(Format::Minio, "s3:ObjectRemoved:*").select(EXPIRE, "a"), Some(DELETE));
    }

    #[test]
    fn events_that_are_never_sent_are_rejected() {
        for event in ["s3:ObjectRestore:*", "ObjectCreated:*", "s3:*", "s3:Object:*", "s3:ObjectCreated:put"]
        {
            let result = normalize(&mut [subscription(Format::Aws, event)], ACCOUNT);
            assert_eq!(result, Err(SubscriptionError::Event(event.to_owned())));
        }
    }

    #[test]
    fn missing_ids_avoid_explicit_ones() {
        let unnamed = subscription(Format::Minio, "s3:ObjectCreated:*");
        let named = Subscription { id: "hook".to_owned(), ..unnamed.clone() };
        let mut subscriptions = [unnamed.clone(), named, unnamed];
        normalize(&mut subscriptions, ACCOUNT).unwrap();
        assert_eq!(subscriptions.map(|subscription| subscription.id), ["hook-2", "hook", "hook-3"]);
    }

    #[test]
    fn arn_of_another_account_or_service_is_rejected() {
        for arn in
            ["arn:aws:sqs::200000000002:hook", "arn:minio:sqs::1:kafka", "arn:aws:sns::100000000001:a", ""]
        {
            parse_arn(arn, ACCOUNT).unwrap_err();
        }
    }
}
