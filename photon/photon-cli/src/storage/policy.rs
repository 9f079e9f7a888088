//! `photon storage policy`: who may use a bucket beside the access keys of its project.
//!
//! A policy is the server's matter: its text is sent and shown as it is. Only one statement is known here, which lets everybody
//! read. It has a name, so that it is found again and taken back, and nothing else of the policy changes.

use std::{
    io,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use clap::Subcommand;
use lightningstor_client::{At, S3, S3Error};
use lightningstor_proto::v1::SetBucketAclsRequest;
use photon_runtime::{
    output::{line, remark},
    read_text,
};
use serde_json::{Map, Value, json};

use super::local_cloud::{Cloud, with_s3};
use crate::{connect::LightningStor, outcome::report};

/// What S3 calls the settings.
const POLICY: &str = "policy";
const PUBLIC_ACCESS: &str = "publicAccessBlock";
/// Name of the statement that lets everybody read.
const EVERYBODY: &str = "PhotonEverybodyReads";
/// Stdin, as a file's name.
const STDIN: &str = "-";

/// Subcommands for policies of buckets.
#[derive(Debug, Subcommand)]
pub(crate) enum PolicyVerb {
    /// Show the policy of a bucket.
    Show {
        /// Bucket name.
        bucket: String,
    },
    /// Set or replace a bucket's policy.
    Set {
        /// Bucket name.
        bucket: String,
        /// Policy file in AWS JSON format; - reads stdin.
        file: PathBuf,
    },
    /// Delete a bucket's policy, restricting access to its project's access keys.
    Delete {
        /// Bucket name.
        bucket: String,
    },
    /// Allow anonymous reads of objects. Other policy statements are kept.
    Public {
        /// Bucket name.
        bucket: String,
        /// Only objects with this key prefix, e.g. public/.
        #[arg(long, default_value = "", hide_default_value = true, value_parser = parse_prefix)]
        prefix: String,
    },
    /// Enable or disable ACLs, for applications that upload with one, such as public-read.
    Acls {
        /// Bucket name.
        bucket: String,
        /// off: reject and ignore ACLs. private: allow grants to projects. public: also allow grants to everyone.
        #[arg(value_parser = ["off", "private", "public"])]
        mode: String,
    },
    /// Undo `public` and block public access, as in a new bucket.
    Private {
        /// Bucket name.
        bucket: String,
    },
}

/// A policy would take these characters for others, and let in more than was asked for.
fn parse_prefix(text: &str) -> Result<String, &'static str> {
    match text.contains(['*', '?']) || text.contains("${") {
        true => Err("expected a literal key prefix, without wildcards"),
        false => Ok(text.to_owned()),
    }
}

/// Carries out a verb on policies.
///
/// # Errors
/// What S3 says, under a sentence that says what did not happen.
pub(super) async fn run(verb: PolicyVerb, client: &LightningStor, context: Option<&str>) -> Result<()> {
    match verb {
        PolicyVerb::Show { bucket } => {
            let what = format!("the policy of bucket {bucket} cannot be shown");
            let shown = async |s3: &S3| s3.document(&bucket, POLICY).await;
            let cloud = Cloud::open_to_read(client, context).await?;
            Ok(line(cloud.work_on(&bucket, &what, shown).await?.trim_end())?)
        }
        PolicyVerb::Set { bucket, file } => {
            let text = read(&file)?;
            let what = format!("the policy of bucket {bucket} was not set");
            let set = async |s3: &S3| s3.set(&bucket, POLICY, &text).await;
            with_s3(client, context, &bucket, &what, set).await?;
            Ok(report(&format!("set the policy of {bucket}"))?)
        }
        PolicyVerb::Delete { bucket } => {
            let what = format!("the policy of bucket {bucket} was not deleted");
            let deleted = async |s3: &S3| s3.unset(&bucket, POLICY).await;
            with_s3(client, context, &bucket, &what, deleted).await?;
            Ok(report(&format!("deleted the policy of {bucket}"))?)
        }
        PolicyVerb::Public { bucket, prefix } => {
            let what = format!("bucket {bucket} was not made public");
            let opened = async |s3: &S3| open(s3, &bucket, &prefix).await;
            let (address, is_open_elsewhere) = with_s3(client, context, &bucket, &what, opened).await?;
            if is_open_elsewhere {
                remark(&format!(
                    "warning: other policy statements also grant public access: photon storage policy show {bucket}"
                ));
            }
            Ok(report(&format!(
                "objects under {address} are now public\nto undo: photon storage policy private {bucket}"
            ))?)
        }
        PolicyVerb::Acls { bucket, mode } => {
            let request = client.request(SetBucketAclsRequest { bucket: bucket.clone(), acls: mode.clone() });
            client
                .buckets()
                .set_bucket_acls(request)
                .await
                .with_context(|| format!("could not configure ACLs for bucket {bucket}"))?;
            Ok(report(&format!("ACLs of {bucket}: {mode}"))?)
        }
        PolicyVerb::Private { bucket } => {
            let what = format!("bucket {bucket} was not made private");
            let closed = async |s3: &S3| close(s3, &bucket).await;
            with_s3(client, context, &bucket, &what, closed).await?;
            Ok(report(&format!("public access to {bucket} is blocked"))?)
        }
    }
}

