//! Tests every operator with present, absent and multivalued keys.

use super::*;

const OPERATORS: &str = r#"
{}                                                              | s3:prefix=a           | yes
{"StringEquals": {}}                                            | s3:prefix=a           | yes
{"StringEquals": {"s3:prefix": "a"}}                            | s3:prefix=a           | yes
{"StringEquals": {"S3:Prefix": "a"}}                            | s3:PREFIX=a           | yes
{"StringEquals": {"s3:prefix": "a"}}                            | s3:prefix=A           | no
{"StringEquals": {"s3:prefix": "a*"}}                           | s3:prefix=ab          | no
{"StringEquals": {"s3:prefix": "a*"}}                           | s3:prefix=a*          | yes
{"StringEquals": {"s3:prefix": "a"}}                            |                       | no
{"StringEquals": {"s3:prefix": ""}}                             | s3:prefix=            | yes
{"StringEquals": {"s3:prefix": ""}}                             |                       | no
{"StringEquals": {"s3:prefix": ["a", "b"]}}                     | s3:prefix=b           | yes
{"StringEquals": {"s3:prefix": ["a", "b"]}}                     | s3:prefix=c           | no
{"StringEquals": {"s3:prefix": []}}                             | s3:prefix=c           | no
{"StringEquals": {"s3:prefix": "a", "s3:delimiter": "/"}}       | s3:prefix=a & s3:delimiter=/ | yes
{"StringEquals": {"s3:prefix": "a", "s3:delimiter": "/"}}       | s3:prefix=a           | no
{"StringEquals": {"s3:prefix": "a"}, "Bool": {"aws:SecureTransport": true}} | s3:prefix=a & aws:SecureTransport=false | no
{"StringEquals": {"s3:prefix": "${aws:username}/"}}             | s3:prefix=backup/     | yes
{"StringEquals": {"s3:prefix": "${s3:delimiter, 'none'}"}}      | s3:prefix=none        | yes
{"StringEquals": {"s3:ExistingObjectTag/team": "${aws:PrincipalTag/team}"}} | s3:ExistingObjectTag/team=red & aws:PrincipalTag/team=red | yes
{"StringEquals": {"s3:ExistingObjectTag/team": "${aws:PrincipalTag/team}"}} | s3:ExistingObjectTag/team=red | no
{"StringNotEquals": {"s3:prefix": "a"}}                         | s3:prefix=a           | no
{"StringNotEquals": {"s3:prefix": "a"}}                         | s3:prefix=b           | yes
{"StringNotEquals": {"s3:prefix": "a"}}                         |                       | yes
{"StringNotEquals": {"s3:prefix": ["a", "b"]}}                  | s3:prefix=b           | no
{"StringNotEquals": {"s3:prefix": ["a", "b"]}}                  | s3:prefix=c           | yes
{"StringEqualsIgnoreCase": {"s3:prefix": "Ab"}}                 | s3:prefix=aB          | yes
{"StringEqualsIgnoreCase": {"s3:prefix": "Ab"}}                 | s3:prefix=ac          | no
{"StringNotEqualsIgnoreCase": {"s3:prefix": "Ab"}}              | s3:prefix=aB          | no
{"StringNotEqualsIgnoreCase": {"s3:prefix": "Ab"}}              | s3:prefix=ac          | yes
{"StringLike": {"s3:prefix": "a*/?"}}                           | s3:prefix=abc/d       | yes
{"StringLike": {"s3:prefix": "a*/?"}}                           | s3:prefix=abc/        | no
{"StringLike": {"s3:prefix": "${aws:username}/*"}}              | s3:prefix=backup/a    | yes
{"StringLike": {"s3:prefix": "a${*}"}}                          | s3:prefix=ab          | no
{"StringNotLike": {"s3:prefix": "a*"}}                          | s3:prefix=ab          | no
{"StringNotLike": {"s3:prefix": "a*"}}                          | s3:prefix=b           | yes
{"StringNotLike": {"s3:prefix": "a*"}}                          |                       | yes

