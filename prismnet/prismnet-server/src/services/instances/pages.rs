//! Instance metadata from PlasmaVMC, in the layouts of EC2 and OpenStack. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;
use plasmavmc_proto::v1::{self, Ec2Guest};
use serde_json::{Value, json};

use crate::services::{directory::Guest, identity::Pages};

/// See "Instance metadata categories" in the guide to EC2.
pub(in crate::services) fn pages(guest: &Guest, instance: &v1::Guest) -> Pages {
    let ec2 = instance.ec2.clone().unwrap_or_default();
    let document = document(guest, &ec2).to_string();
    let words = [
        ("ami-id", ec2.image_id),
        ("ami-launch-index", "0".to_owned()),
        ("instance-id", ec2.instance_id),
        ("instance-type", ec2.instance_type),
        ("placement/availability-zone", ec2.availability_zone),
        ("placement/region", ec2.region),
        ("reservation-id", ec2.reservation_id),
    ];
    let words = words.into_iter().filter(|(_, text)| !text.is_empty());
    let words = words.map(|(path, text)| (format!("latest/meta-data/{path}"), Bytes::from(text)));
    let tags = instance.tags.iter().filter(|(key, _)| is_name(key));
    let tags =
        tags.map(|(key, text)| (format!("latest/meta-data/tags/instance/{key}"), Bytes::from(text.clone())));
    let mut pages: Pages = words.chain(tags).chain(keys(instance)).collect();
    pages.insert("latest/dynamic/instance-identity/document".to_owned(), document.into());
    if !instance.user_data.is_empty() {
        let given = Bytes::from(instance.user_data.clone());
        pages.insert("latest/user-data".to_owned(), given.clone());
        pages.insert("openstack/latest/user_data".to_owned(), given);
    }
    pages
}

/// Adds what OpenStack's `meta_data.json` has of an instance.
pub(in crate::services) fn introduce(instance: &v1::Guest, about: &mut Value) {
    about["name"] = json!(instance.name);
    about["public_keys"] = json!(instance.public_keys);
    about["meta"] = json!(instance.tags);
    if let Some(ec2) = &instance.ec2 {
        about["availability_zone"] = json!(ec2.availability_zone);
    }
}

/// Whether the value of a tag can be found by its key. In EC2, others cannot be there; and clients take `1=x` for the name of a public key.
fn is_name(key: &str) -> bool {
    let is_known = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.,_:@".contains(&byte);
    key.bytes().all(is_known) && !key.bytes().all(|byte| byte == b'.')
}

/// Public keys are numbered, and their folder says which number has which name.
fn keys(instance: &v1::Guest) -> Pages {
    const FOLDER: &str = "latest/meta-data/public-keys";
    let known: BTreeMap<&String, &String> = instance.public_keys.iter().collect();
    let mut pages = Pages::new();
    let mut names = Vec::new();
    for (index, (name, key)) in known.into_iter().enumerate() {
        // Clients take what ends with a slash for a folder.
        names.push(format!("{index}={}", name.trim_end_matches('/')));
        pages.insert(format!("{FOLDER}/{index}/openssh-key"), key.clone().into());
    }
    if !names.is_empty() {
        pages.insert(FOLDER.to_owned(), names.join("\n").into());
    }
    pages
}

/// See "Instance identity documents" in the guide to EC2. Nobody signs it here.
fn document(guest: &Guest, ec2: &Ec2Guest) -> Value {
    let said = |text: &str| if text.is_empty() { Value::Null } else { json!(text) };
    json!({
        "accountId": said(&ec2.account_id),
        "architecture": "x86_64",
        "availabilityZone": said(&ec2.availability_zone),
        "imageId": said(&ec2.image_id),
        "instanceId": ec2.instance_id,
        "instanceType": ec2.instance_type,
        "pendingTime": ec2.launch_time,
        "privateIp": guest.ipv4().next().map(|(own, _)| own),
        "region": said(&ec2.region),
        "version": "2017-09-30",
    })
}
