//! The kinds of resources. Their tables drive parsing, the schema, reading the cloud, planning and export.

pub(crate) mod access;
pub(crate) mod app;
pub(crate) mod balancing;
pub(crate) mod bucket;
pub(crate) mod compute;
pub(crate) mod dns;
pub(crate) mod firewall;
pub(crate) mod instance;
pub(crate) mod listener;
pub(crate) mod network;
pub(crate) mod site;
pub(crate) mod storage;

use std::{collections::BTreeMap, sync::LazyLock};

use anyhow::Result;
use prost_reflect::MessageDescriptor;
use serde_json::Value;

use crate::{
    calls::{Call, Job},
    field::{Effect, Field, field},
    plan::Change,
    resource::{Id, Resource},
    state::{Listing, Observed},
    wire::Service,
};

/// In the order of creation: a kind refers only to earlier ones. Members follow access rules, so that a new site
/// is never served unprotected.
pub(crate) static ALL: [&Kind; 30] = [
    &storage::NAMESPACE,
    &dns::ZONE,
    &dns::RECORD,
    &bucket::BUCKET,
    &storage::OBJECT,
    &network::NETWORK,
    &network::SUBNET,
    &network::ROUTER,
    &network::ROUTER_SUBNET,
    &firewall::ADDRESS_GROUP,
    &firewall::SECURITY_GROUP,
    &firewall::RULE,
    &compute::IMAGE,
    &compute::SSH_KEY,
    &compute::PLACEMENT_GROUP,
    &compute::VOLUME,
    &storage::ACCESS_KEY,
    &instance::INSTANCE,
    &compute::ATTACHMENT,
    &network::FLOATING_IP,
    &access::CERTIFICATE,
    &balancing::LOAD_BALANCER,
    &balancing::POOL,
    &listener::LISTENER,
    &listener::POLICY,
    &listener::SITE_POLICY,
    &access::SITE_RULE,
    &access::LISTENER_RULE,
    &balancing::MEMBER,
    &app::APP,
];

const DESCRIPTION: Field = field("description", "description");
const ENABLED: Field = field("enabled", "admin_state_up").or("true");
const TAGS: Field = field("tag", "notes.tags");

/// Precedes the file's name in a tag or description, for the kinds whose records have no declaration.
pub(crate) const FILE_MARK: &str = "photon apply: ";

type References = Vec<(&'static str, Id)>;

pub(crate) struct Kind {
    pub(crate) name: &'static str,
    /// For a nested kind, the kind whose table contains it, and its key there.
    pub(crate) parent: &'static str,
    pub(crate) key: &'static str,
    /// An entry in a list of its parent. Like any setting, it is removed without `--prune`.
    pub(crate) is_part: bool,
    /// The key that `NAME = VALUE` sets.
    pub(crate) main_key: &'static str,
    pub(crate) fields: &'static [Field],
    /// Keys that stand for other resources.
    pub(crate) shorthands: &'static [Field],
    /// The kinds whose keys the shorthand accepts too.
    pub(crate) includes: &'static [&'static str],

    pub(crate) service: Service,
    /// The end of the calls' names, as in `UpdateNetwork`.
    pub(crate) noun: &'static str,
    /// The create call, if it is not named after `noun`.
    pub(crate) create: &'static str,
    /// The field of a request that has the settings.
    pub(crate) spec: &'static str,
    /// The field of a request that names the resource.
    pub(crate) selector: &'static str,
    /// The kind in `ListResources`.
    pub(crate) declared_as: &'static str,

    /// What a deletion loses. Empty if the file can create the resource again.
    pub(crate) loses: &'static str,
    /// It holds something that a new resource may need, such as a port, so it is deleted first.
    pub(crate) is_exclusive: bool,
    /// Another service may use it, and releases it in the background.
    pub(crate) is_used_elsewhere: bool,

    /// Returns the canonical names that a name inside a parent stands for.
    pub(crate) names: fn(&str, &str) -> Result<Vec<String>>,
    /// Returns a key's default, if it depends on other keys.
    pub(crate) default: fn(&Resource, &str) -> Option<Value>,
    /// Returns the references that no field's `target` describes.
    pub(crate) references: fn(&Resource) -> References,
    /// Turns the API's resources into rows, as [`Listing`] describes them.
    pub(crate) rows: fn(&mut Vec<Value>, &Listing) -> Result<()>,
    /// Returns `None` if the current value satisfies the new one.
    pub(crate) effect: fn(&Change, &Observed) -> Option<Effect>,
    pub(crate) calls: fn(&Job<'_>) -> Result<Vec<Call>>,
}

const fn kind(name: &'static str, service: Service, noun: &'static str, selector: &'static str) -> Kind {
    Kind {
        name,
        parent: "",
        key: name,
        is_part: false,
        main_key: "",
        fields: &[],
        shorthands: &[],
        includes: &[],
        service,
        noun,
        create: "",
        spec: "spec",
        selector,
        declared_as: selector,
        loses: "",
        is_exclusive: false,
        is_used_elsewhere: false,
        names: |_, name| Ok(vec![name.to_owned()]),
        default: |_, _| None,
        references: |_| Vec::new(),
        rows: |_, _| Ok(()),
        effect: |change, _| Some(change.field.effect),
        calls: |job| Ok(vec![job.standard_call()?]),
    }
}

pub(crate) fn find(name: &str) -> Option<&'static Kind> {
    ALL.into_iter().find(|kind| kind.name == name)
}

