//! Lifecycle rules and the `x-amz-expiration` header.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn invalid_or_ambiguous_rules_are_rejected() {
    let owner = Owner::new().await;
    let enabled = "<Status>Enabled</Status>";
    let match_all = "<Filter><Prefix></Prefix></Filter>";
    let expire_after_day = "<Expiration><Days>1</Days></Expiration>";
    let tag = "<Filter><Tag><Key>a</Key><Value>1</Value></Tag></Filter>";
    let noncurrent =
        "<NoncurrentDays>1</NoncurrentDays><NewerNoncurrentVersions>-1</NewerNoncurrentVersions>";
    let logs = "<Prefix>logs/</Prefix>";
    let large = "<ObjectSizeGreaterThan>9</ObjectSizeGreaterThan>";
    let upload = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation>\
                  </AbortIncompleteMultipartUpload>";
    for (rule, status) in [
        (format!("{enabled}{match_all}{expire_after_day}"), 200),
        (format!("<Status>enabled</Status>{match_all}{expire_after_day}"), 400),
        (format!("<ID>{}</ID>{enabled}{match_all}{expire_after_day}", "a".repeat(256)), 400),
        (
            format!(
                "{enabled}<Filter><ObjectSizeLessThan>-1</ObjectSizeLessThan></Filter>{expire_after_day}"
            ),
            400,
        ),
        (
            format!(
                "{enabled}{match_all}<NoncurrentVersionExpiration>{noncurrent}</NoncurrentVersionExpiration>"
            ),
            400,
        ),
        (format!("{enabled}{match_all}<Expiration><Date>2030-01-01T10:00:00Z</Date></Expiration>"), 400),
        (format!("{enabled}{tag}{expire_after_day}"), 200),
        (format!("{enabled}{match_all}{upload}"), 200),
        (format!("{enabled}{tag}{upload}"), 400),
        (format!("{enabled}<Filter>{large}</Filter>{upload}"), 400),
        (format!("{enabled}{match_all}<NoncurrentVersionExpiration></NoncurrentVersionExpiration>"), 400),
        (format!("{enabled}{expire_after_day}"), 200),
        (format!("{enabled}<Fliter>{logs}</Fliter>{expire_after_day}"), 400),
        (format!("{enabled}{logs}{expire_after_day}"), 200),
        (format!("{enabled}<Prefix></Prefix><Filter>{logs}</Filter>{expire_after_day}"), 400),
        (format!("{enabled}<Filter><And>{logs}{large}</And></Filter>{expire_after_day}"), 200),
        (
            format!("{enabled}<Filter><Prefix></Prefix><And>{logs}{large}</And></Filter>{expire_after_day}"),
            400,
        ),
        (format!("{enabled}<Filter><Prefix><![CDATA[logs/]]></Prefix></Filter>{expire_after_day}"), 400),
    ] {
        let response = owner.send("PUT", "?lifecycle", &[], &one_rule(&rule)).await;
        assert_eq!(response.status, status, "{rule}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_carry_expiration_header() {
    let owner = Owner::new().await;
    let rule = "<ID>at the end</ID><Status>Enabled</Status><Filter><Prefix>logs/</Prefix></Filter>\
                <Expiration><Date>2100-01-01T00:00:00Z</Date></Expiration>";
    assert_eq!(owner.send("PUT", "?lifecycle", &[], &one_rule(rule)).await.status, 200);
    for (key, expected) in [
        ("/logs/a", "expiry-date=\"Fri, 01 Jan 2100 00:00:00 GMT\", rule-id=\"at%20the%20end\""),
        ("/other", ""),
    ] {
        for method in ["PUT", "GET", "HEAD"] {
            let response = owner.send(method, key, &[], "").await;
            assert_eq!(response.header("x-amz-expiration"), expected, "{method} {key}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_rule_ids_are_unique() {
    let owner = Owner::new().await;
    let rule = "<Status>Enabled</Status><Filter></Filter><Expiration><Days>1</Days></Expiration>";
    // The second round resubmits the rules with their generated IDs, preceded by a new rule.
    let mut rules = one_rule(&format!("{rule}</Rule><Rule>{rule}"));
    for count in [2, 3] {
        let response = owner.send("PUT", "?lifecycle", &[], &rules).await;
        assert_eq!(response.status, 200, "{}", response.text);
        let configuration = owner.send("GET", "?lifecycle", &[], "").await.text;
        assert_eq!(configuration.matches("<ID>").count(), count, "{configuration}");
        rules = configuration.replacen("<Rule>", &format!("<Rule>{rule}</Rule><Rule>"), 1);
    }
}
