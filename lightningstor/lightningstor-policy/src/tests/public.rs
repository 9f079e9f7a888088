//! Tests which policies Block Public Access considers public.

use super::*;

const POLICIES: &str = r#"
"Principal": "*"                                                                        | public
"Principal": {"AWS": "*"}                                                               | public
"Principal": {"AWS": ["123456789012", "*"]}                                             | public
"Principal": {"AWS": "123456789012"}                                                    | not public
"Principal": {"Service": "logging.s3.amazonaws.com"}                                    | not public
"Effect": "Deny", "Principal": "*"                                                      | not public
"Condition": {"StringEquals": {"s3:prefix": "a"}}                                       | public
"Condition": {"Bool": {"aws:SecureTransport": "true"}}                                  | public
"Condition": {"StringLike": {"aws:Referer": "https://photos.example/*"}}                | public
"Condition": {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}                            | not public
"Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}                              | not public
"Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/7"}}                              | public
"Condition": {"IpAddress": {"aws:SourceIp": "0.0.0.0/0"}}                               | public
"Condition": {"IpAddress": {"aws:SourceIp": ["192.0.2.0/24", "0.0.0.0/1"]}}             | public
"Condition": {"IpAddress": {"aws:SourceIp": "2001:db8::/32"}}                           | not public
"Condition": {"IpAddress": {"aws:SourceIp": "2001:db8::/31"}}                           | public
"Condition": {"NotIpAddress": {"aws:SourceIp": "192.0.2.0/24"}}                         | public
"Condition": {"IpAddressIfExists": {"aws:SourceIp": "192.0.2.0/24"}}                    | public
"Condition": {"StringEquals": {"aws:SourceVpc": "vpc-1"}}                               | not public
"Condition": {"StringEquals": {"AWS:SOURCEVPC": "vpc-1"}}                               | not public
"Condition": {"StringEquals": {"aws:SourceVpc": "${aws:username}"}}                     | public
"Condition": {"StringEquals": {"aws:SourceVpc": ["vpc-1", "vpc-2"]}}                    | not public
"Condition": {"StringLike": {"aws:SourceVpce": "vpce-1"}}                               | not public
"Condition": {"StringLike": {"aws:SourceVpce": "vpce-*"}}                               | public
"Condition": {"StringNotEquals": {"aws:SourceVpc": "vpc-1"}}                            | public
"Condition": {"ForAllValues:StringEquals": {"aws:PrincipalOrgID": "o-1"}}               | public
"Condition": {"ForAnyValue:StringEquals": {"aws:PrincipalOrgID": "o-1"}}                | not public
"Condition": {"Null": {"aws:SourceVpc": "false"}}                                       | public
"Condition": {"ArnLike": {"aws:SourceArn": "arn:aws:s3:::photos"}}                      | not public
"Condition": {"ArnLike": {"aws:SourceArn": "arn:aws:s3:::*"}}                           | public
"Condition": {"StringEquals": {"aws:PrincipalAccount": "123456789012"}}                 | not public
"Condition": {"StringEquals": {"aws:username": "backup"}}                               | public
"Condition": {"StringEquals": {"s3:DataAccessPointAccount": "123456789012"}}            | not public
"Condition": {"StringEquals": {"s3:prefix": "a", "aws:SourceVpc": "vpc-1"}}             | not public
"#;

#[test]
fn unrestricted_wildcard_principal_is_public() {
    check(POLICIES, |[parts, _]| {
        let effect = if parts.contains("Effect") { "" } else { r#""Effect": "Allow", "# };
        let policy = policy("2012-10-17", &format!("{effect}{parts}"));
        let policy = Policy::parse(&policy, "photos").unwrap_or_else(|error| panic!("{error}: {policy}"));
        if policy.is_public() { "public" } else { "not public" }.to_owned()
    });
}
