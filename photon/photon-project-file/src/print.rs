//! Writes resources as TOML.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{
    field::Content,
    json::Json as _,
    kinds::{self, Kind},
    resource::{Id, Resource, Resources, of_kind},
    template::{Scope, escape},
};

#[derive(Default)]
pub(crate) struct Printed {
    pub(crate) text: String,
    /// The files that the text refers to, whose content is not exported.
    pub(crate) missing_files: Vec<String>,
}

pub(crate) fn print(name: &str, resources: &Resources) -> Printed {
    let mut printed =
        Printed { text: format!("name = {}\n", quoted(name, Scope::Value)), ..Printed::default() };
    for kind in kinds::top_level() {
        for resource in of_kind(resources, kind.name, "") {
            let name = &resource.id.name;
            let path = format!("{}.{}", kind.name, key(name));
            printed.table(&path, resource);
            // Members are written in their pool's table, if it has one.
            let mut children = kind.children();
            let has_pool = kind.name == "pool" || kind.name == "site" || resource.values["listen"].is_array();
            children.retain(|child| child.name != "member" || has_pool);
            printed.children(&path, name, &children, resources);
        }
    }
    // A listener or a second pool that a shorthand stands for has no table of its own.
    let parents: BTreeSet<Id> = resources.values().filter_map(Resource::parent).collect();
    for id in parents.iter().filter(|id| !resources.contains_key(id)) {
        let has_table =
            ["site", "load-balancer"].iter().any(|kind| resources.contains_key(&Id::new(kind, &id.name)));
        if let Some(kind) =
            kinds::find(id.kind).filter(|_| id.kind == "listener" || (id.kind == "pool" && !has_table))
        {
            let path = format!("{}.{}", id.kind, key(&id.name));
            printed.text += &format!("\n[{path}]\n");
            printed.children(&path, &id.name, &kind.children(), resources);
        }
    }
    printed
}

impl Printed {
    fn table(&mut self, path: &str, resource: &Resource) {
        self.text += &format!("\n[{path}]\n");
        for (name, value) in self.settings(resource) {
            self.text += &format!("{name} = {value}\n");
        }
    }

    /// Only the first of `kinds` can be a list of parts, which must directly follow its parent's keys.
    fn children(&mut self, path: &str, parent: &str, kinds: &[&'static Kind], resources: &Resources) {
        for kind in kinds {
            let mut children = of_kind(resources, kind.name, parent);
            children.sort_by_key(|child| child.values["position"].number());
            if children.is_empty() {
                continue;
            }
            if kind.is_part && children.iter().all(|child| child.values.entries().is_empty()) {
                let names = children.iter().map(|child| child.id.name.as_str()).collect();
                self.text += &format!("{} = {}\n", kind.key, value(&names));
            } else if kind.is_part || !kind.main_key.is_empty() {
                self.text += &format!("\n[{path}.{}]\n", kind.key);
                for child in children {
                    let entry = match &self.settings(child)[..] {
                        [(name, only)] if name == kind.main_key => only.clone(),
                        settings => inline_table(settings),
                    };
                    self.text += &format!("{} = {entry}\n", key(&child.id.name));
                }
            } else {
                for child in children {
                    self.table(&format!("{path}.{}.{}", kind.key, key(&child.id.name)), child);
                }
            }
        }
    }

    fn settings(&mut self, resource: &Resource) -> Vec<(String, String)> {
        let mut settings = Vec::new();
        for (_, field) in resource.kind.keys() {
            let Some(setting) = resource.values.get(field.key) else { continue };
            let text = match field.content_type() {
                None => value(setting),
                Some(Content::Public) => format!("{{ text = {} }}", quoted(setting.text(), Scope::Text)),
                Some(content) => {
                    let Id { kind, parent, name } = &resource.id;
                    let ending = match content {
                        Content::Directory => "/compose.yaml".to_owned(),
                        _ => format!(".{}", field.key),
                    };
                    // A name must not lead out of the file's directory.
                    let path =
                        format!("{kind}/{parent}/{name}{ending}").replace("//", "/").replace("..", "__");
                    self.missing_files.push(path.clone());
                    quoted(&path, Scope::Value)
                }
            };
            settings.push((field.key.to_owned(), text));
        }
        settings
    }
}

pub(crate) fn value(setting: &Value) -> String {
    match setting {
        Value::String(text) => quoted(text, Scope::Value),
        Value::Array(items) if items.len() == 1 => value(&items[0]),
        Value::Array(items) => format!("[{}]", items.iter().map(value).collect::<Vec<_>>().join(", ")),
        Value::Object(map) => {
            inline_table(&map.iter().map(|(name, item)| (key(name), value(item))).collect::<Vec<_>>())
        }
        _ => setting.to_string(),
    }
}

fn inline_table(settings: &[(String, String)]) -> String {
    let pairs: Vec<_> = settings.iter().map(|(name, value)| format!("{name} = {value}")).collect();
    if pairs.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", pairs.join(", ")) }
}

fn key(name: &str) -> String {
    let is_bare = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_bare && !name.is_empty() { name.to_owned() } else { quoted(name, Scope::Value) }
}

/// JSON's escapes are TOML's too.
fn quoted(text: &str, scope: Scope) -> String {
    photon_runtime::output::printable(&Value::from(escape(text, scope)).to_string()).into_owned()
}
