//! The public-read statement of a bucket policy. It has a fixed `Sid`, so it can change without the rest.

use lightningstor_client::S3Error;
use serde_json::{Map, Value, json};

/// The `Sid` of the public-read statement.
const PUBLIC_READ_SID: &str = "PhotonEverybodyReads";

/// Rejects wildcards and policy variables, which would grant more access than requested.
pub fn parse_prefix(text: &str) -> Result<String, &'static str> {
    match text.contains(['*', '?']) || text.contains("${") {
        true => Err("expected a literal key prefix, without wildcards"),
        false => Ok(text.to_owned()),
    }
}

/// Builds a public access block configuration. Given the current one, it allows public policies and keeps the
/// ACL settings; given `None`, it blocks everything.
pub fn public_access(current: Option<&str>) -> String {
    let is_blocked = current.is_none();
    let is_set = |setting: &str| current.is_none_or(|current| current.contains(setting));
    let blocks_acls = is_set("<BlockPublicAcls>true");
    let ignores_acls = is_set("<IgnorePublicAcls>true");
    format!(
        "<PublicAccessBlockConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
         <BlockPublicAcls>{blocks_acls}</BlockPublicAcls><IgnorePublicAcls>{ignores_acls}</IgnorePublicAcls>\
         <BlockPublicPolicy>{is_blocked}</BlockPublicPolicy>\
         <RestrictPublicBuckets>{is_blocked}</RestrictPublicBuckets></PublicAccessBlockConfiguration>"
    )
}

/// A bucket policy, with the public-read statement split from the other statements.
#[derive(Debug)]
pub struct Policy {
    /// The top-level fields other than `Statement`.
    top_level: Map<String, Value>,
    statements: Vec<Value>,
    /// The resource ARNs of the public-read statement.
    pub public_arns: Vec<Value>,
}

impl Default for Policy {
    fn default() -> Self {
        let top_level = Map::from_iter([("Version".to_owned(), json!("2012-10-17"))]);
        Self { top_level, statements: Vec::new(), public_arns: Vec::new() }
    }
}

impl Policy {
    /// Parses a policy in JSON.
    pub fn parse(text: &str) -> Result<Self, S3Error> {
        let top_level = serde_json::from_str(text);
        let mut top_level: Map<String, Value> =
            top_level.map_err(|error| S3Error::Strange(format!("its policy is not valid JSON: {error}")))?;
        let (public_statements, statements): (Vec<_>, Vec<_>) = one_or_many(top_level.remove("Statement"))
            .into_iter()
            .partition(|statement| statement["Sid"] == PUBLIC_READ_SID);
        let public_arns = public_statements
            .into_iter()
            .flat_map(|mut statement| one_or_many(Some(statement["Resource"].take())));
        Ok(Self { top_level, statements, public_arns: public_arns.collect() })
    }

    /// Whether a statement other than the public-read one allows anything to everyone.
    pub fn has_other_public_grants(&self) -> bool {
        self.statements.iter().any(grants_public_access)
    }

    /// Adds `prefix` to the public-read statement.
    pub fn grant_public_read(&mut self, bucket: &str, prefix: &str) {
        let resource = json!(format!("arn:aws:s3:::{bucket}/{prefix}*"));
        if !self.public_arns.contains(&resource) {
            self.public_arns.push(resource);
        }
    }

    /// Removes the public-read statement, and returns whether it existed.
    pub fn revoke_public_read(&mut self) -> bool {
        !std::mem::take(&mut self.public_arns).is_empty()
    }

    /// Serializes the policy. Returns `None` if it has no statements.
    pub fn into_json(mut self) -> Option<String> {
        if !self.public_arns.is_empty() {
            self.statements.push(json!({
                "Sid": PUBLIC_READ_SID,
                "Effect": "Allow",
                "Principal": "*",
                "Action": "s3:GetObject",
                "Resource": self.public_arns,
            }));
        }
        if self.statements.is_empty() {
            return None;
        }
        self.top_level.insert("Statement".to_owned(), Value::Array(self.statements));
        Some(Value::Object(self.top_level).to_string())
    }
}

/// Whether a statement allows any action to the principal `*`, ignoring its conditions.
fn grants_public_access(statement: &Value) -> bool {
    let principal = &statement["Principal"];
    let aws_principals = one_or_many(Some(principal["AWS"].clone()));
    statement["Effect"] == "Allow" && (principal == "*" || aws_principals.iter().any(|item| item == "*"))
}

/// Normalizes a policy element that may be either a list or a single value.
fn one_or_many(value: Option<Value>) -> Vec<Value> {
    match value {
        Some(Value::Array(items)) => items,
        Some(item) => vec![item],
        None => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_public_prefix(mut policy: Policy, prefix: &str) -> String {
        policy.grant_public_read("backups", prefix);
        policy.into_json().unwrap()
    }

    #[test]
    fn public_prefixes_accumulate_until_revoked() {
        let once = with_public_prefix(Policy::default(), "public/");
        let twice = with_public_prefix(Policy::parse(&once).unwrap(), "icons/");
        assert_eq!(with_public_prefix(Policy::parse(&twice).unwrap(), "icons/"), twice);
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
        assert!(policy.revoke_public_read() && policy.into_json().is_none());
    }

    #[test]
    fn other_statements_are_preserved() {
        let other = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "*" });
        let original = json!({ "Id": "7", "Statement": other }).to_string();
        let mut policy = Policy::parse(&with_public_prefix(Policy::parse(&original).unwrap(), "")).unwrap();
        assert!(policy.revoke_public_read() && !policy.revoke_public_read());
        let remaining: Value = serde_json::from_str(&policy.into_json().unwrap()).unwrap();
        assert_eq!(remaining, json!({ "Id": "7", "Statement": [other] }));
    }

    #[test]
    fn public_statements_are_detected() {
        for (effect, principal, is_public) in [
            ("Allow", json!("*"), true),
            ("Allow", json!({ "AWS": "*" }), true),
            ("Allow", json!({ "AWS": ["100000000002", "*"] }), true),
            ("Allow", json!({ "AWS": "100000000002" }), false),
            ("Deny", json!("*"), false),
        ] {
            let statement = json!({ "Effect": effect, "Principal": principal });
            assert_eq!(grants_public_access(&statement), is_public, "{statement}");
        }
    }

    #[test]
    fn prefix_rejects_wildcards() {
        for prefix in ["", "public/", "100$ {a}"] {
            assert_eq!(parse_prefix(prefix).as_deref(), Ok(prefix));
        }
        for pattern in ["public/*", "a?c", "${aws:username}/"] {
            assert!(parse_prefix(pattern).is_err(), "{pattern}");
        }
    }
}