{"NumericEquals": {"s3:max-keys": 10}}                          | s3:max-keys=10        | yes
{"NumericEquals": {"s3:max-keys": "10"}}                        | s3:max-keys=10.0      | yes
{"NumericEquals": {"s3:max-keys": "10"}}                        | s3:max-keys=11        | no
{"NumericEquals": {"s3:max-keys": "10"}}                        | s3:max-keys=ten       | no
{"NumericEquals": {"s3:max-keys": "10"}}                        |                       | no
{"NumericNotEquals": {"s3:max-keys": "10"}}                     | s3:max-keys=10        | no
{"NumericNotEquals": {"s3:max-keys": "10"}}                     | s3:max-keys=11        | yes
{"NumericNotEquals": {"s3:max-keys": "10"}}                     |                       | yes
{"NumericLessThan": {"s3:TlsVersion": 1.2}}                     | s3:TlsVersion=1.1     | yes
{"NumericLessThan": {"s3:TlsVersion": 1.2}}                     | s3:TlsVersion=1.2     | no
{"NumericLessThanEquals": {"s3:max-keys": "10"}}                | s3:max-keys=10        | yes
{"NumericLessThanEquals": {"s3:max-keys": "10"}}                | s3:max-keys=11        | no
{"NumericGreaterThan": {"s3:signatureAge": "600000"}}           | s3:signatureAge=600001 | yes
{"NumericGreaterThan": {"s3:signatureAge": "600000"}}           | s3:signatureAge=600000 | no
{"NumericGreaterThan": {"s3:max-keys": "10"}}                   | s3:max-keys=000000000000000000000000000000000000000000000000000000000000000000000011 | yes
{"NumericGreaterThanEquals": {"s3:max-keys": "-10"}}            | s3:max-keys=-10       | yes
{"NumericGreaterThanEquals": {"s3:max-keys": "-10"}}            | s3:max-keys=-11       | no

{"DateEquals": {"aws:CurrentTime": "2030-01-02T00:00:00Z"}}     | aws:CurrentTime=2030-01-02T01:00:00+01:00 | yes
{"DateEquals": {"aws:CurrentTime": "2030-01-02"}}               | aws:CurrentTime=2030-01-02T00:00:00Z | yes
{"DateEquals": {"aws:CurrentTime": "1893542400"}}               | aws:CurrentTime=2030-01-02T00:00:00Z | yes
{"DateEquals": {"aws:EpochTime": "2030-01-02T00:00:00Z"}}       | aws:EpochTime=1893542400 | yes
{"DateEquals": {"aws:CurrentTime": "2030-01-02"}}               |                       | no
{"DateNotEquals": {"aws:CurrentTime": "2030-01-02"}}            | aws:CurrentTime=2030-01-02T00:00:00Z | no
{"DateNotEquals": {"aws:CurrentTime": "2030-01-02"}}            |                       | yes
{"DateLessThan": {"aws:CurrentTime": "2030-01-02T00:00:00Z"}}   | aws:CurrentTime=2030-01-01T23:59:59.999Z | yes
{"DateLessThan": {"aws:CurrentTime": "2030-01-02T00:00:00Z"}}   | aws:CurrentTime=2030-01-02T00:00:00Z | no
{"DateLessThanEquals": {"aws:CurrentTime": "2030-01-02T00:00Z"}} | aws:CurrentTime=2030-01-02T00:00:00Z | yes
{"DateGreaterThan": {"aws:CurrentTime": "2030-01-02T00:00:00Z"}} | aws:CurrentTime=2030-01-02T00:00:01Z | yes
{"DateGreaterThan": {"aws:CurrentTime": "2030-01-02T00:00:00Z"}} | aws:CurrentTime=2030-01-02T00:00:00Z | no
{"DateGreaterThanEquals": {"aws:CurrentTime": "2030-01-02T00:00:00Z"}} | aws:CurrentTime=2030-01-02T00:00:00Z | yes
{"DateGreaterThanEquals": {"aws:CurrentTime": "2030-01-02T00:00:00Z"}} | aws:CurrentTime=2030-01-01T00:00:00Z | no

{"Bool": {"aws:SecureTransport": false}}                        | aws:SecureTransport=false | yes
{"Bool": {"aws:SecureTransport": "False"}}                      | aws:SecureTransport=false | yes
{"Bool": {"aws:SecureTransport": "false"}}                      | aws:SecureTransport=true  | no
{"Bool": {"aws:SecureTransport": "false"}}                      |                       | no
{"BinaryEquals": {"s3:prefix": "Y2F0"}}                         | s3:prefix=cat         | yes
{"BinaryEquals": {"s3:prefix": "Y2F0"}}                         | s3:prefix=dog         | no

