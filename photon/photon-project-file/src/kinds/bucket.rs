//! Buckets, and their settings as S3's documents.

use std::collections::BTreeMap;

use anyhow::{Error, Result};
use photon_client::{
    storage::policy::{Policy, parse_prefix, public_access},
    syntax::xml::Element,
};
use quick_xml::escape::escape;
use serde_json::{Value, json};

use super::{Kind, kind};
use crate::{
    calls::{Call, Job},
    field::{Content, Field, Shape, extra},
    json::Json as _,
    plan::Action,
    syntax::{DAYS, SECONDS, SIZE, Syntax},
    wire::Service::LightningStor,
};

/// The S3 subresources in a row's `documents`.
pub(crate) const DOCUMENTS: [&str; 7] =
    ["versioning", "encryption", "publicAccessBlock", "policy", "cors", "lifecycle", "tagging"];

const ENCRYPTION: &str = "<Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
                          </ApplyServerSideEncryptionByDefault></Rule>";

pub(crate) static BUCKET: Kind = Kind {
    loses: "its objects",
    fields: &[
        extra("versioning", Shape::Flag, "Keep overwritten and deleted objects."),
        extra("encryption", Shape::Flag, "Encrypt new objects with keys that the cloud manages."),
        extra("size", Shape::Text, "Limit on the total size.").read("quota.bytes").syntax(&SIZE),
        extra("objects", Shape::Text, "Limit on the number of objects.").read("quota.objects").syntax(&COUNT),
        extra("acls", Shape::Text, "What ACLs may grant: off, ignored, private or public.")
            .read("acls")
            .or("off"),
        extra("public", Shape::List, "Prefixes that need no credentials to read. \"\" is all objects.")
            .syntax(&PREFIX),
        extra("policy", Shape::Content(Content::Public), "A bucket policy in JSON.").syntax(&POLICY),
        extra(
            "block-public-policy",
            Shape::Flag,
            "Refuse public policies. Default: true, unless `public` is set.",
        ),
        extra("cors", Shape::Rules(CORS), "Rules for requests from other origins."),
        extra("lifecycle", Shape::Rules(LIFECYCLE), "Rules that expire objects."),
        extra("tag", Shape::Map, "Tags."),
    ],
    default: |bucket, key| {
        (key == "block-public-policy").then(|| bucket.values["public"].items().is_empty().into())
    },
    rows: |rows, _| {
        for row in rows.iter_mut().filter(|row| row["documents"].is_object()) {
            row["extra"] = settings(row["name"].text(), &row["documents"])?;
        }
        Ok(())
    },
    calls,
    ..kind("bucket", LightningStor, "Bucket", "bucket")
};

// In rules, `read` is the path of the XML element.
const CORS: &[Field] = &[
    extra("origin", Shape::List, "Allowed origins.").read("AllowedOrigin"),
    extra("method", Shape::List, "Allowed methods.").read("AllowedMethod"),
    extra("header", Shape::List, "Allowed request headers.").read("AllowedHeader"),
    extra("expose-header", Shape::List, "Response headers that scripts may read.").read("ExposeHeader"),
    extra("max-age", Shape::Text, "How long browsers cache the answer.")
        .read("MaxAgeSeconds")
        .syntax(&SECONDS),
];

const LIFECYCLE: &[Field] = &[
    extra("prefix", Shape::Text, "Only objects with this prefix.").read("Filter.Prefix"),
    extra("tag", Shape::Map, "Only objects with these tags.").read("Filter.Tag"),
    extra("larger-than", Shape::Text, "Only larger objects.")
        .read("Filter.ObjectSizeGreaterThan")
        .syntax(&SIZE),
    extra("smaller-than", Shape::Text, "Only smaller objects.")
        .read("Filter.ObjectSizeLessThan")
        .syntax(&SIZE),
    extra("expire", Shape::Text, "Expire objects at this age.").read("Expiration.Days").syntax(&DAYS),
    extra("expire-on", Shape::Text, "Expire objects on this day.").read("Expiration.Date").syntax(&DATE),
    extra("expire-markers", Shape::Flag, "Remove lone delete markers.")
        .read("Expiration.ExpiredObjectDeleteMarker"),
    extra("expire-versions", Shape::Text, "Remove versions this long after they were replaced.")
        .read("NoncurrentVersionExpiration.NoncurrentDays")
        .syntax(&DAYS),
    extra("keep-versions", Shape::Text, "Keep this number of earlier versions.")
        .read("NoncurrentVersionExpiration.NewerNoncurrentVersions")
        .syntax(&COUNT),
    extra("expire-uploads", Shape::Text, "Abort incomplete uploads at this age.")
        .read("AbortIncompleteMultipartUpload.DaysAfterInitiation")
        .syntax(&DAYS),
    extra("enabled", Shape::Flag, "Whether the rule applies.").read("Status").or("true"),
];

