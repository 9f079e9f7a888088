//! Setting and reading back bucket configurations.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn object_ownership_is_enforced_until_it_is_changed() {
    let owner = Owner::new().await;
    let controls = |value: &str| {
        format!(
            "<OwnershipControls><Rule><ObjectOwnership>{value}</ObjectOwnership></Rule></OwnershipControls>"
        )
    };
    for (method, data, status, expected_text) in [
        ("GET", String::new(), 200, "BucketOwnerEnforced"),
        ("PUT", controls("BucketOwnerPreferred"), 200, ""),
        ("PUT", controls("Nobody"), 400, "MalformedXML"),
        ("GET", String::new(), 200, "BucketOwnerPreferred"),
        ("DELETE", String::new(), 204, ""),
        ("GET", String::new(), 404, "OwnershipControlsNotFoundError"),
        ("PUT", controls("BucketOwnerEnforced"), 200, ""),
        ("GET", String::new(), 200, "BucketOwnerEnforced"),
    ] {
        let response = owner.send(method, "?ownershipControls", &[], &data).await;
        assert_eq!(response.status, status, "{method} {data}: {}", response.text);
        assert!(response.text.contains(expected_text), "{method} {data}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unimplemented_settings_accept_defaults_and_deletes() {
    let owner = Owner::new().await;
    let payer = |value: &str| {
        format!("<RequestPaymentConfiguration><Payer>{value}</Payer></RequestPaymentConfiguration>")
    };
    let event = "<Event>s3:ObjectCreated:*</Event>";
    let topic = format!("<TopicConfiguration>{event}<Topic>arn:aws:sns:::a</Topic></TopicConfiguration>");
    let target =
        "<LoggingEnabled><TargetBucket>a</TargetBucket><TargetPrefix></TargetPrefix></LoggingEnabled>";
    for (method, query, data, status) in [
        ("PUT", "?requestPayment", payer("BucketOwner"), 200),
        ("PUT", "?requestPayment", payer("Requester"), 501),
        ("PUT", "?notification", "<NotificationConfiguration></NotificationConfiguration>".to_owned(), 200),
        (
            "PUT",
            "?notification",
            format!("<NotificationConfiguration>{topic}</NotificationConfiguration>"),
            501,
        ),
        ("PUT", "?logging", "<BucketLoggingStatus></BucketLoggingStatus>".to_owned(), 200),
        ("PUT", "?logging", format!("<BucketLoggingStatus>{target}</BucketLoggingStatus>"), 501),
        ("DELETE", "?website", String::new(), 204),
        ("DELETE", "?replication", String::new(), 204),
    ] {
        let response = owner.send(method, query, &[], &data).await;
        assert_eq!(response.status, status, "{method} {query} {data}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lifecycle_minimum_object_size_round_trips() {
    const MINIMUM_SIZE_HEADER: &str = "x-amz-transition-default-minimum-object-size";
    let owner = Owner::new().await;
    let rule = "<Status>Enabled</Status><Filter></Filter><Expiration><Days>1</Days></Expiration>";
    let cases: [(Headers<'_>, &str); 3] = [
        (&[], "all_storage_classes_128K"),
        (&[(MINIMUM_SIZE_HEADER, "varies_by_storage_class")], "varies_by_storage_class"),
        (&[(MINIMUM_SIZE_HEADER, "all_storage_classes_128K")], "all_storage_classes_128K"),
    ];
    for (headers, expected) in cases {
        let put_response = owner.send("PUT", "?lifecycle", headers, &one_rule(rule)).await;
        assert_eq!(
            (put_response.status, put_response.header(MINIMUM_SIZE_HEADER)),
            (200, expected),
            "{}",
            put_response.text
        );
        assert_eq!(owner.send("GET", "?lifecycle", &[], "").await.header(MINIMUM_SIZE_HEADER), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn list_buckets_paginates_on_request() {
    let owner = Owner::new().await;
    for name in ["b-1", "a-1"] {
        assert_eq!(owner.send_as(owner_identity(), "PUT", &format!("/{name}"), (&[], "")).await.status, 200);
    }
    let list = async |query: String| {
        let text = owner.send_as(owner_identity(), "GET", &format!("/{query}"), (&[], "")).await.text;
        let values_of = |name: &str| -> Vec<String> {
            text.split(name).skip(1).filter_map(|part| part.split('<').next()).map(str::to_owned).collect()
        };
        (
            values_of("<Name>"),
            values_of("<ContinuationToken>").concat(),
            text.contains("<BucketRegion>us-east-1<"),
        )
    };
    let (names, token, has_regions) = list("?max-buckets=2".to_owned()).await;
    assert_eq!((names, has_regions), (vec!["a-1".to_owned(), "b-1".to_owned()], true));
    let (names, token, _) = list(format!("?max-buckets=2&continuation-token={token}")).await;
    assert_eq!((names, &*token), (vec![BUCKET.to_owned()], ""));
    let (names, token, has_regions) = list(String::new()).await;
    assert_eq!((names.len(), &*token, has_regions), (3, "", false));
    assert_eq!(owner.send_as(owner_identity(), "GET", "/?max-buckets=0", (&[], "")).await.status, 400);
}

/// Clients discover a bucket's region with an unsigned HEAD request.
#[tokio::test(flavor = "multi_thread")]
async fn denied_head_bucket_reports_region() {
    let owner = Owner::new().await;
    assert_eq!(owner.send("DELETE", "?publicAccessBlock", &[], "").await.status, 204);
    let request = Request::builder().method("HEAD").uri("/photos").header("host", "s3.example.com");
    let response = owner.s3.handle(request.body(Body::default()).unwrap()).await;
    assert_eq!(response.status(), 403);
    assert_eq!(response.headers()["x-amz-bucket-region"], "us-east-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn create_bucket_applies_tags() {
    let owner = Owner::new().await;
    let tags = |key: &str| {
        format!(
            "<CreateBucketConfiguration><LocationConstraint>a</LocationConstraint>\
             <Tags><Tag><Key>{key}</Key><Value>a</Value></Tag></Tags></CreateBucketConfiguration>"
        )
    };
    for (uri, key, status) in [("/tagged", "team", 200), ("/other", "aws:team", 400)] {
        let response = owner.send_as(owner_identity(), "PUT", uri, (&[], &tags(key))).await;
        assert_eq!(response.status, status, "{key}: {}", response.text);
    }
    let tagging = owner.send_as(owner_identity(), "GET", "/tagged?tagging", (&[], "")).await;
    assert!(tagging.text.contains("<Tag><Key>team</Key><Value>a</Value></Tag>"), "{}", tagging.text);
}
