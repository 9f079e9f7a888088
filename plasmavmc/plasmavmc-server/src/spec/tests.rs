//! What all specifications have in common.

use super::{examples::refusal, *};

#[test]
fn refusal_names_the_field_the_value_and_what_is_accepted() {
    assert!(refusal(text("description", &"x".repeat(300))).starts_with("description: a text of 300 bytes"));
    assert_eq!(
        refusal(name("a\nb").map_err(|invalid| invalid.within("disks", 2))),
        r#"disks[2].name: "a\nb" is not accepted; accepted: at most 255 bytes, without control characters"#
    );
}

#[test]
fn name_is_never_taken_for_an_id() {
    let id = Uuid::now_v7();
    for wrong in [id.to_string(), id.simple().to_string(), id.to_string().to_uppercase()] {
        assert!(refusal(name(&wrong)).contains("not look like an id"), "{wrong}");
        assert!(refusal(host_name(&wrong)).contains("not look like an id"), "{wrong}");
    }
    assert_eq!(name("web disk").unwrap(), "web disk");
}

#[test]
fn tags_are_few_and_have_names() {
    let tag = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let made = tags(&[("stage", "test"), ("owner", "")].map(tag).into()).unwrap();
    assert_eq!(made, BTreeMap::from([("stage", "test"), ("owner", "")].map(tag)));
    assert!(refusal(tags(&[("", "test")].map(tag).into())).starts_with("tags: one without a name"));
    let many = (0..51).map(|number| (number.to_string(), String::new())).collect();
    assert_eq!(refusal(tags(&many)), "tags: 51 is not accepted; accepted: at most 50");
}
