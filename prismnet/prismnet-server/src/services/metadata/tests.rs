//! Tests of the metadata service's responses.

use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::services::fixtures::{Fixture, instance};

const NOW: u64 = 1_000_000;

fn send(guest: &Guest, method: &str, path: &str, headers: &[(&'static str, &str)]) -> Response<Bytes> {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    Metadata::new([7; 32]).respond((guest, &InstanceLookup::NotAnInstance), &request.body(()).unwrap(), NOW)
}

fn get(guest: &Guest, path: &str) -> String {
    let page = send(guest, "GET", path, &[]);
    assert_eq!(page.status(), StatusCode::OK, "{path}");
    text(&page)
}

fn text(page: &Response<Bytes>) -> String {
    String::from_utf8(page.body().to_vec()).unwrap()
}

/// Requests `path` with the given instance lookup result.
fn get_with_lookup(guest: &Guest, lookup: &InstanceLookup, path: &str) -> (StatusCode, String) {
    let page = Metadata::new([7; 32]).respond((guest, lookup), &Request::get(path).body(()).unwrap(), NOW);
    (page.status(), text(&page))
}

#[test]
fn serves_ec2_layout() {
    let mut fixture = Fixture::new();
    fixture.set_port(|port| {
        port.dns_name = "web".to_owned();
        port.device_id = "vm-1".to_owned();
    });
    let guest = fixture.guest();
    for (path, text) in [
        ("local-ipv4", "10.0.0.5"),
        ("mac", "0a:50:4e:01:02:03"),
        ("hostname", "web.internal"),
        ("instance-id", "vm-1"),
        ("network/interfaces/macs/", "0a:50:4e:01:02:03/"),
        ("network/interfaces/macs/0a:50:4e:01:02:03/ipv6s", "fd00:1::5"),
        ("network/interfaces/macs/0a:50:4e:01:02:03/subnet-ipv4-cidr-block", "10.0.0.0/24"),
    ] {
        for version in ["latest", "2009-04-04", "1.0"] {
            assert_eq!(get(&guest, &format!("/{version}/meta-data/{path}")), text);
        }
    }
    assert_eq!(get(&guest, "/"), "latest\nopenstack");
    assert!(get(&guest, "/latest/meta-data").lines().any(|line| line == "network/"));
    assert_eq!(send(&guest, "GET", "/latest/user-data", &[]).status(), StatusCode::NOT_FOUND);
    assert_eq!(send(&guest, "POST", "/latest/meta-data/", &[]).status(), StatusCode::METHOD_NOT_ALLOWED);
}

#[test]
fn serves_openstack_layout() {
    let mut fixture = Fixture::new();
    fixture.set_subnet(1, |subnet| subnet.has_dhcp = false);
    let guest = fixture.guest();
    assert_eq!(get(&guest, "/openstack"), "latest");
    let read = |name: &str| -> Value {
        serde_json::from_str(&get(&guest, &format!("/openstack/2018-08-27/{name}"))).unwrap()
    };
    let meta_data = read("meta_data.json");
    assert_eq!((&meta_data["uuid"], &meta_data["project_id"]), (&json!(fixture.port), &json!("shop")));
    let network = read("network_data.json");
    assert_eq!(network["links"][0]["ethernet_mac_address"], "0a:50:4e:01:02:03");
    assert_eq!(network["networks"][0]["type"], "ipv4_dhcp");
    assert_eq!(network["networks"][1]["type"], "ipv6");
    assert_eq!(network["networks"][1]["ip_address"], "fd00:1::5");
    assert_eq!(network["networks"][1]["routes"][0]["network"], "::");
    assert_eq!(network["services"][0], json!({ "type": "dns", "address": "169.254.169.254" }));
}

#[test]
fn tokens_are_issued_and_validated() {
    let guest = Fixture::new().guest();
    let path = "/latest/api/token";
    let token_response = send(&guest, "PUT", path, &[(TOKEN_TTL_HEADER, "60")]);
    assert_eq!(
        (token_response.status(), &token_response.headers()[TOKEN_TTL_HEADER]),
        (StatusCode::OK, &HeaderValue::from(60_u64))
    );
    let status =
        |token: &str| send(&guest, "GET", "/latest/meta-data/mac", &[(TOKEN_HEADER, token)]).status();
    assert_eq!(status(&text(&token_response)), StatusCode::OK);
    assert_eq!(status("0"), StatusCode::UNAUTHORIZED);
    for ttl in ["0", "21601", "-1", "x"] {
        assert_eq!(send(&guest, "PUT", path, &[(TOKEN_TTL_HEADER, ttl)]).status(), StatusCode::BAD_REQUEST);
    }
    let forwarded =
        send(&guest, "PUT", path, &[(TOKEN_TTL_HEADER, "60"), (FORWARDED_FOR_HEADER, "10.0.0.9")]);
    assert_eq!(forwarded.status(), StatusCode::FORBIDDEN);
}

/// Reads both layouts the way cloud-init 22.4 does.
#[test]
fn serves_instance_keys_tags_and_user_data() {
    let guest = Fixture::new().guest();
    let lookup = InstanceLookup::Instance(Arc::new(instance()));
    let get = |path: &str| {
        let (status, text) = get_with_lookup(&guest, &lookup, path);
        assert_eq!(status, StatusCode::OK, "{path}");
        text
    };
    for (path, text) in [
        ("user-data", "#!/bin/sh\n"),
        ("meta-data/instance-id", "i-1"),
        ("meta-data/local-ipv4", "10.0.0.5"),
        ("meta-data/placement/region", "us-east-1"),
        ("meta-data/public-keys/", "0=ada\n1=bob"),
        ("meta-data/public-keys/1/openssh-key", "ssh-ed25519 BBBB"),
        // Tags whose keys are not valid in a path appear only in the OpenStack layout.
        ("meta-data/tags/instance/", "Name\na@b"),
        ("meta-data/tags/instance/a%40b", "3"),
        ("meta-data/tags/instance/Name", "web"),
    ] {
        assert_eq!(get(&format!("/2021-03-23/{path}")), text);
    }
    let listing = get("/latest/meta-data/");
    let keys: Vec<_> = listing.lines().filter(|line| line.starts_with("public-keys")).collect();
    assert_eq!(keys, ["public-keys/"]);
    let read = |path: &str| -> Value { serde_json::from_str(&get(path)).unwrap() };
    let document = read("/latest/dynamic/instance-identity/document");
    assert_eq!((&document["instanceId"], &document["privateIp"]), (&json!("i-1"), &json!("10.0.0.5")));
    let meta_data = read("/openstack/latest/meta_data.json");
    assert_eq!(meta_data["public_keys"]["ada"], "ssh-ed25519 AAAA");
    assert_eq!(meta_data["meta"], json!({ "Name": "web", "a b/c": "1", "1=x": "2", "a@b": "3" }));
    assert_eq!(get("/openstack/latest/user_data"), "#!/bin/sh\n");
}

#[test]
fn instance_pages_return_503_while_lookup_fails() {
    let guest = Fixture::new().guest();
    let status = |path: &str| get_with_lookup(&guest, &InstanceLookup::Unavailable, path).0;
    for path in ["/", "/latest/meta-data/mac", "/latest/meta-data/network/", "/openstack"] {
        assert_eq!(status(path), StatusCode::OK, "{path}");
    }
    assert_eq!(status("/openstack/latest/network_data.json"), StatusCode::OK);
    for path in ["user-data", "meta-data/", "meta-data/instance-id", "meta-data/public-keys/"] {
        assert_eq!(status(&format!("/latest/{path}")), StatusCode::SERVICE_UNAVAILABLE, "{path}");
    }
    assert_eq!(status("/openstack/latest/meta_data.json"), StatusCode::SERVICE_UNAVAILABLE);
}
