//! The JSON of an event, in AWS's or MinIO's format, and its signature. Pure.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use lightningstor_sigv4::{encode_path, encode_value};
use metadata_store::Version;
use ring::hmac;
use serde_json::{Map, Value, json};
use time::OffsetDateTime;

use crate::{metadata::webhooks::EventRecord, rules::notifications::Format};

/// Renders an event. `version` is that of its record, and orders the events of an object key.
pub(super) fn render(event: &EventRecord, version: Version, account: &str, region: &str) -> Value {
    let is_minio = event.format == Format::Minio;
    let (event_version, source, name, key) = match event.format {
        Format::Aws => ("2.1", "aws:s3", event.name.clone(), encode_path(&event.key)),
        Format::Minio => ("2.0", "minio:s3", format!("s3:{}", event.name), encode_value(&event.key)),
    };
    // Both services encode the key like a form value.
    let mut object = json!({ "key": key.replace("%20", "+"), "sequencer": format!("{:016X}", version.0) });
    if let Some((bytes, etag)) = &event.content {
        object["size"] = json!(bytes);
        object["eTag"] = json!(etag);
    }
    if let Some(version) = &event.version {
        object["versionId"] = json!(version);
    }
    if let Some(content_type) = event.headers.get("content-type") {
        object["contentType"] = json!(content_type);
    }
    if !event.headers.is_empty() {
        let metadata = event.headers.iter().map(|(name, value)| (metadata_name(name), json!(value)));
        object["userMetadata"] = Value::Object(metadata.collect::<Map<_, _>>());
    }
    let address = event.address.map(|address| address.to_string()).unwrap_or_default();
    let mut record = json!({
        "eventVersion": event_version,
        "eventSource": source,
        "awsRegion": region,
        "eventTime": format_time(event.unix_ms),
        "eventName": name,
        "userIdentity": { "principalId": event.principal },
        "requestParameters": { "sourceIPAddress": address },
        "responseElements": { "x-amz-request-id": event.request_id, "x-amz-id-2": "" },
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": event.subscription,
            "bucket": {
                "name": event.bucket,
                "ownerIdentity": { "principalId": account },
                "arn": format!("arn:aws:s3:::{}", event.bucket),
            },
            "object": object,
        },
    });
    if !is_minio {
        return json!({ "Records": [record] });
    }
    record["source"] = json!({ "host": address, "port": "", "userAgent": "" });
    json!({ "EventName": name, "Key": format!("{}/{}", event.bucket, event.key), "Records": [record] })
}

/// MinIO spells user metadata as Go spells headers: `X-Amz-Meta-Camera`.
fn metadata_name(name: &str) -> String {
    if name == "content-type" {
        return name.to_owned();
    }
    let mut words: Vec<String> = name.split('-').map(str::to_owned).collect();
    for initial in words.iter_mut().filter_map(|word| word.get_mut(..1)) {
        initial.make_ascii_uppercase();
    }
    words.join("-")
}

/// Formats a time with exactly three decimals, which strict parsers of AWS's events expect.
fn format_time(unix_ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp((unix_ms / 1_000).cast_signed());
    let time = time.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (hour, minute, second) = time.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{:03}Z", time.date(), unix_ms % 1_000)
}

/// The value of `webhook-signature` in the Standard Webhooks specification.
pub(super) fn signature(key: &[u8], id: &str, unix_s: u64, body: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    format!("v1,{}", STANDARD.encode(hmac::sign(&key, format!("{id}.{unix_s}.{body}").as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_differ_in_names_and_key_encoding() {
        let mut event = EventRecord {
            name: "ObjectCreated:Put".to_owned(),
            unix_ms: 1_700_000_000_050,
            bucket: "photos".to_owned(),
            key: "in/a b+\u{fc}%20".to_owned(),
            ..EventRecord::default()
        };
        let aws = render(&event, Version(255), "100000000001", "us-east-1");
        let record = &aws["Records"][0];
        assert_eq!(record["eventName"], "ObjectCreated:Put");
        assert_eq!(record["eventTime"], "2023-11-14T22:13:20.050Z");
        assert_eq!(
            record["s3"]["object"],
            json!({ "key": "in/a+b%2B%C3%BC%2520", "sequencer": "00000000000000FF" })
        );

        event.format = Format::Minio;
        event.headers.insert("x-amz-meta-camera".to_owned(), "a".to_owned());
        let minio = render(&event, Version(255), "100000000001", "us-east-1");
        let object = &minio["Records"][0]["s3"]["object"];
        assert_eq!(minio["EventName"], "s3:ObjectCreated:Put");
        assert_eq!(minio["Key"], "photos/in/a b+\u{fc}%20");
        assert_eq!(object["key"], "in%2Fa+b%2B%C3%BC%2520");
        assert_eq!(object["userMetadata"], json!({ "X-Amz-Meta-Camera": "a" }));
    }
}