const COUNT: Syntax =
    Syntax { example: "1000", parse: |text| Ok(text.parse::<u64>()?.into()), format: Value::to_string };

const DATE: Syntax = Syntax {
    example: "2030-01-31",
    parse: |text| Ok(format!("{text}T00:00:00Z").into()),
    format: |time| time.text().rsplit_once('T').unwrap_or_default().0.to_owned(),
};

const PREFIX: Syntax = Syntax {
    example: "public/",
    parse: |text| Ok(parse_prefix(text).map_err(Error::msg)?.into()),
    format: |prefix| prefix.text().to_owned(),
};

const POLICY: Syntax = Syntax {
    example: "",
    parse: |text| {
        let policy = Policy::parse(text)?;
        anyhow::ensure!(
            policy.public_arns.is_empty(),
            "use the key public for the statement of `photon storage policy public`"
        );
        Ok(policy.into_json().ok_or_else(|| Error::msg("the policy has no Statement"))?.into())
    },
    format: |policy| policy.text().to_owned(),
};

fn settings(bucket: &str, documents: &Value) -> Result<Value> {
    let document = |name: &str| Element::parse(documents[name].text());
    let has = |name: &str, element: &str| documents[name].text().contains(element);
    let mut policy = parse_policy(&documents["policy"])?;
    let arn_prefix = format!("arn:aws:s3:::{bucket}/");
    let arns = std::mem::take(&mut policy.public_arns);
    let mut public: Vec<_> =
        arns.iter().map(|arn| arn.text().trim_start_matches(&arn_prefix).trim_end_matches('*')).collect();
    public.sort_unstable();
    Ok(json!({
        "versioning": has("versioning", "<Status>Enabled"),
        "encryption": has("encryption", "<SSEAlgorithm>"),
        "block-public-policy": has("publicAccessBlock", "<BlockPublicPolicy>true"),
        "public": public,
        "policy": policy.into_json().unwrap_or_default(),
        "cors": read_rules(&document("cors")?, "CORSRule", CORS),
        "lifecycle": read_rules(&document("lifecycle")?, "Rule", LIFECYCLE),
        "tag": read_tags(&document("tagging")?),
    }))
}

fn parse_policy(text: &Value) -> Result<Policy> {
    Ok(if text.text().is_empty() { Policy::default() } else { Policy::parse(text.text())? })
}

fn read_tags(parent: &Element) -> Value {
    let mut tags = json!({});
    for tag in parent.find_all("Tag") {
        let text = |name| tag.find(name).map_or("", |element| element.text.as_str());
        tags[text("Key")] = text("Value").into();
    }
    tags
}

fn read_rules(document: &Element, name: &str, fields: &[Field]) -> Value {
    let mut rules = Vec::new();
    for element in document.find_all(name) {
        let mut rule = json!({});
        for field in fields {
            let found = element.find_all(field.read.rsplit('.').next().unwrap_or_default());
            let Some(text) = found.first().map(|first| first.text.as_str()) else { continue };
            let value = match (field.shape(&BUCKET), field.syntax) {
                (Shape::Map, _) => read_tags(element),
                (Shape::Flag, _) => ["true", "Enabled"].contains(&text).into(),
                (Shape::List, _) => field.list(found.iter().map(|entry| entry.text.clone()).collect()),
                (_, Some(syntax)) => {
                    (syntax.format)(&text.parse::<u64>().map_or_else(|_| text.into(), Value::from)).into()
                }
                (_, None) => text.into(),
            };
            if value != field.default_value(&BUCKET) {
                rule[field.key] = value;
            }
        }
        rules.push(rule);
    }
    rules.into()
}

/// Returns nothing for empty content.
fn wrap(name: &str, content: &str) -> String {
    if content.is_empty() { String::new() } else { format!("<{name}>{content}</{name}>") }
}

fn write_value(name: &str, value: &Value) -> String {
    let tag = |(key, value): (&str, &Value)| {
        format!("<Tag><Key>{}</Key><Value>{}</Value></Tag>", escape(key), escape(value.text()))
    };
    match value {
        _ if name == "Status" => wrap(name, if *value == false { "Disabled" } else { "Enabled" }),
        Value::Null => String::new(),
        Value::Array(items) => items.iter().map(|item| write_value(name, item)).collect(),
        Value::Object(_) => value.entries().into_iter().map(tag).collect(),
        Value::String(text) => wrap(name, &escape(text)),
        _ => wrap(name, &value.to_string()),
    }
}

