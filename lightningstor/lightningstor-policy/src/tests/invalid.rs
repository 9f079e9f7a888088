//! Invalid policies and their error messages.

use super::*;
use crate::{POLICY_BYTES_MAX, TEXT_BYTES_MAX};

const TEXTS: &str = r#"
nonsense | the policy cannot be read: expected ident at line 1 column 2
{"Statement": null} | the policy cannot be read: invalid type: null, expected text, a number, a boolean, a list or an object at line 1 column 18
{"Statement": [], "Statement": []} | the policy cannot be read: "Statement" appears twice at line 1 column 34
[] | the policy must be an object
{} | Statement is missing
{"Statement": []} | Statement is empty
{"Statement": "Allow"} | Statement must be an object
{"Statement": [[]]} | Statement[0] must be an object
{"Statement": {}} | Statement.Effect is missing
{"Statement": [{}]} | Statement[0].Effect is missing
{"Statement": {"Effect": "Deny"}} | Statement.Principal is missing
{"Statement": {"Effect": "Deny", "Principal": "*"}} | Statement.Action is missing
{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "*"}} | Statement.Resource is missing
{"version": "2012-10-17"} | version is unknown; expected Version, Id, Statement
{"Version": "2012-10-18", "Statement": []} | Version is "2012-10-18"; write "2012-10-17"
{"Version": 2012, "Statement": []} | Version must be text
{"Id": {}, "Statement": []} | Id must be text
"#;

const STATEMENTS: &str = r#"
"Effekt": "Deny" | Statement[0].Effekt is unknown; expected Sid, Effect, Principal, NotPrincipal, Action, NotAction, Resource, NotResource, Condition
"Effect": "allow" | Statement[0].Effect is "allow"; write "Allow" or "Deny"
"Effect": ["Allow"] | Statement[0].Effect must be text

"Principal": "123456789012" | Statement[0].Principal must be "*" or an object such as {"AWS": "123456789012"}
"Principal": {} | Statement[0].Principal is empty
"Principal": {"AWS": []} | Statement[0].Principal.AWS is empty
"Principal": {"aws": "*"} | Statement[0].Principal.aws is unknown; expected AWS, Service, Federated
"Principal": {"CanonicalUser": "79a59df9"} | Statement[0].Principal.CanonicalUser is unknown; expected AWS, Service, Federated
"Principal": {"AWS": 123456789012} | Statement[0].Principal.AWS must be text
"Principal": {"AWS": "1234"} | Statement[0].Principal.AWS is "1234"; write "*", an account's 12 digits, or arn:aws:iam::123456789012:user/ and the name of an access key
"Principal": {"AWS": ["*", "arn:aws:iam::123456789012:user/*"]} | Statement[0].Principal.AWS[1] is "arn:aws:iam::123456789012:user/*"; write "*", an account's 12 digits, or arn:aws:iam::123456789012:user/ and the name of an access key
"Principal": {"AWS": "arn:aws:iam::123456789012:role/backup"} | Statement[0].Principal.AWS is "arn:aws:iam::123456789012:role/backup"; write "*", an account's 12 digits, or arn:aws:iam::123456789012:user/ and the name of an access key
"Principal": "*", "NotPrincipal": "*" | Statement[0].NotPrincipal cannot be combined with Principal
"Effect": "Allow", "NotPrincipal": {"AWS": "123456789012"} | Statement[0].NotPrincipal would allow everyone else; list the allowed callers in Principal

"Action": [] | Statement[0].Action is empty
"Action": "GetObject" | Statement[0].Action is "GetObject", which is not a bucket or object action; write one such as "s3:GetObject"
"Action": ["s3:GetObject", "s3:HeadObject"] | Statement[0].Action[1] is "s3:HeadObject", which is not a bucket or object action; write one such as "s3:GetObject"
"Action": "ec2:*" | Statement[0].Action is "ec2:*", which is not a bucket or object action; write one such as "s3:GetObject"
"Action": "s3:ListAllMyBuckets" | Statement[0].Action is "s3:ListAllMyBuckets", which is not a bucket or object action; write one such as "s3:GetObject"
"NotAction": "s3:Head*" | Statement[0].NotAction is "s3:Head*", which is not a bucket or object action; write one such as "s3:GetObject"
"Action": "*", "NotAction": "*" | Statement[0].NotAction cannot be combined with Action

