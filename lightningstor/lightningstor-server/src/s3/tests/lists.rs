//! Object listings.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn listed_times_are_whole_seconds() {
    let owner = Owner::new().await;
    let created = owner.send("POST", "/b?uploads", &[], "").await;
    assert_eq!(created.status, 200, "{}", created.text);
    owner.put("a", &[], "").await;
    for query in ["", "?list-type=2", "?versions", "?uploads"] {
        let response = owner.send("GET", query, &[], "").await;
        let name = if query == "?uploads" { "<Initiated>" } else { "<LastModified>" };
        let time = response.text.split(name).nth(1).and_then(|rest| rest.split('<').next());
        assert!(time.is_some_and(|time| time.ends_with(".000Z")), "{query}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_report_checksums_and_echo_max_keys() {
    let owner = Owner::new().await;
    owner.put("a", &[("x-amz-checksum-crc32", "y/Q5Jg==")], "123456789").await;
    let checksum = "<ChecksumAlgorithm>CRC32</ChecksumAlgorithm><ChecksumType>FULL_OBJECT</ChecksumType>";
    for list in ["?", "?list-type=2&", "?versions&"] {
        for (query, max_keys) in [("", 1_000), ("max-keys=1", 1), ("max-keys=5000", 5_000)] {
            let text = owner.send("GET", &format!("{list}{query}"), &[], "").await.text;
            assert!(text.contains(checksum), "{list}{query}: {text}");
            assert!(text.contains(&format!("<MaxKeys>{max_keys}</MaxKeys>")), "{list}{query}: {text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn owner_is_listed_in_v1_and_with_fetch_owner() {
    let owner = Owner::new().await;
    owner.put("a", &[], "").await;
    for (query, has_owner) in [("", true), ("?list-type=2", false), ("?list-type=2&fetch-owner=true", true)] {
        let response = owner.send("GET", query, &[], "").await;
        assert_eq!(response.text.contains("<Owner>"), has_owner, "{query}: {}", response.text);
    }
}