fn write_rules(rules: &Value, name: &str, fields: &[Field]) -> Result<String> {
    let mut document = String::new();
    for rule in rules.items() {
        let mut groups: BTreeMap<&str, String> = BTreeMap::new();
        for field in fields {
            let (group, element) = field.read.split_once('.').unwrap_or(("", field.read));
            *groups.entry(group).or_default() += &write_value(element, &field.encode(&rule[field.key])?);
        }
        let elements = groups.into_iter().map(|(group, content)| match group {
            "" => content,
            "Filter" => wrap(group, &wrap("And", &content)),
            _ => wrap(group, &content),
        });
        document += &format!("<{name}>{}</{name}>", elements.collect::<String>());
    }
    Ok(document)
}

/// Returns the subresources that the step changes. An empty document deletes the setting.
fn documents(job: &Job<'_>) -> Result<Vec<(&'static str, String)>> {
    let mut documents = Vec::new();
    let has_versions = job.value("versioning") == true;
    if job.sets("versioning") && (has_versions || job.step.action == Action::Update) {
        let status = wrap("Status", if has_versions { "Enabled" } else { "Suspended" });
        documents.push(("versioning", wrap("VersioningConfiguration", &status)));
    }
    if job.sets("encryption") {
        let rule = if job.value("encryption") == true { ENCRYPTION } else { "" };
        documents.push(("encryption", wrap("ServerSideEncryptionConfiguration", rule)));
    }
    let public = job.value("public");
    if job.sets("block-public-policy") || (job.sets("public") && !public.items().is_empty()) {
        let initial = public_access(None);
        let current =
            job.row().get("documents").map_or(initial.as_str(), |all| all["publicAccessBlock"].text());
        let mut block = public_access(Some(current));
        if job.sets("block-public-policy") && job.value("block-public-policy") == true {
            block = block.replace("Policy>false", "Policy>true").replace("Buckets>false", "Buckets>true");
        }
        documents.push(("publicAccessBlock", block));
    }
    if job.sets("policy") || job.sets("public") {
        let mut policy = parse_policy(&job.value("policy"))?;
        for prefix in public.texts() {
            policy.grant_public_read(job.name(), prefix);
        }
        documents.push(("policy", policy.into_json().unwrap_or_default()));
    }
    if job.sets("cors") {
        documents
            .push(("cors", wrap("CORSConfiguration", &write_rules(&job.value("cors"), "CORSRule", CORS)?)));
    }
    if job.sets("lifecycle") {
        let rules = write_rules(&job.value("lifecycle"), "Rule", LIFECYCLE)?;
        documents.push(("lifecycle", wrap("LifecycleConfiguration", &rules)));
    }
    if job.sets("tag") {
        documents.push(("tagging", wrap("Tagging", &wrap("TagSet", &write_value("Tag", &job.value("tag"))))));
    }
    Ok(documents)
}

fn calls(job: &Job<'_>) -> Result<Vec<Call>> {
    let bucket = job.name();
    let request = |method: &str, subresource: &str, body: &str| {
        let request = json!({ "method": method, "bucket": bucket, "subresource": subresource, "body": body });
        job.call("SendBucketRequest", request)
    };
    let mut calls = match job.step.action {
        Action::Delete => return Ok(vec![request("DELETE", "", "")]),
        Action::Create => vec![request("PUT", "", "")],
        Action::Update => Vec::new(),
    };
    for (subresource, body) in documents(job)? {
        calls.push(request(if body.is_empty() { "DELETE" } else { "PUT" }, subresource, &body));
    }
    if job.sets("acls") {
        calls.push(job.call("SetBucketAcls", json!({ "bucket": bucket, "acls": job.value("acls") })));
    }
    if job.sets("size") || job.sets("objects") {
        let mut quota = Value::Null;
        for (key, limit, syntax) in [("size", "bytes", SIZE), ("objects", "objects", COUNT)] {
            if job.value(key) != "" {
                quota[limit] = (syntax.parse)(job.value(key).text())?;
            }
        }
        calls.push(job.call("SetBucketQuota", json!({ "bucket": bucket, "quota": quota })));
    }
    Ok(calls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifecycle_rules_survive_xml() {
        let rules = json!([
            { "prefix": "a&b <", "tag": { "kind": "log" }, "larger-than": "1M", "expire": "30d" },
            { "prefix": "2030", "expire-on": "2030-01-31", "keep-versions": "3", "enabled": false },
        ]);

        let document = write_rules(&rules, "Rule", LIFECYCLE).unwrap();

        assert!(document.contains("<Filter><And><Prefix>a&amp;b &lt;</Prefix><Tag>"), "{document}");
        assert_eq!(read_rules(&Element::parse(&document).unwrap(), "Rule", LIFECYCLE), rules);
    }
}
