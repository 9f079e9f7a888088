//! Instance metadata from PlasmaVMC, in the layouts of EC2 and OpenStack. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;
use plasmavmc_proto::v1::{self, Ec2Guest};
use serde_json::{Value, json};

use crate::services::{directory::Guest, identity::Pages};

/// See "Instance metadata categories" in the EC2 user guide.
pub(in crate::services) fn pages(guest: &Guest, instance: &v1::Guest) -> Pages {
    let ec2 = instance.ec2.clone().unwrap_or_default();
    let document = identity_document(guest, &ec2).to_string();
    let fields = [
        ("ami-id", ec2.image_id),
        ("ami-launch-index", "0".to_owned()),
        ("instance-id", ec2.instance_id),
        ("instance-type", ec2.instance_type),
        ("placement/availability-zone", ec2.availability_zone),
        ("placement/region", ec2.region),
        ("reservation-id", ec2.reservation_id),
    ];
    let fields = fields.into_iter().filter(|(_, text)| !text.is_empty());
    let fields = fields.map(|(path, text)| (format!("latest/meta-data/{path}"), Bytes::from(text)));
    let tags = instance.tags.iter().filter(|(key, _)| is_valid_tag_key(key));
    let tags =
        tags.map(|(key, text)| (format!("latest/meta-data/tags/instance/{key}"), Bytes::from(text.clone())));
    let mut pages: Pages = fields.chain(tags).chain(public_key_pages(instance)).collect();
    pages.insert("latest/dynamic/instance-identity/document".to_owned(), document.into());
    if !instance.user_data.is_empty() {
        let user_data = Bytes::from(instance.user_data.clone());
        pages.insert("latest/user-data".to_owned(), user_data.clone());
        pages.insert("openstack/latest/user_data".to_owned(), user_data);
    }
    pages
}

/// Adds the instance's fields to OpenStack's `meta_data.json`.
pub(in crate::services) fn extend_meta_data(instance: &v1::Guest, meta_data: &mut Value) {
    meta_data["name"] = json!(instance.name);
    meta_data["public_keys"] = json!(instance.public_keys);
    meta_data["meta"] = json!(instance.tags);
    if let Some(ec2) = &instance.ec2 {
        meta_data["availability_zone"] = json!(ec2.availability_zone);
    }
}

/// Whether a tag key can be used as a path segment. EC2 has the same restriction. `=` is excluded too,
/// because clients would parse `1=x` as a public key entry.
fn is_valid_tag_key(key: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.,_:@".contains(&byte);
    key.bytes().all(is_allowed) && !key.bytes().all(|byte| byte == b'.')
}

/// Builds the public key pages. Keys are numbered, and the directory listing maps numbers to names.
fn public_key_pages(instance: &v1::Guest) -> Pages {
    const KEYS_DIR: &str = "latest/meta-data/public-keys";
    let sorted_keys: BTreeMap<&String, &String> = instance.public_keys.iter().collect();
    let mut pages = Pages::new();
    let mut names = Vec::new();
    for (index, (name, key)) in sorted_keys.into_iter().enumerate() {
        // Clients treat an entry with a trailing slash as a directory.
        names.push(format!("{index}={}", name.trim_end_matches('/')));
        pages.insert(format!("{KEYS_DIR}/{index}/openssh-key"), key.clone().into());
    }
    if !names.is_empty() {
        pages.insert(KEYS_DIR.to_owned(), names.join("\n").into());
    }
    pages
}

/// See "Instance identity documents" in the EC2 user guide. This one is unsigned.
fn identity_document(guest: &Guest, ec2: &Ec2Guest) -> Value {
    let or_null = |text: &str| if text.is_empty() { Value::Null } else { json!(text) };
    json!({
        "accountId": or_null(&ec2.account_id),
        "architecture": "x86_64",
        "availabilityZone": or_null(&ec2.availability_zone),
        "imageId": or_null(&ec2.image_id),
        "instanceId": ec2.instance_id,
        "instanceType": ec2.instance_type,
        "pendingTime": ec2.launch_time,
        "privateIp": guest.ipv4().next().map(|(address, _)| address),
        "region": or_null(&ec2.region),
        "version": "2017-09-30",
    })
}
