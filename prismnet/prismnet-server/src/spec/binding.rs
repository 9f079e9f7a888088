//! Validates port bindings.

use prismnet_proto::v1::{Binding, NamespacePlace, TapPlace, binding::Place};

use super::{Invalid, TEXT_BYTES_MAX, quoted};
use crate::metadata::records::{BindingRecord, PlugRecord};

/// What Linux takes (`IFNAMSIZ`).
const INTERFACE_BYTES_MAX: usize = 15;
/// Where `ip netns` has network namespaces.
const NAMESPACES: &str = "/run/netns/";
const PATH_BYTES_MAX: usize = 4_095;

/// Where a port is to be plugged in. `here` is the machine that is meant where none is named, if this process drives one.
pub(crate) fn binding(spec: &Binding, here: Option<&str>) -> Result<BindingRecord, Invalid> {
    let machine = match spec.machine.as_str() {
        "" => here.ok_or_else(|| {
            let accepted = "a node name, because this process manages no node";
            Invalid::new("machine", "nothing", accepted)
        })?,
        named => named,
    };
    if machine.len() > TEXT_BYTES_MAX || machine.contains(|char: char| char == '/' || char.is_control()) {
        return Err(Invalid::new("machine", quoted(machine), "the name of a node"));
    }
    let plug = match &spec.place {
        Some(Place::Namespace(NamespacePlace { path, interface })) => PlugRecord::Namespace {
            path: namespace(path)?,
            interface: device("interface", interface)?.unwrap_or_else(|| "eth0".to_owned()),
        },
        Some(Place::Tap(TapPlace { device: name, user })) => {
            PlugRecord::Tap { device: device("device", name)?, user: *user }
        }
        None => return Err(Invalid::new("place", "nothing", "a network namespace or a tap device")),
    };
    Ok(BindingRecord { machine: machine.to_owned(), plug })
}

/// The file of a network namespace.
fn namespace(named: &str) -> Result<String, Invalid> {
    let is_name = !named.is_empty() && !named.contains('/') && !matches!(named, "." | "..");
    let is_whole = named.len() <= PATH_BYTES_MAX && !named.contains(char::is_control);
    match is_whole && (is_name || named.starts_with('/')) {
        true if is_name => Ok(format!("{NAMESPACES}{named}")),
        true => Ok(named.to_owned()),
        false => {
            let accepted = "a network namespace, by its name or its file, such as web or /proc/4711/ns/net";
            Err(Invalid::new("path", quoted(named), accepted))
        }
    }
}

/// What an interface is called, if that is said.
fn device(field: &str, named: &str) -> Result<Option<String>, Invalid> {
    let is_known = |char: char| !char.is_whitespace() && !char.is_control() && !matches!(char, '/' | ':');
    if named.len() > INTERFACE_BYTES_MAX || !named.chars().all(is_known) || matches!(named, "." | "..") {
        let accepted = format!("the name of an interface, of at most {INTERFACE_BYTES_MAX} bytes");
        return Err(Invalid::new(field, quoted(named), accepted));
    }
    Ok(Some(named.to_owned()).filter(|named| !named.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_namespace(machine: &str, path: &str, interface: &str) -> Binding {
        let place = NamespacePlace { path: path.to_owned(), interface: interface.to_owned() };
        Binding { machine: machine.to_owned(), place: Some(Place::Namespace(place)) }
    }

    #[test]
    fn namespace_is_found_by_its_name_or_its_file() {
        let record = binding(&in_namespace("", "web", ""), Some("host-1")).unwrap();
        let plug = PlugRecord::Namespace { path: "/run/netns/web".to_owned(), interface: "eth0".to_owned() };
        assert_eq!(record, BindingRecord { machine: "host-1".to_owned(), plug });
        let record = binding(&in_namespace("host-2", "/proc/7/ns/net", "net1"), Some("host-1")).unwrap();
        let plug = PlugRecord::Namespace { path: "/proc/7/ns/net".to_owned(), interface: "net1".to_owned() };
        assert_eq!(record, BindingRecord { machine: "host-2".to_owned(), plug });
    }

    #[test]
    fn place_that_no_machine_has_is_refused() {
        for (wrong, field) in [
            (in_namespace("", "web", ""), "machine"),
            (in_namespace("a/b", "web", ""), "machine"),
            (in_namespace("host-1", "", ""), "path"),
            (in_namespace("host-1", "../web", ""), "path"),
            (in_namespace("host-1", "web", "an-interface-too-long"), "interface"),
            (in_namespace("host-1", "web", "eth 0"), "interface"),
            (Binding { machine: "host-1".to_owned(), place: None }, "place"),
        ] {
            let refused = binding(&wrong, None).unwrap_err().to_string();
            assert!(refused.starts_with(&format!("{field}: ")), "{refused}");
        }
    }
}