fn read(file: &Path) -> Result<String> {
    let text = if file == Path::new(STDIN) { io::read_to_string(io::stdin()) } else { read_text(file) };
    text.with_context(|| format!("{} cannot be read", file.display()))
}

/// Lets everybody read what has keys that begin with `prefix`. Tells where that is, and whether other statements let everybody in as
/// well: they did nothing while public access was blocked.
async fn open(s3: &S3, bucket: &str, prefix: &str) -> Result<(String, bool), S3Error> {
    let policy = s3.setting(bucket, POLICY).await?;
    let mut policy = policy.map_or_else(|| Ok(Policy::new()), |text| Policy::parse(&text))?;
    let is_open_elsewhere = policy.statements.iter().any(is_for_everybody);
    policy.open(bucket, prefix);
    let before = s3.setting(bucket, PUBLIC_ACCESS).await?;
    // A bucket that blocks public access takes no such policy.
    s3.set(bucket, PUBLIC_ACCESS, &public_access(Some(before.as_deref().unwrap_or_default()))).await?;
    let opened = s3.set(bucket, POLICY, &policy.text().unwrap_or_default()).await;
    if let (Err(_), Some(before)) = (&opened, before) {
        s3.set(bucket, PUBLIC_ACCESS, &before).await?;
    }
    opened.map(|()| (s3.address(At::new(bucket, prefix)), is_open_elsewhere))
}

/// Takes that back, and has the bucket refuse policies that let everybody in.
async fn close(s3: &S3, bucket: &str) -> Result<(), S3Error> {
    if let Some(text) = s3.setting(bucket, POLICY).await? {
        let mut policy = Policy::parse(&text)?;
        if policy.close() {
            match policy.text() {
                Some(rest) => s3.set(bucket, POLICY, &rest).await?,
                None => s3.unset(bucket, POLICY).await?,
            }
        }
    }
    s3.set(bucket, PUBLIC_ACCESS, &public_access(None)).await
}

/// A public access block. Given the current one, it allows public policies and keeps the ACL settings; otherwise it blocks everything.
fn public_access(current: Option<&str>) -> String {
    let is_blocked = current.is_none();
    let [blocks, ignores] = ["<BlockPublicAcls>true", "<IgnorePublicAcls>true"]
        .map(|set| current.is_none_or(|current| current.contains(set)));
    format!(
        "<PublicAccessBlockConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
         <BlockPublicAcls>{blocks}</BlockPublicAcls><IgnorePublicAcls>{ignores}</IgnorePublicAcls>\
         <BlockPublicPolicy>{is_blocked}</BlockPublicPolicy>\
         <RestrictPublicBuckets>{is_blocked}</RestrictPublicBuckets></PublicAccessBlockConfiguration>"
    )
}

/// A policy, with what everybody may read apart from the rest.
#[derive(Debug)]
struct Policy {
    /// All but its statements.
    head: Map<String, Value>,
    statements: Vec<Value>,
    /// ARNs of what everybody may read.
    public: Vec<Value>,
}

impl Policy {
    fn new() -> Self {
        let head = Map::from_iter([("Version".to_owned(), json!("2012-10-17"))]);
        Self { head, statements: Vec::new(), public: Vec::new() }
    }

