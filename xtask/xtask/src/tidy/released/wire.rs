//! Flattens the protobuf definitions into a list of compatibility facts: each field's number, name and type,
//! each enum value, and each RPC. The only I/O is reading the `.proto` files and their build scripts.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, ServiceDescriptorProto,
    field_descriptor_proto::Label,
};

/// Separates a key from its definition.
const SEPARATOR: &str = " = ";
const REWRITE_CALL: &str = "photon_grpc_build::rewrite_generated_code()";

/// Definitions by key. A key is a message and a field number, an enum and a value, or a service and a method.
pub(super) type Definitions = BTreeMap<String, String>;

/// Collects the definitions from every protobuf file in the workspace.
pub(super) fn definitions(root: &Path) -> Result<Definitions> {
    let mut definitions = Definitions::new();
    // Some files import those of other crates.
    let includes = includes(root)?;
    let files = includes.iter().map(|include| protos(include)).collect::<Result<Vec<_>>>()?;
    let set = protox::compile(files.concat(), &includes).context("the protobuf files do not compile")?;
    set.file.iter().for_each(|file| add_file(&mut definitions, file));
    Ok(definitions)
}

/// Returns the directories `SYSTEM/CRATE/proto`.
fn includes(root: &Path) -> Result<Vec<PathBuf>> {
    let systems = subdirs(root)?;
    let crates = systems.iter().map(|system| subdirs(system)).collect::<Result<Vec<_>>>()?;
    let protos = crates.into_iter().flatten().map(|dir| dir.join("proto"));
    Ok(protos.filter(|dir| dir.is_dir()).collect())
}