"Resource": [] | Statement[0].Resource is empty
"Resource": "*" | Statement[0].Resource is "*"; write "arn:aws:s3:::photos" for the bucket, or "arn:aws:s3:::photos/*" for its objects
"Resource": "arn:aws:s3:::phones/*" | Statement[0].Resource is "arn:aws:s3:::phones/*"; write "arn:aws:s3:::photos" for the bucket, or "arn:aws:s3:::photos/*" for its objects
"Resource": "arn:aws:s3:::photos2" | Statement[0].Resource is "arn:aws:s3:::photos2"; write "arn:aws:s3:::photos" for the bucket, or "arn:aws:s3:::photos/*" for its objects
"Resource": "arn:aws:s3:::phones*" | Statement[0].Resource is "arn:aws:s3:::phones*"; write "arn:aws:s3:::photos" for the bucket, or "arn:aws:s3:::photos/*" for its objects
"Resource": "arn:aws:s3:::?" | Statement[0].Resource is "arn:aws:s3:::?"; write "arn:aws:s3:::photos" for the bucket, or "arn:aws:s3:::photos/*" for its objects
"NotResource": "arn:aws:s3:::phones" | Statement[0].NotResource is "arn:aws:s3:::phones"; write "arn:aws:s3:::photos" for the bucket, or "arn:aws:s3:::photos/*" for its objects
"Resource": "arn:aws:s3:::photos/${aws:username" | Statement[0].Resource has a variable "aws:username"; write one such as "${aws:username}" or "${aws:username, 'nobody'}"
"Resource": "arn:aws:s3:::photos/${}" | Statement[0].Resource has a variable ""; write one such as "${aws:username}" or "${aws:username, 'nobody'}"
"Resource": "arn:aws:s3:::photos/${aws:username, nobody}" | Statement[0].Resource has a variable "aws:username, nobody"; write one such as "${aws:username}" or "${aws:username, 'nobody'}"
"Resource": "arn:aws:s3:::photos/${username}" | Statement[0].Resource has a variable "username"; write one such as "${aws:username}" or "${aws:username, 'nobody'}"
"Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos" | Statement[0].Action contains "s3:GetObject", which applies to none of the resources; buckets are named without a slash, their objects with one
"Action": "s3:GetObject", "Resource": "arn:aws:s3:::ph?tos" | Statement[0].Action contains "s3:GetObject", which applies to none of the resources; buckets are named without a slash, their objects with one
"Action": ["s3:GetObject", "s3:ListBucket"], "Resource": "arn:aws:s3:::photos/*" | Statement[0].Action contains "s3:ListBucket", which applies to none of the resources; buckets are named without a slash, their objects with one

