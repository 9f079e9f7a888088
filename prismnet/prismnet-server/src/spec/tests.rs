//! What all specifications have in common.

use prismnet_proto::v1::{NetworkSpec, Route, SecurityGroupSpec};

use super::*;

/// Why this is refused.
fn refusal<T: fmt::Debug>(refused: Result<T, Invalid>) -> String {
    refused.unwrap_err().to_string()
}

#[test]
fn refusal_names_the_field_the_value_and_what_is_accepted() {
    let named = |name: String| SecurityGroupSpec { name: Some(name), ..SecurityGroupSpec::default() };
    assert!(refusal(group(&named("x".repeat(300)), None)).starts_with("name: a text of 300 bytes"));
    let refused = refusal(group(&named("a\nb".to_owned()), None));
    assert_eq!(
        refused,
        r#"name: "a\nb" is not accepted; accepted: at most 255 bytes, without control characters"#
    );
    let refused = refusal(address("next_hop", "10.0.0.0/8").map_err(|invalid| invalid.within("routes", 2)));
    assert!(refused.starts_with(r#"routes[2].next_hop: "10.0.0.0/8""#), "{refused}");
}

#[test]
fn name_is_never_taken_for_an_id() {
    let named = |name: String| SecurityGroupSpec { name: Some(name), ..SecurityGroupSpec::default() };
    let id = Uuid::now_v7();
    for name in [id.to_string(), id.simple().to_string()] {
        assert!(refusal(group(&named(name), None)).starts_with("name: "));
    }
    assert_eq!(group(&named("web".to_owned()), None).unwrap().name, "web");
}

#[test]
fn addresses_and_networks_are_read_as_packets_have_them() {
    for (text, shown) in [
        ("10.0.0.5", "10.0.0.5/32"),
        ("10.1.2.3/8", "10.0.0.0/8"),
        ("FD00::1", "fd00::1/128"),
        ("::/0", "::/0"),
    ] {
        assert_eq!(prefix("address", text).unwrap().to_string(), shown);
    }
    for wrong in ["", "web", "10.0.0.0/33", "10.0.0.0/", "::ffff:10.0.0.0/104", "::ffff:10.0.0.1"] {
        assert!(prefix("address", wrong).is_err(), "{wrong}");
    }
    for wrong in ["", "0.0.0.0", "::", "224.0.0.1", "ff02::1", "255.255.255.255"] {
        assert!(address("address", wrong).is_err(), "{wrong}");
    }
}

#[test]
fn names_in_dns_are_such_that_dns_has_them() {
    for (wanted, has_dots) in [("web-1", false), ("Shop.Example.org.", true), ("", true), ("org", true)] {
        assert_eq!(dns("dns_name", wanted, has_dots).unwrap(), wanted.to_ascii_lowercase());
    }
    let long = "x".repeat(64);
    for (wrong, has_dots) in
        [("a.b", false), ("-a", false), ("a b", false), ("a..b", true), (".", true), (long.as_str(), true)]
    {
        assert!(dns("dns_name", wrong, has_dots).is_err(), "{wrong}");
    }
}

#[test]
fn each_route_is_there_once() {
    let route = |destination: &str, next_hop: &str| Route {
        destination: destination.to_owned(),
        next_hop: next_hop.to_owned(),
    };
    let read = |of: &[Route]| routes("routes", &Routes { routes: of.to_vec() }, 2);
    let made = read(&[route("10.9.1.2/16", "10.0.0.5"), route("::/0", "fd00::1")]).unwrap();
    assert_eq!(made[0].destination.to_string(), "10.9.0.0/16");
    let usual = route("::/0", "fd00::1");
    assert!(refusal(read(&[usual.clone(), usual.clone(), usual])).starts_with("routes: a list of 3"));
    assert_eq!(read(&[route("10.9.0.0/16", "10.0.0.5"), route("10.9.0.0/16", "10.0.0.6")]).unwrap().len(), 2);
    let twice = [route("10.9.0.0/16", "10.0.0.5"), route("10.9.0.1/16", "10.0.0.5")];
    assert!(refusal(read(&twice)).starts_with("routes[1].destination: 10.9.0.0/16"));
    assert!(refusal(read(&[route("10.9.0.0/16", "fd00::1")])).starts_with("routes[0].next_hop: fd00::1"));
}

#[test]
fn update_of_nothing_changes_nothing() {
    let made = network(&NetworkSpec::default(), None, false).unwrap();
    assert_eq!(network(&NetworkSpec::default(), Some(made.clone()), false).unwrap(), made);
}
