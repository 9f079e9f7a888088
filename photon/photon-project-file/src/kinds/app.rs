//! Compose applications. One stands for an instance, a volume and a security group with its name, and for the
//! version that its guest runs.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use anyhow::{Context as _, Result, bail, ensure};
use photon_client::syntax::target::Target;
use photon_records::declarations::digest;
use serde_json::json;

use super::{
    Kind,
    compute::{ATTACHMENT, VOLUME},
    firewall::{RULE, SECURITY_GROUP},
    instance::INSTANCE,
    kind,
};
use crate::{
    apps::bundle::Bundle,
    content::Data,
    field::{Content, Shape, extra},
    json::Json as _,
    resource::{Id, Mistakes, Resource, Resources, of_kind},
    shorthand::expand_one,
    syntax::{DISK, MEMORY},
    wire::Service::PlasmaVmc,
};

/// The tag of an application's instance.
pub(crate) const TAG: &str = "photon-app";
/// A change of this text or of [`IMAGE`] would rebuild every application.
pub(crate) const USER_DATA: &str = include_str!("../../guest/user-data.sh");
const IMAGE: &str = "debian:13";
pub(super) const VOLUME_BYTES: u64 = 10 << 30;

pub(crate) static APP: Kind = Kind {
    fields: &[
        extra(
            "compose",
            Shape::Content(Content::Directory),
            "Path of the compose file. Its directory is delivered.",
        ),
        extra("secret", Shape::Content(Content::Secrets), "Variables for the compose file, by name."),
        extra("login", Shape::Content(Content::Secrets), "USER:PASSWORD for each private registry."),
        extra("insecure-registry", Shape::List, "Registries without TLS, such as registry.example.org:5000."),
    ],
    shorthands: &[
        extra("exclude", Shape::List, "Patterns of the files and directories that are not delivered."),
        extra("size", Shape::Text, "Size of the volume for images and data. Default: 10G.").syntax(&DISK),
        extra("memory", Shape::Text, "Memory of the guest. Default: 1G.").syntax(&MEMORY),
        extra("cpus", Shape::Number, "vCPUs of the guest. Default: 1."),
        extra("recovers", Shape::Flag, "Replicate the disks, and fail over to another node."),
        extra("image", Shape::Text, "An image of Debian with cloud-init. Default: debian:13."),
        extra("network", Shape::Text, "Name of the guest's network. Default: default."),
    ],
    references: |app| ["instance", "volume"].map(|kind| ("", Id::new(kind, &app.id.name))).into(),
    calls: |_| Ok(Vec::new()),
    ..kind("app", PlasmaVmc, "", "")
};

/// Returns the resources that an application stands for.
pub(crate) fn expand(app: &mut Resource, declared: &Resources) -> Result<Vec<Resource>> {
    ensure!(
        app.data.contains_key("compose"),
        "it needs the key compose, such as: compose = \"compose.yaml\""
    );
    check_secrets(app)?;
    let name = app.id.name.clone();
    let network = app.take("network");
    let network = network.as_str().unwrap_or("default");
    ensure!(!network.contains([',', ':']), "network: expected only the name of a network");
    let mut instance = json!({ "image": IMAGE, "network": [format!("{network},group={name}")] });
    let mut volume = json!({});
    for key in ["image", "memory", "cpus", "recovers", "size"] {
        if let Some(value) = Some(app.take(key)).filter(|value| !value.is_null()) {
            let values = if key == "size" { &mut volume } else { &mut instance };
            values[key] = value;
        }
    }
    let mut parts = vec![
        app.derive(&INSTANCE, "", &name, instance),
        app.derive(&VOLUME, "", &name, volume),
        app.derive(&ATTACHMENT, &name, &name, json!({})),
    ];
    let group = app.derive(&SECURITY_GROUP, "", &name, json!({}));
    if !declared.contains_key(&group.id) {
        parts.extend(expand_one(group.clone(), declared)?.1);
    }
    parts.push(group);
    Ok(parts)
}

