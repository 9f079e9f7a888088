//! Tests matching of principals, actions and resources.

use super::*;

const PRINCIPALS: &str = r#"
"Principal": "*"                                                          | anonymous              | yes
"Principal": "*"                                                          | backup of 123456789012 | yes
"Principal": {"AWS": "*"}                                                 | anonymous              | yes
"Principal": {"AWS": "*"}                                                 | backup of 123456789012 | yes
"Principal": {"AWS": "123456789012"}                                      | backup of 123456789012 | yes
"Principal": {"AWS": "123456789012"}                                      | backup of 210987654321 | no
"Principal": {"AWS": "123456789012"}                                      | anonymous              | no
"Principal": {"AWS": "arn:aws:iam::123456789012:root"}                    | backup of 123456789012 | yes
"Principal": {"AWS": "arn:aws:iam::123456789012:root"}                    | backup of 210987654321 | no
"Principal": {"AWS": "arn:aws:iam::123456789012:user/backup"}             | backup of 123456789012 | yes
"Principal": {"AWS": "arn:aws:iam::123456789012:user/backup"}             | Backup of 123456789012 | no
"Principal": {"AWS": "arn:aws:iam::123456789012:user/backup"}             | backup of 210987654321 | no
"Principal": {"AWS": "arn:aws:iam::123456789012:user/backup"}             | anonymous              | no
"Principal": {"AWS": "arn:aws:iam::123456789012:user/ops/backup"}         | ops/backup of 123456789012 | yes
"Principal": {"AWS": ["210987654321", "123456789012"]}                    | backup of 123456789012 | yes
"Principal": {"AWS": ["210987654321", "123456789012"]}                    | backup of 210987654321 | yes
"Principal": {"Service": "logging.s3.amazonaws.com"}                      | backup of 123456789012 | no
"Principal": {"Service": ["a.amazonaws.com"], "AWS": "*"}                 | anonymous              | yes
"Principal": {"Federated": "cognito-identity.amazonaws.com"}              | anonymous              | no
"NotPrincipal": {"AWS": "arn:aws:iam::123456789012:user/backup"}          | backup of 123456789012 | no
"NotPrincipal": {"AWS": "arn:aws:iam::123456789012:user/backup"}          | upload of 123456789012 | yes
"NotPrincipal": {"AWS": "arn:aws:iam::123456789012:user/backup"}          | anonymous              | yes
"NotPrincipal": {"AWS": ["arn:aws:iam::123456789012:user/backup", "123456789012"]} | backup of 123456789012 | no
"NotPrincipal": {"AWS": ["arn:aws:iam::123456789012:user/backup", "123456789012"]} | upload of 123456789012 | yes
"NotPrincipal": {"AWS": "123456789012"}                                   | backup of 123456789012 | yes
"NotPrincipal": "*"                                                       | anonymous              | no
"#;

#[test]
fn statement_matches_listed_principals() {
    check(PRINCIPALS, |[parts, caller, _]| {
        let context = Context::default();
        let request = Request {
            principal: principal(caller),
            action: "s3:GetObject",
            bucket: "photos",
            key: Some("cat.jpg"),
            context: &context,
        };
        statement_matches(&policy("2012-10-17", parts), &request)
    });
}

const ACTIONS: &str = r#"
"Action": "*"                                    | s3:GetObject        | yes
"Action": "s3:*"                                 | s3:GetObject        | yes
"Action": "s3:GetObject"                         | s3:GetObject        | yes
"Action": "s3:GetObject"                         | s3:GetObjectVersion | no
"Action": "s3:getobject"                         | s3:GetObject        | yes
"Action": "S3:GETOBJECT"                         | s3:GetObject        | yes
"Action": "s3:GetObject*"                        | s3:GetObjectVersion | yes
"Action": "s3:*Object"                           | s3:PutObject        | yes
"Action": "s3:*Object"                           | s3:PutObjectAcl     | no
"Action": "s3:?etObject"                         | s3:GetObject        | yes
"Action": "s3:?etObject"                         | s3:PutObject        | no
"Action": ["s3:GetObject", "s3:PutObject"]       | s3:PutObject        | yes
"Action": ["s3:GetObject", "s3:PutObject"]       | s3:DeleteObject     | no
"NotAction": "s3:GetObject"                      | s3:GetObject        | no
"NotAction": "s3:GetObject"                      | s3:PutObject        | yes
"NotAction": ["s3:Get*", "s3:List*"]             | s3:ListBucket       | no
"NotAction": ["s3:Get*", "s3:List*"]             | s3:PutObject        | yes
"#;

#[test]
fn statement_matches_listed_actions() {
    check(ACTIONS, |[parts, action, _]| {
        let context = Context::default();
        let request = Request {
            principal: Principal::Anonymous,
            action,
            bucket: "photos",
            key: Some("cat.jpg"),
            context: &context,
        };
        statement_matches(&policy("2012-10-17", parts), &request)
    });
}

