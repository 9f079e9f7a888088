//! Validates port bindings.

use prismnet_proto::v1::{Binding, NamespacePlace, TapPlace, binding::Place};

use super::{InvalidField, TEXT_BYTES_MAX, quoted};
use crate::metadata::records::{BindingRecord, PlugRecord};

/// The longest interface name that Linux accepts (`IFNAMSIZ`).
const INTERFACE_BYTES_MAX: usize = 15;
/// The directory where `ip netns` keeps named network namespaces.
const NETNS_DIR: &str = "/run/netns/";
const PATH_BYTES_MAX: usize = 4_095;

/// Validates a port binding. If it names no node, it defaults to `local_node`, the node that this process
/// manages.
pub(crate) fn binding(spec: &Binding, local_node: Option<&str>) -> Result<BindingRecord, InvalidField> {
    let node = match spec.machine.as_str() {
        "" => local_node.ok_or_else(|| {
            let accepted = "a node name, because this process manages no node";
            InvalidField::new("machine", "nothing", accepted)
        })?,
        name => name,
    };
    if node.len() > TEXT_BYTES_MAX || node.contains(|char: char| char == '/' || char.is_control()) {
        return Err(InvalidField::new("machine", quoted(node), "the name of a node"));
    }
    let plug = match &spec.place {
        Some(Place::Namespace(NamespacePlace { path, interface })) => PlugRecord::Namespace {
            path: namespace_path(path)?,
            interface: validate_interface_name("interface", interface)?.unwrap_or_else(|| "eth0".to_owned()),
        },
        Some(Place::Tap(TapPlace { device: name, user })) => {
            PlugRecord::Tap { device: validate_interface_name("device", name)?, user: *user }
        }
        None => return Err(InvalidField::new("place", "nothing", "a network namespace or a tap device")),
    };
    Ok(BindingRecord { machine: node.to_owned(), plug })
}

/// Resolves a network namespace's name or path to a path.
fn namespace_path(name_or_path: &str) -> Result<String, InvalidField> {
    let is_name =
        !name_or_path.is_empty() && !name_or_path.contains('/') && !matches!(name_or_path, "." | "..");
    let is_valid_path = name_or_path.len() <= PATH_BYTES_MAX && !name_or_path.contains(char::is_control);
    match is_valid_path && (is_name || name_or_path.starts_with('/')) {
        true if is_name => Ok(format!("{NETNS_DIR}{name_or_path}")),
        true => Ok(name_or_path.to_owned()),
        false => {
            let accepted = "a network namespace, by its name or its file, such as web or /proc/4711/ns/net";
            Err(InvalidField::new("path", quoted(name_or_path), accepted))
        }
    }
}

/// Validates an interface name. Returns `None` if it is empty.
fn validate_interface_name(field: &str, name: &str) -> Result<Option<String>, InvalidField> {
    let is_allowed = |char: char| !char.is_whitespace() && !char.is_control() && !matches!(char, '/' | ':');
    if name.len() > INTERFACE_BYTES_MAX || !name.chars().all(is_allowed) || matches!(name, "." | "..") {
        let accepted = format!("the name of an interface, of at most {INTERFACE_BYTES_MAX} bytes");
        return Err(InvalidField::new(field, quoted(name), accepted));
    }
    Ok(Some(name.to_owned()).filter(|name| !name.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_namespace(node: &str, path: &str, interface: &str) -> Binding {
        let place = NamespacePlace { path: path.to_owned(), interface: interface.to_owned() };
        Binding { machine: node.to_owned(), place: Some(Place::Namespace(place)) }
    }

    #[test]
    fn namespace_is_accepted_by_name_or_path() {
        let record = binding(&in_namespace("", "web", ""), Some("host-1")).unwrap();
        let plug = PlugRecord::Namespace { path: "/run/netns/web".to_owned(), interface: "eth0".to_owned() };
        assert_eq!(record, BindingRecord { machine: "host-1".to_owned(), plug });
        let record = binding(&in_namespace("host-2", "/proc/7/ns/net", "net1"), Some("host-1")).unwrap();
        let plug = PlugRecord::Namespace { path: "/proc/7/ns/net".to_owned(), interface: "net1".to_owned() };
        assert_eq!(record, BindingRecord { machine: "host-2".to_owned(), plug });
    }

    #[test]
    fn invalid_bindings_are_rejected() {
        for (invalid, field) in [
            (in_namespace("", "web", ""), "machine"),
            (in_namespace("a/b", "web", ""), "machine"),
            (in_namespace("host-1", "", ""), "path"),
            (in_namespace("host-1", "../web", ""), "path"),
            (in_namespace("host-1", "web", "an-interface-too-long"), "interface"),
            (in_namespace("host-1", "web", "eth 0"), "interface"),
            (Binding { machine: "host-1".to_owned(), place: None }, "place"),
        ] {
            let error = binding(&invalid, None).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{field}: ")), "{error}");
        }
    }
}
