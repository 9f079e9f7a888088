//! Translates the APIs' listings of a project into the file's terms.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::{
    field::Field,
    json::Json as _,
    kinds::{self, Kind},
    pools::Pool,
    resource::{Id, Resource},
};

/// The APIs' resources. A *row* is one of them, with these additions:
///
/// - `id`, `name`, and for a nested kind `parent_id` or the name of its `parent`;
/// - `declared`: its `file`, `name`, `notes`, `digests` and `version` from `ListResources`;
/// - `extra`: the values of keys that are no field of the resource;
/// - `defaults`: the defaults that depend on the cloud. Null means that there is none.
#[derive(Default)]
pub(crate) struct Listing {
    pub(crate) rows: BTreeMap<&'static str, Vec<Value>>,
    /// Includes the resources of `usable`.
    pub(crate) by_id: BTreeMap<String, Value>,
    /// The value of `declared`, by `KIND/ID`.
    pub(crate) declared: BTreeMap<String, Value>,
    /// What a file may name but does not describe: ports, and other projects' images and networks.
    pub(crate) usable: BTreeSet<Id>,
    /// The pools of the load balancers that have guests as members.
    pub(crate) pools: Vec<Pool>,
}

impl Listing {
    pub(crate) fn add(&mut self, kind: &'static str, mut rows: Vec<Value>) {
        let mut names = BTreeSet::new();
        for row in &mut rows {
            let id = row["id"].text().to_owned();
            if let Some(kind) = kinds::find(kind).filter(|_| row["declared"].is_null()) {
                row["declared"] = self.declaration(kind.declared_as, &id).clone();
            }
            // The API's name of a key lacks the instance that has this copy.
            if row["name"].is_null() || kind == "access-key" {
                row["name"] = row["declared"]["name"].clone();
            }
            // The compatible APIs allow resources without a name, and several of one name.
            if row["name"].text().is_empty() || !names.insert(format!("{}{}", row["parent_id"], row["name"]))
            {
                let suffix = id.get(id.len().saturating_sub(12)..).unwrap_or(&id);
                row["name"] = format!("{kind}-{}", suffix.to_ascii_lowercase()).into();
            }
            self.by_id.insert(id, row.clone());
        }
        self.rows.entry(kind).or_default().extend(rows);
    }

    pub(crate) fn of_kind(&self, kind: &str) -> &[Value] {
        self.rows.get(kind).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn declaration(&self, kind: &str, id: &str) -> &Value {
        self.declared.get(&format!("{kind}/{id}")).unwrap_or(&Value::Null)
    }

    pub(crate) fn get(&self, id: &Value) -> &Value {
        self.by_id.get(id.text()).filter(|_| !id.text().is_empty()).unwrap_or(&Value::Null)
    }

    pub(crate) fn name(&self, id: &Value) -> String {
        self.get(id).get("name").unwrap_or(id).text().to_owned()
    }

    /// Returns the name of the instance whose first port this is.
    pub(crate) fn instance_of(&self, port_id: &Value) -> Option<&str> {
        let instance = self.get(&self.get(port_id)["device_id"]);
        instance["name"].as_str().filter(|_| instance["interfaces"][0]["port_id"] == *port_id)
    }
}

#[derive(Clone)]
pub(crate) struct Observed {
    pub(crate) resource: Resource,
    /// The name of the file that owns it once the plan's takeovers are done, or empty.
    pub(crate) file: String,
    /// The same, as the cloud has it now.
    pub(crate) stored_file: String,
    pub(crate) row: Value,
}

impl Observed {
    /// Whether it is a part that cannot be marked, and so belongs to the file of its parent.
    pub(crate) fn is_setting(&self) -> bool {
        self.resource.kind.is_part && self.row["declared"].is_null()
    }

    /// Returns the value that the key has if `settings` leaves it out. Null: any.
    pub(crate) fn default(&self, field: &Field, settings: &Resource) -> Value {
        self.row["defaults"].get(field.key).cloned().unwrap_or_else(|| settings.default(field))
    }
}

#[derive(Default, Clone)]
pub(crate) struct State {
    pub(crate) resources: BTreeMap<Id, Observed>,
    pub(crate) usable: BTreeSet<Id>,
    pub(crate) pools: Vec<Pool>,
}

impl State {
    pub(crate) fn new(listing: &Listing) -> Result<Self> {
        let mut state =
            Self { resources: BTreeMap::new(), usable: listing.usable.clone(), pools: listing.pools.clone() };
        for kind in kinds::ALL {
            let mut rows = listing.of_kind(kind.name).to_vec();
            (kind.rows)(&mut rows, listing).with_context(|| format!("a {} cannot be read", kind.name))?;
            for row in rows {
                let resource = translate(kind, &row, listing);
                let file = row["declared"]["file"].text().to_owned();
                let observed = Observed { resource, stored_file: file.clone(), file, row };
                state.resources.insert(observed.resource.id.clone(), observed);
            }
        }
        state.inherit_files();
        Ok(state)
    }

    /// Gives each setting the file of its parent.
    pub(crate) fn inherit_files(&mut self) {
        let settings = self.resources.iter().filter(|(_, observed)| observed.is_setting());
        let owners = settings.filter_map(|(id, observed)| {
            Some((id.clone(), self.resources.get(&observed.resource.parent()?)?.file.clone()))
        });
        for (id, file) in Vec::from_iter(owners) {
            self.resources.entry(id).and_modify(|observed| observed.file = file);
        }
    }

    /// Returns the row of an instance, or null.
    pub(crate) fn instance(&self, name: &str) -> &Value {
        self.resources.get(&Id::new("instance", name)).map_or(&Value::Null, |observed| &observed.row)
    }
}

/// Whether a command or a restore has changed an instance's `image` or `user_data` since the file noted it.
pub(crate) fn is_outdated(row: &Value, field: &str) -> bool {
    row["declared"]["notes"].get(format!("outdated:{field}")).is_some()
}

/// Returns the value that the file had for a noted key, or null.
pub(crate) fn note(row: &Value, key: &str) -> Value {
    serde_json::from_str(row["declared"]["notes"][key].text()).unwrap_or_default()
}

fn translate(kind: &'static Kind, row: &Value, listing: &Listing) -> Resource {
    let parent = row["parent"].as_str().map_or_else(|| listing.name(&row["parent_id"]), str::to_owned);
    let mut resource = Resource::new(kind, &parent, row["name"].text());
    resource.is_implied = row["is_implied"] == true;
    for field in kind.fields {
        let value = match row.at(field.read) {
            _ if field.read.is_empty() => {
                row["extra"].get(field.key).cloned().unwrap_or_else(|| note(row, field.key))
            }
            Value::Null => resource.default(field),
            value => field.decode(value, &|id| listing.name(id)),
        };
        if !value.is_null() {
            resource.values[field.key] = value;
        }
    }
    resource
}