{"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}                 | aws:SourceIp=192.0.2.255 | yes
{"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}                 | aws:SourceIp=192.0.3.0 | no
{"IpAddress": {"aws:SourceIp": "192.0.2.7/24"}}                 | aws:SourceIp=192.0.2.1 | yes
{"IpAddress": {"aws:SourceIp": "192.0.2.7"}}                    | aws:SourceIp=192.0.2.7 | yes
{"IpAddress": {"aws:SourceIp": "192.0.2.7"}}                    | aws:SourceIp=192.0.2.6 | no
{"IpAddress": {"aws:SourceIp": "192.0.2.7"}}                    | aws:SourceIp=::ffff:192.0.2.7 | yes
{"IpAddress": {"aws:SourceIp": "0.0.0.0/0"}}                    | aws:SourceIp=192.0.2.7 | yes
{"IpAddress": {"aws:SourceIp": "0.0.0.0/0"}}                    | aws:SourceIp=2001:db8::1 | no
{"IpAddress": {"aws:SourceIp": "::/0"}}                         | aws:SourceIp=192.0.2.7 | no
{"IpAddress": {"aws:SourceIp": "2001:DB8:1::/48"}}              | aws:SourceIp=2001:db8:1:2::3 | yes
{"IpAddress": {"aws:SourceIp": "2001:DB8:1::/48"}}              | aws:SourceIp=2001:db8:2::3 | no
{"IpAddress": {"aws:SourceIp": ["192.0.2.0/24", "2001:db8::1"]}} | aws:SourceIp=2001:db8::1 | yes
{"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}                 |                       | no
{"NotIpAddress": {"aws:SourceIp": ["192.0.2.0/24", "198.51.100.0/24"]}} | aws:SourceIp=198.51.100.1 | no
{"NotIpAddress": {"aws:SourceIp": ["192.0.2.0/24", "198.51.100.0/24"]}} | aws:SourceIp=203.0.113.1 | yes
{"NotIpAddress": {"aws:SourceIp": "192.0.2.0/24"}}              |                       | yes

{"ArnEquals": {"aws:PrincipalArn": "arn:aws:iam::123456789012:user/backup"}} |          | yes
{"ArnLike": {"aws:PrincipalArn": "arn:aws:iam::*:user/back*"}}  |                       | yes
{"ArnEquals": {"aws:PrincipalArn": "arn:aws:iam::*:user/back*"}} |                      | yes
{"ArnLike": {"aws:PrincipalArn": "arn:aws:iam::123456789012:user/upload"}} |            | no
{"ArnLike": {"aws:SourceArn": "arn:aws:s3:::photos:*"}}         | aws:SourceArn=arn:aws:s3:::photos:a:b | yes
{"ArnLike": {"aws:SourceArn": "arn:aws:s3:*:*"}}                | aws:SourceArn=arn:aws:s3:::photos | refused
{"ArnLike": {"aws:SourceArn": "arn:aws:*:::photos"}}            | aws:SourceArn=arn:aws:s3:a:b:photos | no
{"ArnLike": {"aws:SourceArn": "arn:aws:s3:::*"}}                | aws:SourceArn=photos  | no
{"ArnLike": {"aws:SourceArn": "arn:aws:iam::${aws:PrincipalAccount}:*"}} | aws:SourceArn=arn:aws:iam::123456789012:a | yes
{"ArnLike": {"aws:SourceArn": "${aws:PrincipalArn}"}}           | aws:SourceArn=arn:aws:iam::123456789012:user/backup | yes
{"ArnNotEquals": {"aws:PrincipalArn": "arn:aws:iam::123456789012:user/backup"}} |       | no
{"ArnNotLike": {"aws:PrincipalArn": "arn:aws:iam::*:user/up*"}} |                       | yes
{"ArnNotLike": {"aws:SourceArn": "arn:aws:s3:::*"}}             |                       | yes

{"Null": {"s3:prefix": true}}                                   |                       | yes
{"Null": {"s3:prefix": "true"}}                                 | s3:prefix=            | no
{"Null": {"s3:prefix": "false"}}                                | s3:prefix=a           | yes
{"Null": {"s3:prefix": "false"}}                                |                       | no
{"ForAllValues:Null": {"s3:prefix": "false"}}                   |                       | no
"#;

const ABSENT_AND_MULTIVALUED: &str = r#"
{"StringEqualsIfExists": {"s3:prefix": "a"}}                    |                       | yes
{"StringEqualsIfExists": {"s3:prefix": "a"}}                    | s3:prefix=a           | yes
{"StringEqualsIfExists": {"s3:prefix": "a"}}                    | s3:prefix=b           | no
{"StringNotLikeIfExists": {"s3:prefix": "a*"}}                  |                       | yes
{"StringNotLikeIfExists": {"s3:prefix": "a*"}}                  | s3:prefix=ab          | no
{"NumericLessThanIfExists": {"s3:max-keys": 10}}                |                       | yes
{"DateLessThanIfExists": {"aws:TokenIssueTime": "2030-01-02"}}  |                       | yes
{"BoolIfExists": {"aws:MultiFactorAuthPresent": false}}         |                       | yes
{"BoolIfExists": {"aws:MultiFactorAuthPresent": false}}         | aws:MultiFactorAuthPresent=true | no
{"BinaryEqualsIfExists": {"s3:prefix": "Y2F0"}}                 |                       | yes
{"IpAddressIfExists": {"aws:SourceIp": "192.0.2.0/24"}}         |                       | yes
{"ArnLikeIfExists": {"aws:SourceArn": "arn:aws:s3:::photos"}}   |                       | yes

{"StringEquals": {"s3:RequestObjectTagKeys": "a"}}              | s3:RequestObjectTagKeys=b & s3:RequestObjectTagKeys=a | yes
{"StringNotEquals": {"s3:RequestObjectTagKeys": "a"}}           | s3:RequestObjectTagKeys=b & s3:RequestObjectTagKeys=a | no
{"StringEquals": {"s3:prefix": "${s3:RequestObjectTagKeys}"}}   | s3:prefix=a & s3:RequestObjectTagKeys=a & s3:RequestObjectTagKeys=b | no

{"ForAllValues:StringEquals": {"s3:RequestObjectTagKeys": ["a", "b"]}}   | s3:RequestObjectTagKeys=a & s3:RequestObjectTagKeys=b | yes
{"ForAllValues:StringEquals": {"s3:RequestObjectTagKeys": ["a", "b"]}}   | s3:RequestObjectTagKeys=a & s3:RequestObjectTagKeys=c | no
{"ForAllValues:StringEquals": {"s3:RequestObjectTagKeys": ["a", "b"]}}   |              | yes
{"ForAllValues:StringNotLike": {"s3:RequestObjectTagKeys": "a*"}}        | s3:RequestObjectTagKeys=b & s3:RequestObjectTagKeys=c | yes
{"ForAllValues:StringNotLike": {"s3:RequestObjectTagKeys": "a*"}}        | s3:RequestObjectTagKeys=b & s3:RequestObjectTagKeys=ab | no
{"ForAllValues:StringNotLike": {"s3:RequestObjectTagKeys": "a*"}}        |              | yes
{"ForAnyValue:StringEquals": {"s3:RequestObjectTagKeys": ["a", "b"]}}    | s3:RequestObjectTagKeys=b & s3:RequestObjectTagKeys=c | yes
{"ForAnyValue:StringEquals": {"s3:RequestObjectTagKeys": ["a", "b"]}}    | s3:RequestObjectTagKeys=c | no
{"ForAnyValue:StringEquals": {"s3:RequestObjectTagKeys": ["a", "b"]}}    |              | no
{"ForAnyValue:StringNotEquals": {"s3:RequestObjectTagKeys": ["a", "b"]}} | s3:RequestObjectTagKeys=a & s3:RequestObjectTagKeys=c | yes
{"ForAnyValue:StringNotEquals": {"s3:RequestObjectTagKeys": ["a", "b"]}} | s3:RequestObjectTagKeys=a & s3:RequestObjectTagKeys=b | no
{"ForAnyValue:StringNotEquals": {"s3:RequestObjectTagKeys": ["a", "b"]}} |              | no
{"ForAnyValue:StringEqualsIfExists": {"s3:RequestObjectTagKeys": "a"}}   |              | yes
"#;

/// Evaluates a condition for the access key `backup`. Returns `refused` if the condition is invalid.
fn evaluate([condition, values, _]: [&str; 3]) -> String {
    let policy = policy("2012-10-17", &format!(r#""Condition": {condition}"#));
    if Policy::parse(&policy, "photos").is_err() {
        return "refused".to_owned();
    }
    let request = Request {
        principal: principal("backup of 123456789012"),
        action: "s3:ListBucket",
        bucket: "photos",
        key: None,
        context: &context(values),
    };
    statement_matches(&policy, &request)
}

#[test]
fn operators_compare_values() {
    check(OPERATORS, evaluate);
}

#[test]
fn absent_and_multivalued_keys_follow_aws() {
    check(ABSENT_AND_MULTIVALUED, evaluate);
}

#[test]
fn conditions_of_2008_have_no_variables() {
    let policy = policy("2008-10-17", r#""Condition": {"StringLike": {"s3:prefix": "${aws:username}*"}}"#);
    let matches_prefix = |prefix: &str| {
        let context = Context::from_iter([("s3:prefix", prefix)]);
        let principal = principal("backup of 123456789012");
        statement_matches(
            &policy,
            &Request { principal, action: "s3:ListBucket", bucket: "photos", key: None, context: &context },
        )
    };
    assert_eq!(matches_prefix("backup/"), "no");
    assert_eq!(matches_prefix("${aws:username}/"), "yes");
}
