//! Tests of the validation that all resource types share.

use prismnet_proto::v1::{NetworkSpec, Route, SecurityGroupSpec};

use super::*;

fn error_message<T: fmt::Debug>(result: Result<T, InvalidField>) -> String {
    result.unwrap_err().to_string()
}

#[test]
fn error_names_field_value_and_accepted_values() {
    let with_name = |name: String| SecurityGroupSpec { name: Some(name), ..SecurityGroupSpec::default() };
    assert!(
        error_message(group(&with_name("x".repeat(300)), None)).starts_with("name: a string of 300 bytes")
    );
    let error = error_message(group(&with_name("a\nb".to_owned()), None));
    assert_eq!(
        error,
        r#"name: "a\nb" is not accepted; accepted: at most 255 bytes, without control characters"#
    );
    let error = error_message(
        parse_address("next_hop", "10.0.0.0/8").map_err(|invalid| invalid.in_list("routes", 2)),
    );
    assert!(error.starts_with(r#"routes[2].next_hop: "10.0.0.0/8""#), "{error}");
}

#[test]
fn invalid_next_hop_asks_for_a_unicast_address() {
    assert_eq!(
        error_message(parse_address("next_hop", "224.0.0.1")),
        r#"next_hop: "224.0.0.1" is not accepted; accepted: a unicast IP address, such as 10.0.0.5"#
    );
}

#[test]
fn name_that_parses_as_uuid_is_rejected() {
    let with_name = |name: String| SecurityGroupSpec { name: Some(name), ..SecurityGroupSpec::default() };
    let id = Uuid::now_v7();
    for name in [id.to_string(), id.simple().to_string()] {
        assert!(error_message(group(&with_name(name), None)).starts_with("name: "));
    }
    assert_eq!(group(&with_name("web".to_owned()), None).unwrap().name, "web");
}

#[test]
fn addresses_and_prefixes_are_validated_and_normalized() {
    for (text, expected) in [
        ("10.0.0.5", "10.0.0.5/32"),
        ("10.1.2.3/8", "10.0.0.0/8"),
        ("FD00::1", "fd00::1/128"),
        ("::/0", "::/0"),
    ] {
        assert_eq!(parse_prefix("address", text).unwrap().to_string(), expected);
    }
    for invalid in ["", "web", "10.0.0.0/33", "10.0.0.0/", "::ffff:10.0.0.0/104", "::ffff:10.0.0.1"] {
        assert!(parse_prefix("address", invalid).is_err(), "{invalid}");
    }
    for invalid in ["", "0.0.0.0", "::", "224.0.0.1", "ff02::1", "255.255.255.255"] {
        assert!(parse_address("address", invalid).is_err(), "{invalid}");
    }
}

#[test]
fn dns_names_are_validated_and_lowercased() {
    for (input, allow_dots) in [("web-1", false), ("Shop.Example.org.", true), ("", true), ("org", true)] {
        assert_eq!(validate_dns_name("dns_name", input, allow_dots).unwrap(), input.to_ascii_lowercase());
    }
    let long = "x".repeat(64);
    for (invalid, allow_dots) in
        [("a.b", false), ("-a", false), ("a b", false), ("a..b", true), (".", true), (long.as_str(), true)]
    {
        assert!(validate_dns_name("dns_name", invalid, allow_dots).is_err(), "{invalid}");
    }
}

#[test]
fn duplicate_and_invalid_routes_are_rejected() {
    let route = |destination: &str, next_hop: &str| Route {
        destination: destination.to_owned(),
        next_hop: next_hop.to_owned(),
    };
    let parse = |entries: &[Route]| parse_routes("routes", &Routes { routes: entries.to_vec() }, 2);
    let created = parse(&[route("10.9.1.2/16", "10.0.0.5"), route("::/0", "fd00::1")]).unwrap();
    assert_eq!(created[0].destination.to_string(), "10.9.0.0/16");
    let default_route = route("::/0", "fd00::1");
    assert!(
        error_message(parse(&[default_route.clone(), default_route.clone(), default_route]))
            .starts_with("routes: a list of 3")
    );
    assert_eq!(
        parse(&[route("10.9.0.0/16", "10.0.0.5"), route("10.9.0.0/16", "10.0.0.6")]).unwrap().len(),
        2
    );
    let duplicates = [route("10.9.0.0/16", "10.0.0.5"), route("10.9.0.1/16", "10.0.0.5")];
    assert!(error_message(parse(&duplicates)).starts_with("routes[1].destination: 10.9.0.0/16"));
    assert!(
        error_message(parse(&[route("10.9.0.0/16", "fd00::1")])).starts_with("routes[0].next_hop: fd00::1")
    );
}

#[test]
fn empty_update_changes_nothing() {
    let created = network(&NetworkSpec::default(), None, false).unwrap();
    assert_eq!(network(&NetworkSpec::default(), Some(created.clone()), false).unwrap(), created);
}
