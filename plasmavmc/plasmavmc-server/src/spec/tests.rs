//! Tests of the validators that all resources share.

use uuid::Uuid;

use super::{examples::error_message, *};

#[test]
fn error_names_field_value_and_accepted_values() {
    assert!(
        error_message(validate_text("description", &"x".repeat(300)))
            .starts_with("description: a string of 300 bytes")
    );
    assert_eq!(
        error_message(validate_name("a\nb").map_err(|invalid| invalid.in_list("disks", 2))),
        r#"disks[2].name: "a\nb" is not accepted; accepted: at most 255 bytes, without control characters"#
    );
}

#[test]
fn name_that_looks_like_an_id_is_rejected() {
    let id = Uuid::now_v7();
    for input in [id.to_string(), id.simple().to_string(), id.to_string().to_uppercase()] {
        assert!(error_message(validate_name(&input)).contains("not look like an id"), "{input}");
        assert!(error_message(validate_host_name(&input)).contains("not look like an id"), "{input}");
    }
    assert_eq!(validate_name("web disk").unwrap(), "web disk");
}

#[test]
fn tags_need_keys_and_are_limited_in_number() {
    let tag = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let validated = validate_tags(&[("stage", "test"), ("owner", "")].map(tag).into()).unwrap();
    assert_eq!(validated, BTreeMap::from([("stage", "test"), ("owner", "")].map(tag)));
    assert!(
        error_message(validate_tags(&[("", "test")].map(tag).into())).starts_with("tags: one without a name")
    );
    let many = (0..51).map(|number| (number.to_string(), String::new())).collect();
    assert_eq!(error_message(validate_tags(&many)), "tags: 51 is not accepted; accepted: at most 50");
}