"Condition": [] | Statement[0].Condition must be an object
"Condition": {"StringEquals": "a"} | Statement[0].Condition.StringEquals must be an object
"Condition": {"StringEqualz": {"s3:prefix": "a"}} | Statement[0].Condition.StringEqualz is not a condition operator; write one such as "StringEquals"
"Condition": {"stringEquals": {"s3:prefix": "a"}} | Statement[0].Condition.stringEquals is not a condition operator; write one such as "StringEquals"
"Condition": {"ForSomeValues:StringEquals": {"s3:prefix": "a"}} | Statement[0].Condition.ForSomeValues:StringEquals is not a condition operator; write one such as "StringEquals"
"Condition": {"NullIfExists": {"s3:prefix": "true"}} | Statement[0].Condition.NullIfExists is not a condition operator; write one such as "StringEquals"
"Condition": {"StringEquals": {"s3:prefixes": "a"}} | Statement[0].Condition.StringEquals.s3:prefixes is not an S3 condition key; write one such as "aws:SourceIp" or "s3:prefix"
"Condition": {"StringEquals": {"s3:ExistingObjectTag/": "a"}} | Statement[0].Condition.StringEquals.s3:ExistingObjectTag/ is not an S3 condition key; write one such as "aws:SourceIp" or "s3:prefix"
"Condition": {"StringEquals": {"kms:ViaService": "a"}} | Statement[0].Condition.StringEquals.kms:ViaService is not an S3 condition key; write one such as "aws:SourceIp" or "s3:prefix"
"Condition": {"StringEquals": {"s3:prefix": {}}} | Statement[0].Condition.StringEquals.s3:prefix must be text, a number, a boolean, or a list of these
"Condition": {"StringEquals": {"s3:prefix": ["a", []]}} | Statement[0].Condition.StringEquals.s3:prefix[1] must be text, a number, a boolean, or a list of these
"Condition": {"NumericEquals": {"s3:max-keys": "ten"}} | Statement[0].Condition.NumericEquals.s3:max-keys is "ten"; write a number
"Condition": {"NumericEquals": {"s3:max-keys": "NaN"}} | Statement[0].Condition.NumericEquals.s3:max-keys is "NaN"; write a number
"Condition": {"DateLessThan": {"aws:CurrentTime": "tomorrow"}} | Statement[0].Condition.DateLessThan.aws:CurrentTime is "tomorrow"; write a date such as "2030-12-31T23:59:59Z"
"Condition": {"Bool": {"aws:SecureTransport": "yes"}} | Statement[0].Condition.Bool.aws:SecureTransport is "yes"; write "true" or "false"
"Condition": {"Null": {"s3:prefix": "a"}} | Statement[0].Condition.Null.s3:prefix is "a"; write "true" or "false"
"Condition": {"BinaryEquals": {"s3:prefix": "?"}} | Statement[0].Condition.BinaryEquals.s3:prefix is "?"; write Base64
"Condition": {"IpAddress": {"aws:SourceIp": "192.0.2.0/33"}} | Statement[0].Condition.IpAddress.aws:SourceIp is "192.0.2.0/33"; write an IP address or a range such as "192.0.2.0/24"
"Condition": {"IpAddress": {"aws:SourceIp": "192.0.2.*"}} | Statement[0].Condition.IpAddress.aws:SourceIp is "192.0.2.*"; write an IP address or a range such as "192.0.2.0/24"
"Condition": {"IpAddress": {"aws:SourceIp": "::ffff:192.0.2.0"}} | Statement[0].Condition.IpAddress.aws:SourceIp is "::ffff:192.0.2.0"; write an IP address or a range such as "192.0.2.0/24"
"Condition": {"ArnLike": {"aws:SourceArn": "photos"}} | Statement[0].Condition.ArnLike.aws:SourceArn is "photos"; write an ARN of six parts such as "arn:aws:s3:::photos"
"#;

fn parse_error(text: &str) -> String {
    match Policy::parse(text, "photos") {
        Ok(_) => "accepted".to_owned(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn invalid_document_is_rejected_with_reason() {
    check(TEXTS, |[text, _]| parse_error(text));
}

#[test]
fn invalid_statement_is_rejected_with_reason() {
    check(STATEMENTS, |[parts, _]| parse_error(&policy("2012-10-17", parts)));
}

#[test]
fn size_limit_ignores_unquoted_white_space() {
    let too_long = "the policy has more than 20480 bytes, or with its white space more than 65536";
    let statement = r#"{"Effect":"Deny","Principal":"*","Action":"*","Resource":"arn:aws:s3:::photos"}"#;
    let with_id = |id: &str| format!(r#"{{"Id":"{id}","Statement":{statement}}}"#);
    let id_bytes_max = POLICY_BYTES_MAX - with_id("").len();
    assert_eq!(parse_error(&(with_id(&"a".repeat(id_bytes_max)) + &" ".repeat(1_000))), "accepted");
    assert_eq!(parse_error(&with_id(&"a".repeat(id_bytes_max + 1))), too_long);
    assert_eq!(parse_error(&with_id(&" ".repeat(id_bytes_max + 1))), too_long);
    assert_eq!(parse_error(&with_id(&format!(r#"\"{}"#, " ".repeat(id_bytes_max - 1)))), too_long);
    assert_eq!(parse_error(&(with_id("") + &" ".repeat(TEXT_BYTES_MAX))), too_long);
}

#[test]
fn deep_nesting_is_rejected() {
    assert!(
        parse_error(&"[".repeat(20_000)).starts_with("the policy cannot be read: recursion limit exceeded")
    );
}
