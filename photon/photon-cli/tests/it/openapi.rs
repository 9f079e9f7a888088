//! Checks that `docs/openapi` matches the documents that the servers generate, so that the effect of a
//! protobuf change on API clients shows up in the diff, and that every call has a description and a valid example.

use std::{env, fs, path::Path};

use photon_runtime::openapi;
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde_json::Value;

/// Relative to the package directory, where tests run.
const OPENAPI_DIR: &str = "../../docs/openapi";

/// Each service with its descriptors.
pub(crate) const SERVICES: [(&str, &[u8]); 8] = [
    ("photon", photon_cluster::FILE_DESCRIPTOR_SET),
    ("chainfire", chainfire_proto::OWN_FILE_DESCRIPTOR_SET),
    ("fiberlb", fiberlb_proto::FILE_DESCRIPTOR_SET),
    ("flaredb", flaredb_proto::FILE_DESCRIPTOR_SET),
    ("flashdns", flashdns_proto::FILE_DESCRIPTOR_SET),
    ("lightningstor", lightningstor_proto::FILE_DESCRIPTOR_SET),
    ("plasmavmc", plasmavmc_proto::FILE_DESCRIPTOR_SET),
    ("prismnet", prismnet_proto::FILE_DESCRIPTOR_SET),
];
/// Server-to-server gRPC services, which the documents omit.
const INTERNAL_SERVICES: [&str; 20] = [
    "photon.cloud.v1.AuditPeers",
    "photon.cloud.v1.BackupTargetRequests",
    "photon.cloud.v1.PortProbes",
    "photon.join.v1.Addresses",
    "photon.join.v1.Joining",
    "photon.join.v1.SecretChanges",
    "photon.lightningstor.v1.BucketRequests",
    "photon.lightningstor.v1.PeerInventories",
    "photon.lightningstor.v1.PeerReports",
    "photon.lightningstor.v1.SystemKeys",
    "photon.lightningstor.v1.Peers",
    "photon.lightningstor.v1.SiteObjects",
    "photon.plasmavmc.v1.Copies",
    "photon.plasmavmc.v1.DiskArchives",
    "photon.plasmavmc.v1.Replicas",
    "photon.plasmavmc.v1.GroupReferences",
    "photon.plasmavmc.v1.Guests",
    "photon.prismnet.v1.PortReferences",
    "photon.plasmavmc.v1.UsagePeers",
    "photon.fiberlb.v1.UsagePeers",
];

fn render(descriptors: &[u8]) -> String {
    openapi(descriptors, |name| !INTERNAL_SERVICES.contains(&name)).unwrap()
}

/// Returns the fields of `value`, at any depth, that `schema` requires and `value` lacks, or that `schema` does
/// not list. The latter catches lowerCamelCase, which the server accepts and the documents do not describe.
fn schema_violations(document: &Value, schema: &Value, value: &Value) -> Vec<String> {
    let schema = match schema["$ref"].as_str() {
        Some(reference) => document.pointer(reference.trim_start_matches('#')).unwrap(),
        None => schema,
    };
    let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let missing = required.filter(|name| value.get(name).is_none());
    let mut violations: Vec<_> = missing.map(|name| format!("lacks the required field {name}")).collect();
    for item in value.as_array().into_iter().flatten() {
        violations.extend(schema_violations(document, &schema["items"], item));
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        let map_values = schema.get("additionalProperties").filter(|values| values.is_object());
        match schema["properties"].get(name).or(map_values) {
            Some(field_schema) => violations.extend(schema_violations(document, field_schema, field)),
            None => violations.push(format!("has the undocumented field {name}")),
        }
    }
    violations
}

/// Returns the messages of an operation's example request.
fn example_messages(operation: &Value) -> Vec<Value> {
    let content = &operation["requestBody"]["content"];
    match content["application/x-ndjson"]["example"].as_str() {
        Some(lines) => lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect(),
        None => content["application/json"].get("example").cloned().into_iter().collect(),
    }
}

#[test]
fn every_call_has_a_description_and_a_valid_example() {
    let mut problems = Vec::new();
    for (_, descriptors) in SERVICES {
        let document: Value = serde_json::from_str(&render(descriptors)).unwrap();
        let pool = DescriptorPool::decode(descriptors).unwrap();
        for (path, item) in document["paths"].as_object().unwrap() {
            let (service, name) = path.trim_start_matches('/').split_once('/').unwrap();
            let service = pool.get_service_by_name(service).unwrap();
            let call = service.methods().find(|call| call.name() == name).unwrap();
            let operation = &item["post"];
            if operation.get("description").is_none() {
                problems.push(format!("{path} has no description"));
            }
            let messages = example_messages(operation);
            if messages.is_empty() {
                problems.push(format!("{path}: the comment must end with Example: `{{JSON}}`"));
            }
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            for message in messages {
                let violations = schema_violations(&document, schema, &message);
                problems
                    .extend(violations.iter().map(|violation| format!("{path}: the example {violation}")));
                if let Err(error) = DynamicMessage::deserialize(call.input(), message) {
                    problems.push(format!("{path}: the example is not a request: {error}"));
                }
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn documents_match_protobuf_files() {
    for (service, descriptors) in SERVICES {
        let document = render(descriptors);
        let file = Path::new(OPENAPI_DIR).join(service).with_extension("json");
        if env::var_os("UPDATE_EXPECT").is_some() {
            fs::write(&file, &document).unwrap();
        }
        let stored = fs::read_to_string(&file).unwrap_or_default();
        let first_difference =
            stored.lines().zip(document.lines()).zip(1..).find(|((stored, new), _)| stored != new);
        assert!(
            stored == document,
            "{} is outdated: {first_difference:?}. Regenerate it: UPDATE_EXPECT=1 cargo test -p {} openapi",
            file.display(),
            env!("CARGO_PKG_NAME")
        );
    }
}