fn subdirs(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() && !entry.file_name().to_string_lossy().starts_with('.') {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}

fn protos(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(protos(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

fn add_file(definitions: &mut Definitions, file: &FileDescriptorProto) {
    let package = file.package();
    file.message_type.iter().for_each(|message| add_message(definitions, package, message));
    file.enum_type.iter().for_each(|descriptor| add_enum(definitions, package, descriptor));
    file.service.iter().for_each(|service| add_service(definitions, package, service));
}

fn add_message(definitions: &mut Definitions, scope: &str, message: &DescriptorProto) {
    let name = format!("{scope}.{}", message.name());
    for field in &message.field {
        definitions
            .insert(format!("{name} {}", field.number()), format!("{} {}", field.name(), field_type(field)));
    }
    message.nested_type.iter().for_each(|nested| add_message(definitions, &name, nested));
    message.enum_type.iter().for_each(|descriptor| add_enum(definitions, &name, descriptor));
}

/// Returns a field's type. `optional` is ignored, because it makes no difference to senders.
fn field_type(field: &FieldDescriptorProto) -> String {
    let repeated = if field.label() == Label::Repeated { "repeated " } else { "" };
    let kind = match field.type_name().trim_start_matches('.') {
        "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
        name => name.to_owned(),
    };
    format!("{repeated}{kind}")
}

fn add_enum(definitions: &mut Definitions, scope: &str, descriptor: &EnumDescriptorProto) {
    for value in &descriptor.value {
        definitions
            .insert(format!("{scope}.{} {}", descriptor.name(), value.number()), value.name().to_owned());
    }
}

fn add_service(definitions: &mut Definitions, package: &str, service: &ServiceDescriptorProto) {
    let side = |streams: bool, name: &str| {
        format!("{}{}", if streams { "stream " } else { "" }, name.trim_start_matches('.'))
    };
    for method in &service.method {
        let request = side(method.client_streaming(), method.input_type());
        let response = side(method.server_streaming(), method.output_type());
        definitions.insert(
            format!("{package}.{}/{}", service.name(), method.name()),
            format!("{request} -> {response}"),
        );
    }
}

/// Formats the definitions, one per line.
pub(super) fn write(definitions: &Definitions) -> String {
    definitions.iter().map(|(key, definition)| format!("{key}{SEPARATOR}{definition}\n")).collect()
}

/// Parses the definitions, one per line.
pub(super) fn read(text: &str) -> Definitions {
    let lines = text.lines().filter_map(|line| line.split_once(SEPARATOR));
    lines.map(|(key, definition)| (key.to_owned(), definition.to_owned())).collect()
}

/// Reports the released definitions that were removed or changed.
pub(super) fn missing(released: &Definitions, current: &Definitions) -> Vec<String> {
    let changed = released.iter().filter(|(key, definition)| current.get(*key) != Some(definition));
    changed.map(|(key, definition)| describe_change(key, definition, current)).collect()
}

/// Reports the streaming RPCs that were added to a released service. They have no default in the service's
/// generated trait, so each breaks the Rust programs that implement it.
pub(super) fn added_streams(released: &Definitions, current: &Definitions) -> Vec<String> {
    let services: BTreeSet<_> = released.keys().filter_map(|key| service_of(key)).collect();
    current
        .iter()
        .filter(|(key, definition)| !released.contains_key(*key) && is_streaming(definition))
        .filter(|(key, _)| service_of(key).is_some_and(|service| services.contains(service)))
        .map(|(key, _)| {
            format!("{key}: a released service cannot gain a streaming RPC; put it in a new service")
        })
        .collect()
}

fn is_streaming(definition: &str) -> bool {
    definition.split(" -> ").any(|side| side.starts_with("stream "))
}

/// Reports the crates that define a service without `photon-grpc-build`. Their new methods would have no default,
/// and a dry run could call them.
pub(super) fn unrewritten_crates(root: &Path) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    for include in includes(root)? {
        let mut has_service = false;
        for file in protos(&include)? {
            has_service |= fs::read_to_string(file)?.lines().any(|line| line.starts_with("service "));
        }
        let script = include.with_file_name("build.rs");
        if has_service && !fs::read_to_string(&script).is_ok_and(|text| text.contains(REWRITE_CALL)) {
            let name = script.strip_prefix(root).unwrap_or(&script).display();
            findings.push(format!("{name}: a crate that defines a service must call `{REWRITE_CALL}`"));
        }
    }
    Ok(findings)
}

fn service_of(key: &str) -> Option<&str> {
    key.split_once('/').map(|(service, _)| service)
}

fn describe_change(key: &str, definition: &str, current: &Definitions) -> String {
    let scope = key.rsplit_once(' ').map_or(key, |(scope, _)| scope);
    let moved = current.iter().find(|(other, candidate)| {
        *candidate == definition && other.rsplit_once(' ').is_some_and(|(other, _)| other == scope)
    });
    match (moved, current.get(key)) {
        (Some((other, _)), _) => {
            format!("{key}: {definition:?} was released under this number, and is {other} now")
        }
        (None, Some(actual)) => format!("{key}: {definition:?} was released, and is {actual:?} now"),
        (None, None) => format!("{key}: {definition:?} was released, and is gone"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definitions(lines: &[&str]) -> Definitions {
        read(&lines.join("\n"))
    }

    #[test]
    fn reports_removed_renumbered_and_narrowed_fields() {
        let released = definitions(&["p.Put 1 = key bytes", "p.Put 2 = value bytes", "p.Put 3 = size int64"]);
        assert_eq!(missing(&released, &released), Vec::<String>::new());
        let current = definitions(&["p.Put 1 = key bytes", "p.Put 4 = value bytes", "p.Put 3 = size int32"]);
        let findings = missing(&released, &current);
        assert_eq!(findings.len(), 2, "{findings:?}");
        assert!(findings[0].contains("p.Put 2") && findings[0].contains("p.Put 4 now"), "{findings:?}");
        assert!(findings[1].contains("size int32"), "{findings:?}");
        let removals = missing(&released, &definitions(&["p.Put 2 = value bytes", "p.Put 3 = size int64"]));
        assert_eq!(removals, ["p.Put 1: \"key bytes\" was released, and is gone"]);
    }

    #[test]
    fn released_service_can_gain_only_unary_rpcs() {
        let watch = "p.Kv/Watch = p.Get -> stream p.Done";
        let current = definitions(&[
            watch,
            "p.Kv/Get = p.Upstream -> p.Done",
            "p.Kv/Load = stream p.Put -> p.Done",
            "p.Kv/Scan = p.Get -> stream p.Done",
            "p.KvReads/Scan = p.Get -> stream p.Done",
            "p.Get 1 = stream bytes",
        ]);
        let findings = added_streams(&definitions(&[watch]), &current);
        let methods: Vec<_> = findings.iter().filter_map(|finding| finding.split(':').next()).collect();
        assert_eq!(methods, ["p.Kv/Load", "p.Kv/Scan"]);
    }

    #[test]
    fn crate_with_a_service_must_rewrite_its_code() {
        let root = tempfile::tempdir().unwrap();
        let crates = [
            ("forgetful", "service Kv {}", ""),
            ("messages", "message Put {}", ""),
            ("rewritten", "service Kv {}", REWRITE_CALL),
        ];
        for (name, proto, script) in crates {
            let dir = root.path().join("system").join(name);
            fs::create_dir_all(dir.join("proto")).unwrap();
            fs::write(dir.join("proto/api.proto"), proto).unwrap();
            fs::write(dir.join("build.rs"), script).unwrap();
        }
        let findings = unrewritten_crates(root.path()).unwrap();
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert!(findings[0].starts_with("system/forgetful/build.rs"), "{findings:?}");
    }

    #[test]
    fn definitions_round_trip() {
        let all = definitions(&["p.Put 1 = key bytes", "p.Kv/Put = p.Put -> stream p.Done"]);
        assert_eq!(read(&write(&all)), all);
    }
}
