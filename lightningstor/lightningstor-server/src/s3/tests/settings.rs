//! Settings of buckets, as tools set them and look at them again.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn object_ownership_is_enforced_until_it_is_changed() {
    let owner = Owner::new().await;
    let controls = |who: &str| {
        format!(
            "<OwnershipControls><Rule><ObjectOwnership>{who}</ObjectOwnership></Rule></OwnershipControls>"
        )
    };
    for (method, data, status, told) in [
        ("GET", String::new(), 200, "BucketOwnerEnforced"),
        ("PUT", controls("BucketOwnerPreferred"), 200, ""),
        ("PUT", controls("Nobody"), 400, "MalformedXML"),
        ("GET", String::new(), 200, "BucketOwnerPreferred"),
        ("DELETE", String::new(), 204, ""),
        ("GET", String::new(), 404, "OwnershipControlsNotFoundError"),
        ("PUT", controls("BucketOwnerEnforced"), 200, ""),
        ("GET", String::new(), 200, "BucketOwnerEnforced"),
    ] {
        let answer = owner.ask(method, "?ownershipControls", &[], &data).await;
        assert_eq!(answer.status, status, "{method} {data}: {}", answer.text);
        assert!(answer.text.contains(told), "{method} {data}: {}", answer.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_so_anyway_can_be_set_and_deleted() {
    let owner = Owner::new().await;
    let payer = |who: &str| {
        format!("<RequestPaymentConfiguration><Payer>{who}</Payer></RequestPaymentConfiguration>")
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
        let answer = owner.ask(method, query, &[], &data).await;
        assert_eq!(answer.status, status, "{method} {query} {data}: {}", answer.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lifecycle_rules_come_back_with_all_that_was_set() {
    const SMALLEST: &str = "x-amz-transition-default-minimum-object-size";
    let owner = Owner::new().await;
    let rule = "<Status>Enabled</Status><Filter></Filter><Expiration><Days>1</Days></Expiration>";
    let cases: [(Headers<'_>, &str); 3] = [
        (&[], "all_storage_classes_128K"),
        (&[(SMALLEST, "varies_by_storage_class")], "varies_by_storage_class"),
        (&[(SMALLEST, "all_storage_classes_128K")], "all_storage_classes_128K"),
    ];
    for (given, wanted) in cases {
        let set = owner.ask("PUT", "?lifecycle", given, &one_rule(rule)).await;
        assert_eq!((set.status, set.header(SMALLEST)), (200, wanted), "{}", set.text);
        assert_eq!(owner.ask("GET", "?lifecycle", &[], "").await.header(SMALLEST), wanted);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn buckets_are_listed_in_pages_for_who_wants_them() {
    let owner = Owner::new().await;
    for name in ["b-1", "a-1"] {
        assert_eq!(owner.ask_as(own(), "PUT", &format!("/{name}"), (&[], "")).await.status, 200);
    }
    let list = async |query: String| {
        let text = owner.ask_as(own(), "GET", &format!("/{query}"), (&[], "")).await.text;
        let all = |name: &str| -> Vec<String> {
            text.split(name).skip(1).filter_map(|part| part.split('<').next()).map(str::to_owned).collect()
        };
        (all("<Name>"), all("<ContinuationToken>").concat(), text.contains("<BucketRegion>us-east-1<"))
    };
    let (names, token, has_regions) = list("?max-buckets=2".to_owned()).await;
    assert_eq!((names, has_regions), (vec!["a-1".to_owned(), "b-1".to_owned()], true));
    let (names, token, _) = list(format!("?max-buckets=2&continuation-token={token}")).await;
    assert_eq!((names, &*token), (vec![BUCKET.to_owned()], ""));
    let (names, token, has_regions) = list(String::new()).await;
    assert_eq!((names.len(), &*token, has_regions), (3, "", false));
    assert_eq!(owner.ask_as(own(), "GET", "/?max-buckets=0", (&[], "")).await.status, 400);
}

/// Clients that do not know the region ask so, without a signature.
#[tokio::test(flavor = "multi_thread")]
async fn region_is_told_to_who_is_not_let_in() {
    let owner = Owner::new().await;
    assert_eq!(owner.ask("DELETE", "?publicAccessBlock", &[], "").await.status, 204);
    let request = Request::builder().method("HEAD").uri("/photos").header("host", "s3.example.com");
    let answer = owner.s3.answer(request.body(Body::default()).unwrap()).await;
    assert_eq!(answer.status(), 403);
    assert_eq!(answer.headers()["x-amz-bucket-region"], "us-east-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_bucket_has_the_tags_that_it_is_made_with() {
    let owner = Owner::new().await;
    let tags = |key: &str| {
        format!(
            "<CreateBucketConfiguration><Location><Name>a</Name></Location>\
             <Tags><Tag><Key>{key}</Key><Value>a</Value></Tag></Tags></CreateBucketConfiguration>"
        )
    };
    for (uri, key, status) in [("/tagged", "team", 200), ("/other", "aws:team", 400)] {
        let answer = owner.ask_as(own(), "PUT", uri, (&[], &tags(key))).await;
        assert_eq!(answer.status, status, "{key}: {}", answer.text);
    }
    let told = owner.ask_as(own(), "GET", "/tagged?tagging", (&[], "")).await;
    assert!(told.text.contains("<Tag><Key>team</Key><Value>a</Value></Tag>"), "{}", told.text);
}