pub(crate) fn top_level() -> impl Iterator<Item = &'static Kind> {
    ALL.into_iter().filter(|kind| kind.parent.is_empty()).chain([&balancing::SITE])
}

impl Kind {
    pub(crate) fn rank(&self) -> usize {
        ALL.iter().position(|kind| kind.name == self.name).unwrap_or(ALL.len())
    }

    /// The others' names are fixed in the APIs, or are their content.
    pub(crate) fn is_renamable(&self) -> bool {
        let fixed = ["namespace", "zone", "bucket", "image", "ssh-key", "placement-group"];
        self.parent.is_empty() && !fixed.contains(&self.name)
    }

    pub(crate) fn field(&self, key: &str) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.key == key)
    }

    /// Returns the keys of the kind's tables, each with the kind that it belongs to. The first of a name counts.
    pub(crate) fn keys(&'static self) -> Vec<(&'static Self, &'static Field)> {
        let mut keys: Vec<_> = self.shorthands.iter().chain(self.fields).map(|field| (self, field)).collect();
        for included in self.includes.iter().filter_map(|name| find(name)) {
            for field in included.fields {
                let is_derived =
                    ["load-balancer", "port", "pool"].contains(&field.key) || field.key.starts_with("site-");
                if !is_derived && keys.iter().all(|(_, known)| known.key != field.key) {
                    keys.push((included, field));
                }
            }
        }
        keys.retain(|(_, field)| !field.is_hidden);
        keys
    }

    pub(crate) fn children(&self) -> Vec<&'static Self> {
        if !self.includes.is_empty() {
            return vec![&balancing::MEMBER, &listener::SITE_POLICY, &access::SITE_RULE];
        }
        ALL.into_iter().filter(|kind| kind.parent == self.name).collect()
    }

    pub(crate) fn create_method(&self) -> String {
        if self.create.is_empty() { format!("Create{}", self.noun) } else { self.create.to_owned() }
    }

    pub(crate) fn create_request(&self) -> Option<MessageDescriptor> {
        static REQUESTS: LazyLock<BTreeMap<&str, MessageDescriptor>> = LazyLock::new(|| {
            let request =
                |kind: &Kind| Some((kind.name, kind.service.method(&kind.create_method()).ok()?.input()));
            ALL.into_iter().filter_map(request).collect()
        });
        REQUESTS.get(self.name).cloned()
    }
}