/// The key is `-` for the bucket itself. The caller is the access key `backup`.
const RESOURCES: &str = r#"
2012-10-17 | "Resource": "arn:aws:s3:::photos"                               | -                 | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos"                               | cat.jpg           | no
2012-10-17 | "Resource": "arn:aws:s3:::photos/*"                             | -                 | no
2012-10-17 | "Resource": "arn:aws:s3:::photos/*"                             | a/b/cat.jpg       | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/cat.jpg"                       | cat.jpg           | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/cat.jpg"                       | Cat.jpg           | no
2012-10-17 | "Resource": "arn:aws:s3:::photos/cat.jpg"                       | cat.jpg.bak       | no
2012-10-17 | "Resource": "arn:aws:s3:::photos/*/cat.jpg"                     | a/b/cat.jpg       | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/cat-?.jpg"                     | cat-1.jpg         | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/cat-?.jpg"                     | cat-12.jpg        | no
2012-10-17 | "Resource": "arn:aws:s3:::*"                                    | -                 | yes
2012-10-17 | "Resource": "arn:aws:s3:::*"                                    | a/cat.jpg         | yes
2012-10-17 | "Resource": "arn:aws:s3:::*/*"                                  | -                 | no
2012-10-17 | "Resource": "arn:aws:s3:::*/*"                                  | cat.jpg           | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos*"                              | -                 | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos*"                              | cat.jpg           | yes
2012-10-17 | "Resource": "arn:aws:s3:::ph*/cat.jpg"                          | a/cat.jpg         | yes
2012-10-17 | "Resource": "arn:aws:s3:::ph*/cat.jpg"                          | dog.jpg           | no
2012-10-17 | "Resource": "arn:aws:s3:::ph?tos"                               | -                 | yes
2012-10-17 | "Resource": "arn:aws:s3:::ph?tos"                               | cat.jpg           | no
2012-10-17 | "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/a/*"]  | -                 | yes
2012-10-17 | "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/a/*"]  | a/cat.jpg         | yes
2012-10-17 | "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/a/*"]  | b/cat.jpg         | no
2012-10-17 | "NotResource": "arn:aws:s3:::photos/a/*"                        | a/cat.jpg         | no
2012-10-17 | "NotResource": "arn:aws:s3:::photos/a/*"                        | b/cat.jpg         | yes
2012-10-17 | "NotResource": "arn:aws:s3:::photos/a/*"                        | -                 | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/${aws:username}/*"             | backup/cat.jpg    | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/${AWS:UserName}/*"             | backup/cat.jpg    | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/${aws:username}/*"             | upload/cat.jpg    | no
2012-10-17 | "Resource": "arn:aws:s3:::photos/${aws:PrincipalAccount}/*"     | 123456789012/a    | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/${aws:PrincipalTag/team}/*"    | /cat.jpg          | no
2012-10-17 | "Resource": "arn:aws:s3:::photos/${aws:PrincipalTag/team, 'none'}/*" | none/cat.jpg | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/${aws:username,'none'}/*"      | backup/cat.jpg    | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/${aws:PrincipalTag/team, ''}/*" | /cat.jpg         | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/a${*}b"                        | a*b               | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/a${*}b"                        | a-b               | no
2012-10-17 | "Resource": "arn:aws:s3:::photos/a${?}b"                        | a?b               | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/a${?}b"                        | a-b               | no
2012-10-17 | "Resource": "arn:aws:s3:::photos/${$}{aws:username}"            | ${aws:username}   | yes
2012-10-17 | "Resource": "arn:aws:s3:::photos/a$b"                           | a$b               | yes
2008-10-17 | "Resource": "arn:aws:s3:::photos/${aws:username}/*"             | backup/cat.jpg    | no
2008-10-17 | "Resource": "arn:aws:s3:::photos/${aws:username}/*"             | ${aws:username}/a | yes
"#;

#[test]
fn statement_matches_listed_resources() {
    check(RESOURCES, |[version, parts, key, _]| {
        let context = Context::default();
        let request = Request {
            principal: principal("backup of 123456789012"),
            action: "s3:GetObject",
            bucket: "photos",
            key: Some(key).filter(|key| *key != "-"),
            context: &context,
        };
        statement_matches(&policy(version, parts), &request)
    });
}

#[test]
fn variable_values_are_literal() {
    let policy = policy("2012-10-17", r#""Resource": "arn:aws:s3:::photos/${aws:username}/*""#);
    let context = Context::default();
    let request = |name, key| Request {
        principal: Principal::AccessKey { account: "123456789012", name },
        action: "s3:GetObject",
        bucket: "photos",
        key: Some(key),
        context: &context,
    };
    assert_eq!(statement_matches(&policy, &request("*", "backup/cat.jpg")), "no");
    assert_eq!(statement_matches(&policy, &request("*", "*/cat.jpg")), "yes");
    assert_eq!(statement_matches(&policy, &request("${aws:username}", "backup/cat.jpg")), "no");
    let anonymous = Request { principal: Principal::Anonymous, ..request("", "/cat.jpg") };
    assert_eq!(statement_matches(&policy, &anonymous), "no");
}

#[test]
fn deny_overrides_allow_and_no_match_is_silent() {
    let statement = |effect: &str, action: &str| {
        let resources = r#"["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"]"#;
        format!(
            r#"{{"Effect": "{effect}", "Principal": "*", "Action": "{action}", "Resource": {resources}}}"#
        )
    };
    let allow = statement("Allow", "s3:Get*");
    let deny = statement("Deny", "s3:GetObjectAcl");
    for statements in [format!("[{allow}, {deny}]"), format!("[{deny}, {allow}]")] {
        let policy = Policy::parse(&format!(r#"{{"Statement": {statements}}}"#), "photos").unwrap();
        let context = Context::default();
        let request = |bucket, action| Request {
            principal: Principal::Anonymous,
            action,
            bucket,
            key: Some("cat.jpg"),
            context: &context,
        };
        assert_eq!(policy.decide(&request("photos", "s3:GetObject")), Decision::Allow);
        assert_eq!(policy.decide(&request("photos", "s3:GetObjectAcl")), Decision::Deny);
        assert_eq!(policy.decide(&request("photos", "s3:PutObject")), Decision::Silent);
        assert_eq!(policy.decide(&request("phones", "s3:GetObject")), Decision::Silent);
        assert_eq!(policy.decide(&request("phones", "s3:GetObjectAcl")), Decision::Silent);
    }
}