fn check_secrets(app: &Resource) -> Result<()> {
    let none = BTreeMap::new();
    let secrets = |key: &str| match app.data.get(key) {
        Some(Data::Secrets(secrets)) => secrets,
        _ => &none,
    };
    for name in secrets("secret").keys() {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let begins_well = name.starts_with(|first: char| !first.is_ascii_digit());
        ensure!(is_plain && begins_well, "secret: {name:?} is no name for a variable");
        let is_reserved = ["PATH", "HOME"].contains(&name.as_str()) || name.starts_with("DOCKER_");
        ensure!(!is_reserved, "secret: {name} would change how Docker runs; choose another name");
    }
    for (registry, login) in secrets("login") {
        ensure!(login.contains(':'), "login: that of {registry} is not USER:PASSWORD");
    }
    Ok(())
}

/// Finishes the applications' resources, once other tables have added to them. `private` has the project file, and
/// the files that it names.
pub(crate) fn complete(resources: &mut Resources, private: &[PathBuf]) -> Mistakes {
    let mut mistakes = Vec::new();
    let apps: Vec<Resource> = of_kind(resources, APP.name, "").into_iter().cloned().collect();
    for mut app in apps {
        let result = load_bundle(&mut app, private).context("compose");
        if let Err(error) = result.and_then(|()| admit_nodes(&app, resources)) {
            mistakes.push((app.line_of("compose"), format!("{error:#}")));
        }
        let Some(instance) = resources.get_mut(&Id::new(INSTANCE.name, &app.id.name)) else { continue };
        instance.values["tag"][TAG] = "compose".into();
        if instance.values["user-data"].is_null() {
            instance.values["user-data"] = digest(USER_DATA).into();
            instance.data.insert("user-data", Data::Bytes(USER_DATA.into()));
        }
        // A guest that is off cannot get a version.
        if instance.values["off"] == true {
            resources.remove(&app.id);
        } else {
            resources.insert(app.id.clone(), app);
        }
    }
    mistakes
}

fn load_bundle(app: &mut Resource, private: &[PathBuf]) -> Result<()> {
    let excluded = app.take("exclude");
    let Some(Data::Location(path)) = app.data.get("compose") else { bail!("expected a path") };
    let bundle = Bundle::read(path, &excluded.texts(), private)?;
    app.values["compose"] = bundle.digest().into();
    app.data.insert("compose", Data::Bundle(Arc::new(bundle)));
    Ok(())
}

/// Opens SSH and the members' ports to the nodes, which run the sites and the tunnels.
fn admit_nodes(app: &Resource, resources: &mut Resources) -> Result<()> {
    let name = &app.id.name;
    let mut traffic = vec!["tcp:22".to_owned()];
    for (member, port) in members(name, resources) {
        let pool = resources.get(&Id::new("pool", &member.id.parent));
        let is_udp = pool.is_some_and(|pool| pool.values["protocol"] == "udp");
        traffic.extend(is_udp.then(|| format!("udp:{port}")));
        let check_port = member.values["check-port"].as_u64().filter(|port| *port > 0);
        traffic.extend(check_port.into_iter().chain([port.into()]).map(|port| format!("tcp:{port}")));
    }
    for text in traffic {
        for rule in (RULE.names)(name, &format!("{text} from hosts"))? {
            let rule = app.derive(&RULE, name, &rule, json!({}));
            resources.entry(rule.id.clone()).or_insert(rule);
        }
    }
    Ok(())
}

/// Returns the file's members that lead to an application, with their ports.
pub(crate) fn members<'a>(name: &str, resources: &'a Resources) -> Vec<(&'a Resource, u16)> {
    let members = resources.values().filter(|resource| resource.id.kind == "member");
    let with_port = members.filter_map(|member| match Target::parse(&member.id.name) {
        Ok(Target::Instance(instance, port)) if instance == name => Some((member, port)),
        _ => None,
    });
    with_port.collect()
}

/// For an export: returns the application that an instance runs, and removes from the instance what that implies.
pub(crate) fn extract(instance: &mut Resource) -> Option<Resource> {
    instance.values["tag"].get(TAG)?;
    instance.values["tag"].as_object_mut()?.remove(TAG);
    if instance.values["tag"] == json!({}) {
        instance.take("tag");
    }
    if instance.values["user-data"] == digest(USER_DATA) {
        instance.take("user-data");
    }
    Some(instance.derive(&APP, "", &instance.id.name, json!({ "compose": "unknown" })))
}
