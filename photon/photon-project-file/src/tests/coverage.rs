//! Keeps the kinds' tables, the APIs and the manual in step.

use std::{collections::BTreeSet, fs};

use prost_reflect::MessageDescriptor;

use crate::{
    json::segments,
    kinds::{self, Kind, balancing::SITE},
    schema::schema,
    wire::{self, Service},
};

const REFERENCE: &str = "../../docs/reference/project-file.md";

/// The messages that only a kind's own code builds.
const OTHER_MESSAGES: [(Service, &str); 3] = [
    (Service::PrismNet, "RuleSpec"),
    (Service::FlashDns, "RecordSetChange"),
    (
        Service::LightningStor,
        "CreateAccessKeyRequest CreateAppendOnlyKeyRequest BucketRequest SetBucketAclsRequest SetBucketQuotaRequest Quota",
    ),
];

fn field_names(message: &MessageDescriptor) -> Vec<String> {
    message.fields().map(|field| format!("{}.{}", message.name(), field.name())).collect()
}

/// Returns the fields of the kind's requests, and of the messages in them, that no key maps.
fn unmapped(kind: &Kind) -> Vec<String> {
    let Some(request) = kind.create_request() else { return Vec::new() };
    let mut settable = field_names(&request);
    let mut mapped = BTreeSet::new();
    for field in kind.fields.iter().filter(|field| !field.path.is_empty()) {
        assert!(field.descriptor(kind).is_some(), "{}.{} has no field in the API", kind.name, field.key);
        let mut message = request.clone();
        for name in segments(&field.request_path(kind.spec)) {
            mapped.insert(format!("{}.{name}", message.name()));
            let outer = message.get_field_by_name(name).unwrap();
            let inner = outer.kind().as_message().and_then(wire::wrapped).unwrap_or(outer);
            if let Some(next) = inner.kind().as_message().filter(|_| !inner.is_map()) {
                settable.extend(field_names(next));
                message = next.clone();
            }
        }
    }
    if let Ok(update) = kind.service.method(&format!("Update{}", kind.noun)) {
        let message = update.input();
        for field in message.fields() {
            if field.name() != kind.selector && request.get_field_by_name(field.name()).is_none() {
                settable.push(format!("{}.{}", message.name(), field.name()));
            }
        }
    }
    settable.retain(|name| !mapped.contains(name));
    settable
}

#[test]
fn every_settable_field_is_mapped_or_listed() {
    let mut fields: BTreeSet<String> = kinds::ALL.into_iter().flat_map(unmapped).collect();
    for (service, names) in OTHER_MESSAGES {
        fields.extend(names.split(' ').flat_map(|name| field_names(&service.message(name).unwrap())));
    }

    for line in include_str!("fields.txt").lines().filter(|line| !line.starts_with('#')) {
        let Some((message, names)) = line.split_once(' ') else { continue };
        for name in names.split(' ') {
            if message == "*" {
                fields.retain(|field| !field.ends_with(&format!(".{name}")));
            } else {
                assert!(
                    fields.remove(&format!("{message}.{name}")),
                    "remove {message}.{name} from fields.txt"
                );
            }
        }
    }

    assert!(fields.is_empty(), "give these a key in kinds, or list them in fields.txt: {fields:?}");
}

#[test]
fn examples_are_canonical() {
    for kind in kinds::ALL {
        for field in kind.fields.iter().chain(kind.shorthands) {
            if let Some(syntax) = field.syntax.filter(|syntax| !syntax.example.is_empty()) {
                assert_eq!(field.canonical(kind, syntax.example).unwrap(), syntax.example);
            }
        }
    }
}

#[test]
fn references_point_to_earlier_kinds() {
    for kind in kinds::ALL {
        let targets = kind.fields.iter().map(|field| field.target).chain([kind.parent]);
        for target in targets.filter(|target| !target.is_empty()) {
            assert!(kinds::find(target).unwrap().rank() < kind.rank(), "{} names {target}", kind.name);
        }
    }
}

#[test]
fn schema_and_reference_have_every_key() {
    let schema = schema();
    let page = fs::read_to_string(REFERENCE).unwrap();
    for kind in kinds::ALL.into_iter().chain([&SITE]) {
        for (owner, field) in kind.keys() {
            let description = &schema["definitions"][owner.name]["properties"][field.key]["description"];
            assert!(description.as_str().is_some_and(|text| !text.is_empty()), "{}.{}", kind.name, field.key);
            assert!(page.contains(&format!("`{}`", field.key)), "{REFERENCE} lacks {}", field.key);
        }
    }
}