    fn parse(text: &str) -> Result<Self, S3Error> {
        let head = serde_json::from_str(text);
        let mut head: Map<String, Value> =
            head.map_err(|error| S3Error::Strange(format!("its policy is not valid JSON: {error}")))?;
        let (own, statements): (Vec<_>, Vec<_>) =
            all(head.remove("Statement")).into_iter().partition(|statement| statement["Sid"] == EVERYBODY);
        let public = own.into_iter().flat_map(|mut statement| all(Some(statement["Resource"].take())));
        Ok(Self { head, statements, public: public.collect() })
    }

    /// Lets everybody read what has keys that begin with `prefix`.
    fn open(&mut self, bucket: &str, prefix: &str) {
        let resource = json!(format!("arn:aws:s3:::{bucket}/{prefix}*"));
        if !self.public.contains(&resource) {
            self.public.push(resource);
        }
    }

    /// Lets nobody read because everybody may; whether somebody could.
    fn close(&mut self) -> bool {
        !std::mem::take(&mut self.public).is_empty()
    }

    /// As it is stored; nothing if it says nothing.
    fn text(mut self) -> Option<String> {
        if !self.public.is_empty() {
            self.statements.push(json!({
                "Sid": EVERYBODY,
                "Effect": "Allow",
                "Principal": "*",
                "Action": "s3:GetObject",
                "Resource": self.public,
            }));
        }
        if self.statements.is_empty() {
            return None;
        }
        self.head.insert("Statement".to_owned(), Value::Array(self.statements));
        Some(Value::Object(self.head).to_string())
    }
}

/// Whether a statement allows something to everybody, under whatever conditions.
fn is_for_everybody(statement: &Value) -> bool {
    let principal = &statement["Principal"];
    let named = all(Some(principal["AWS"].clone()));
    statement["Effect"] == "Allow" && (principal == "*" || named.iter().any(|one| one == "*"))
}

/// Where policies have a list, they may have its only element.
fn all(value: Option<Value>) -> Vec<Value> {
    match value {
        Some(Value::Array(all)) => all,
        Some(one) => vec![one],
        None => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(mut policy: Policy, prefix: &str) -> String {
        policy.open("backups", prefix);
        policy.text().unwrap()
    }

    #[test]
    fn everybody_may_read_what_was_opened_so_far_until_it_is_taken_back() {
        let once = opened(Policy::new(), "public/");
        let twice = opened(Policy::parse(&once).unwrap(), "icons/");
        assert_eq!(opened(Policy::parse(&twice).unwrap(), "icons/"), twice);
        let statement = json!({
            "Sid": "PhotonEverybodyReads",
            "Effect": "Allow",
            "Principal": "*",
            "Action": "s3:GetObject",
            "Resource": ["arn:aws:s3:::backups/public/*", "arn:aws:s3:::backups/icons/*"],
        });
        let policy: Value = serde_json::from_str(&twice).unwrap();
        assert_eq!(policy, json!({ "Version": "2012-10-17", "Statement": [statement] }));
        let mut policy = Policy::parse(&twice).unwrap();
        assert!(policy.close() && policy.text().is_none());
    }

    #[test]
    fn other_statements_stay() {
        let other = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "*" });
        let written = json!({ "Id": "7", "Statement": other }).to_string();
        let mut policy = Policy::parse(&opened(Policy::parse(&written).unwrap(), "")).unwrap();
        assert!(policy.close() && !policy.close());
        let left: Value = serde_json::from_str(&policy.text().unwrap()).unwrap();
        assert_eq!(left, json!({ "Id": "7", "Statement": [other] }));
    }

    #[test]
    fn statements_that_let_everybody_in_are_found() {
        for (effect, principal, is_open) in [
            ("Allow", json!("*"), true),
            ("Allow", json!({ "AWS": "*" }), true),
            ("Allow", json!({ "AWS": ["100000000002", "*"] }), true),
            ("Allow", json!({ "AWS": "100000000002" }), false),
            ("Deny", json!("*"), false),
        ] {
            let statement = json!({ "Effect": effect, "Principal": principal });
            assert_eq!(is_for_everybody(&statement), is_open, "{statement}");
        }
    }

    #[test]
    fn prefix_is_no_pattern() {
        for prefix in ["", "public/", "100$ {a}"] {
            assert_eq!(parse_prefix(prefix).as_deref(), Ok(prefix));
        }
        for pattern in ["public/*", "a?c", "${aws:username}/"] {
            assert!(parse_prefix(pattern).is_err(), "{pattern}");
        }
    }
}
