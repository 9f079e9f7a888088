//! Lists a project. Any failed listing fails the whole read, so a resource is never taken for absent.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::LocalBoxFuture, stream};
use photon_projects::DEFAULT_PROJECT;
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::{
    apps,
    cloud::Cloud,
    json::Json as _,
    kinds::{self, Kind, access, dns::record_name, listener, site},
    objects,
    pools::{self, Pool},
    resource::{Id, ProjectFile, of_kind},
    state::Listing,
    syntax,
    wire::Service::{self, FiberLb, FlareDb, FlashDns, LightningStor, PlasmaVmc, PrismNet},
};

const CONCURRENT_CALLS: usize = 16;

/// The kinds that a project may have and a file cannot describe, with their lists.
pub(crate) const OTHER_KINDS: [(&str, Service, &str); 4] = [
    ("port", PrismNet, "ListPorts"),
    ("snapshot", PlasmaVmc, "ListSnapshots"),
    ("template", PlasmaVmc, "ListTemplates"),
    ("webhook", LightningStor, "ListWebhooks"),
];

#[derive(Clone, Copy)]
pub(crate) enum Depth<'a> {
    /// Only the top-level resources.
    Overview,
    /// Leaves out the namespaces and the contents of zones and buckets that the file does not mention.
    Mentioned(&'a ProjectFile),
    /// Everything, and the objects that the file names.
    Complete(Option<&'a ProjectFile>),
}

impl Depth<'_> {
    pub(crate) fn includes(self, kind: &'static str, row: &Value) -> bool {
        match self {
            Self::Overview => false,
            Self::Mentioned(file) => file.resources.contains_key(&Id::new(kind, row["name"].text())),
            Self::Complete(_) => true,
        }
    }
}

pub(crate) type Task<'a> = LocalBoxFuture<'a, Result<Vec<Value>>>;

/// Returns the tasks' results in their order.
pub(crate) async fn run_all(tasks: Vec<Task<'_>>) -> Result<Vec<Vec<Value>>> {
    stream::iter(tasks).buffered(CONCURRENT_CALLS).try_collect().await
}

pub(crate) async fn read(cloud: &Cloud, depth: Depth<'_>) -> Result<Listing> {
    let mut listing = Listing::default();
    // Ports come first, since a load balancer's port has the load balancer's ID.
    let mut lists: Vec<_> =
        OTHER_KINDS.iter().map(|(kind, service, method)| (*kind, *service, (*method).to_owned())).collect();
    for kind in kinds::ALL.into_iter().filter(|kind| is_listed(kind, depth)) {
        let noun = if kind.service == FlareDb { "DeclaredNamespace" } else { kind.noun };
        lists.push((kind.name, kind.service, format!("List{noun}s")));
    }
    lists.retain(|(_, service, _)| cloud.has(*service));
    let tasks = lists.iter().map(|(kind, service, method)| {
        // Only a request without a project lists what other projects share.
        let project = ["image", "network", "subnet"].contains(kind).then_some("");
        cloud.list(*service, method, json!({ "project": project })).boxed_local()
    });
    let results = run_all(tasks.collect()).await?;

    // In this order, a resource never gets the declaration of an earlier one with its name.
    let services = [PlasmaVmc, PrismNet, FiberLb, FlashDns, LightningStor].into_iter();
    let tasks = services
        .filter(|service| cloud.has(*service))
        .map(|service| declarations(cloud, service).boxed_local());
    for declaration in run_all(tasks.collect()).await?.concat() {
        listing.declared.insert(declaration["key"].text().to_owned(), declaration);
    }

    for ((kind, ..), rows) in lists.iter().zip(results) {
        add_top_level(&mut listing, cloud, kind, rows);
    }
    if !matches!(depth, Depth::Overview) {
        add_nested(&mut listing, cloud, depth).await?;
        listing.pools = Box::pin(read_pools(&listing, cloud)).await?;
        Box::pin(objects::read(&mut listing, cloud, depth)).await.context("the buckets cannot be read")?;
    }
    if let Depth::Mentioned(file) | Depth::Complete(Some(file)) = depth {
        let tasks =
            of_kind(&file.resources, "app", "").into_iter().map(|app| apps::read(app, file, &listing, cloud));
        let rows: Vec<_> = stream::iter(tasks).buffered(CONCURRENT_CALLS).try_collect().await?;
        listing.add("app", rows.into_iter().flatten().collect());
    }
    Ok(listing)
}

async fn read_pools(listing: &Listing, cloud: &Cloud) -> Result<Vec<Pool>> {
    let guests =
        listing.of_kind("member").iter().filter(|row| row["subnet_id"] != "" || row["instance_id"] != "");
    let balancers: BTreeSet<_> =
        guests.map(|row| listing.get(&row["parent_id"])["load_balancer_id"].text()).collect();
    let tasks = balancers.into_iter().map(|balancer| pools::read(cloud, balancer));
    let pools: Vec<_> = stream::iter(tasks).buffered(CONCURRENT_CALLS).try_collect().await?;
    Ok(pools.concat())
}

fn is_listed(kind: &Kind, depth: Depth<'_>) -> bool {
    match (kind.name, depth) {
        ("namespace", Depth::Mentioned(file)) => file.resources.keys().any(|id| id.kind == kind.name),
        ("app", _) => false,
        ("rule", _) => !matches!(depth, Depth::Overview),
        _ => kind.parent.is_empty(),
    }
}

pub(crate) async fn declarations(cloud: &Cloud, service: Service) -> Result<Vec<Value>> {
    let mut client = cloud.declarations(service)?;
    let response = timeout(cloud.timeout(), client.resources(&cloud.project.id)).await;
    let response = response.unwrap_or_else(|_elapsed| Err(Status::unavailable("the request timed out")));
    let is_older = response.as_ref().is_err_and(|status| status.code() == Code::Unimplemented);
    let advice = if is_older { "; upgrade all nodes first" } else { "" };
    let resources = response
        .with_context(|| format!("{} did not list the project's resources{advice}", service.name()))?;
    let rows = resources.into_iter().map(|resource| {
        let declaration = resource.declaration.unwrap_or_default();
        json!({
            "key": format!("{}/{}", resource.kind, resource.id),
            "version": resource.version,
            "digests": resource.digests,
            "file": declaration.file,
            "name": declaration.name,
            "notes": declaration.notes,
        })
    });
    Ok(rows.collect())
}

fn add_top_level(listing: &mut Listing, cloud: &Cloud, kind: &'static str, rows: Vec<Value>) {
    // Without a selection, the operator's commands create zones that belong to no project.
    let has_operator_zones = !cloud.project.is_selected && cloud.project.name == DEFAULT_PROJECT;
    let mut own = Vec::new();
    for mut row in rows {
        if row["id"].is_null() {
            row["id"] = row["name"].clone();
        }
        let project = row.get("project_id").unwrap_or_else(|| &row["project"]).text();
        let is_own = project == cloud.project.id
            || kind == "namespace"
            || (kind == "zone" && project.is_empty() && has_operator_zones);
        let is_shared = ["is_public", "shared", "external"].iter().any(|key| row[key] == true)
            || (kind == "subnet" && !listing.get(&row["network_id"]).is_null());
        match kind {
            "zone" => row["name"] = syntax::host(row["name"].text()).into(),
            "namespace" => row["declared"]["file"] = row["file"].clone(),
            _ => {}
        }
        if kind == "port" || (is_shared && !is_own) {
            listing.usable.insert(Id::new(kind, row["name"].text()));
        }
        if is_own {
            own.push(row);
        } else if is_shared {
            listing.by_id.insert(row["id"].text().to_owned(), row);
        }
    }
    listing.add(kind, own);
}

async fn add_nested(listing: &mut Listing, cloud: &Cloud, depth: Depth<'_>) -> Result<()> {
    for (kind, service, method, parent) in [
        ("record", FlashDns, "ListRecordSets", "zone"),
        ("member", FiberLb, "ListMembers", "pool"),
        ("policy", FiberLb, "ListPolicies", "listener"),
        ("access-rule", FiberLb, "ListAccessRules", "listener"),
    ] {
        let mut parents: Vec<&Value> = listing.of_kind(parent).iter().collect();
        parents.retain(|row| match parent {
            "zone" => depth.includes(parent, row),
            "listener" => ["http", "https"].contains(&row["protocol"].text()),
            _ => true,
        });
        let tasks =
            parents.iter().map(|row| cloud.list(service, method, json!({ parent: row["id"] })).boxed_local());
        let mut rows = Vec::new();
        for (parent, children) in parents.iter().zip(run_all(tasks.collect()).await?) {
            for mut row in children {
                row["parent_id"] = parent["id"].clone();
                if kind == "record" {
                    let owner = row["name"].text().to_ascii_lowercase();
                    row["id"] = format!("{} {owner} {}", parent["id"].text(), row["type"].text()).into();
                    row["name"] = record_name(parent["name"].text(), &owner, row["type"].text()).into();
                    // A set that was written after the declarations were read may not be the declared one.
                    if row["version"].number()
                        > listing.declaration("record_set", row["id"].text())["version"].number()
                    {
                        row["declared"] = json!({});
                    }
                } else if kind == "access-rule" {
                    row["id"] = format!("{}/{}", parent["id"].text(), row["name"].text()).into();
                }
                rows.push(row);
            }
        }
        let copies = rows.extract_if(.., |row| row["whole_site"] == true).collect();
        match kind {
            "policy" => add_site_policies(listing, copies),
            _ => add_site_rules(listing, copies),
        }
        listing.add(kind, rows);
    }
    Ok(())
}

/// Each listener has a copy of its site's rules, and not every copy is declared.
fn add_site_rules(listing: &mut Listing, mut copies: Vec<Value>) {
    copies.sort_by_key(|row| listing.declaration("access_rule", row["id"].text())["file"].text().is_empty());
    let mut seen = BTreeSet::new();
    copies.retain_mut(|row| {
        row["parent_id"] = listing.get(&row["listener_id"])["load_balancer_id"].clone();
        seen.insert(format!("{}{}", row["parent_id"], row["name"]))
    });
    listing.add(access::SITE_RULE.name, copies);
}

/// Each listener has a copy of its site's policies, after its own. One of them stands for a key of the site.
fn add_site_policies(listing: &mut Listing, mut copies: Vec<Value>) {
    let mut names: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    copies.retain(|row| row["name"] != site::SITE_REDIRECT);
    copies.retain_mut(|row| {
        row["parent_id"] = listing.get(&row["listener_id"])["load_balancer_id"].clone();
        let seen = names.entry(row["parent_id"].text().to_owned()).or_default();
        let is_first = seen.insert(row["name"].text().to_owned());
        row["position"] = seen.len().into();
        is_first
    });
    listing.add(listener::SITE_POLICY.name, copies);
}
