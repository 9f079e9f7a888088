//! `photon project show` and `photon project limit`: how much a project has, and may have. Each service counts what is its own.

mod budgets;
mod machines;
mod metadata;
mod networks;

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args};
use fiberlb_proto::v1 as fiberlb;
use lightningstor_proto::v1 as lightningstor;
use plasmavmc_proto::v1 as plasmavmc;
use prismnet_proto::v1 as prismnet;
use serde::Serialize;
use serde_json::{Map, Value};

use self::{budgets::Budgets, machines::OfMachines, metadata::MetadataLimits, networks::OfNetworks};
use crate::storage::parse_size;
use crate::{
    connect::{FiberLb, FlashDns, LightningStor, PlasmaVmc, PrismNet},
    context::Context,
    output::{Output, Row, line, remark},
};

/// Project quotas. Omitted ones are unchanged.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("limits").required(true).multiple(true))]
pub(crate) struct Limit {
    /// Project name or ID.
    project: String,
    /// Maximum number of buckets.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    buckets: Option<u64>,
    /// Maximum number of access keys.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    access_keys: Option<u64>,
    /// Maximum total size of all buckets, e.g. 500G, or `unlimited`.
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = |text: &str| unlimited_or(text, parse_size))]
    storage: Option<u64>,
    /// Maximum number of objects across all buckets, or `unlimited`.
    #[arg(long, value_name = "NUMBER", group = "limits", value_parser = |text: &str| unlimited_or(text, str::parse))]
    objects: Option<u64>,
    /// Maximum number of load balancers.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    load_balancers: Option<u64>,
    /// Maximum number of load balancer listeners.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    listeners: Option<u64>,
    /// Maximum number of load balancer pools.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    pools: Option<u64>,
    /// Maximum number of members across all pools.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    members: Option<u64>,
    /// Maximum number of load balancer certificates.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    certificates: Option<u64>,
    #[command(flatten)]
    of_networks: OfNetworks,
    #[command(flatten)]
    of_machines: OfMachines,
    #[command(flatten)]
    budgets: Budgets,
    #[command(flatten)]
    metadata: MetadataLimits,
}

/// What a project has of a kind, and may have.
#[derive(Debug, Serialize)]
struct StockRow {
    project: String,
    kind: String,
    /// `None`: the limit has no cloud-wide usage.
    count: Option<u64>,
    /// `None`: a share that depends on the capacity.
    most: Option<u64>,
}

fn unlimited_or<E>(text: &str, parse: fn(&str) -> Result<u64, E>) -> Result<u64, E> {
    if text.eq_ignore_ascii_case("unlimited") { Ok(u64::MAX) } else { parse(text) }
}

impl Row for StockRow {
    const COLUMNS: &'static [&'static str] = &["PROJECT", "WHAT", "HAS", "MAY HAVE"];

    fn cells(&self) -> Vec<String> {
        let count = self.count.map_or_else(|| "-".to_owned(), |count| count.to_string());
        let limit = match self.most {
            None => "default share".to_owned(),
            Some(u64::MAX) => "unlimited".to_owned(),
            Some(limit) => limit.to_string(),
        };
        vec![self.project.clone(), self.kind.clone(), count, limit]
    }
}

/// A project with what the services of the context count.
#[derive(Debug, Default)]
struct Shown {
    id: String,
    name: String,
    is_closed: bool,
    stocks: Vec<StockRow>,
    /// Granted domain suffixes.
    domains: Vec<String>,
}

impl Shown {
    /// What one service says.
    fn add(&mut self, id: String, name: String, is_closed: bool, stocks: &[(&str, u64, u64)]) {
        self.id = id;
        self.name = name;
        self.is_closed |= is_closed;
        for (kind, count, most) in stocks {
            self.push(kind, Some(*count), Some(*most));
        }
    }

    fn push(&mut self, kind: &str, count: Option<u64>, most: Option<u64>) {
        self.stocks.push(StockRow { project: self.name.clone(), kind: kind.to_owned(), count, most });
    }

    fn add_storage(&mut self, project: lightningstor::Project) {
        let mut stocks = vec![
            ("buckets", project.buckets, project.buckets_max),
            ("access keys", project.access_keys, project.access_keys_max),
        ];
        let quota = project.quota.unwrap_or_default();
        stocks.extend(quota.bytes.map(|most| ("storage bytes", project.bytes, most)));
        stocks.extend(quota.objects.map(|most| ("objects", project.objects, most)));
        self.add(project.id, project.name, project.is_closed, &stocks);
    }

    fn add_balancing(&mut self, project: fiberlb::Project) {
        let stocks = [
            ("load balancers", project.load_balancers, project.load_balancers_max),
            ("listeners", project.listeners, project.listeners_max),
            ("pools", project.pools, project.pools_max),
            ("members", project.members, project.members_max),
            ("certificates", project.certificates, project.certificates_max),
        ];
        self.add(project.id, project.name, project.is_closed, &stocks);
        // An older server reports neither limit.
        if project.metadata_records_max > 0 || project.metadata_bytes_max > 0 {
            self.add_metadata(
                "lb",
                "metadata_records",
                project.metadata_records,
                project.metadata_records_max,
            );
            self.add_metadata("lb", "metadata_bytes", project.metadata_bytes, project.metadata_bytes_max);
        }
    }

    fn add_networks(&mut self, project: prismnet::Project) {
        let stocks = networks::stocks(&project);
        self.add(project.id, project.name, project.is_closed, &stocks);
        for quota in project.budgets {
            self.add_metadata("net", &quota.resource, quota.used, quota.limit);
        }
    }

    fn add_machines(&mut self, project: plasmavmc::Project) {
        let stocks = machines::stocks(&project);
        self.add(project.id, project.name, project.is_closed, &stocks);
        for stock in project.stocks {
            self.add_metadata("vm", &stock.resource, stock.used, stock.limit);
        }
    }

    /// One object: `buckets` and `buckets_max`, and so on.
    fn json(&self) -> Value {
        let mut fields = Map::new();
        fields.insert("id".to_owned(), self.id.clone().into());
        fields.insert("name".to_owned(), self.name.clone().into());
        fields.insert("is_closed".to_owned(), self.is_closed.into());
        fields.insert("domains".to_owned(), self.domains.clone().into());
        for StockRow { kind, count, most, .. } in &self.stocks {
            let field = kind.to_ascii_lowercase().replace(' ', "_");
            fields.insert(format!("{field}_max"), (*most).into());
            fields.insert(field, (*count).into());
        }
        Value::Object(fields)
    }
}

/// Shows what a project has and may have, in all services that the context names.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn show(project: &str, context: &Context, timeout_s: u64, output: Output) -> Result<()> {
    let mut shown = Shown { name: project.to_owned(), ..Shown::default() };
    let failed = "the project cannot be shown";
    // Who has none of them is told how to get the first one.
    let others = [
        &context.flashdns_endpoint,
        &context.fiberlb_endpoint,
        &context.prismnet_endpoint,
        &context.plasmavmc_endpoint,
    ];
    let has_others = others.into_iter().any(Option::is_some);
    if context.lightningstor_endpoint.is_some() || !has_others {
        let storage = LightningStor::of(context, timeout_s)?;
        let request = lightningstor::GetProjectRequest { project: project.to_owned() };
        let found = storage.projects().get_project(storage.request(request)).await;
        shown.add_storage(found.context(failed)?.into_inner().project.unwrap_or_default());
        shown.add_storage_budgets(&storage, project).await.context(failed)?;
    }
    if context.fiberlb_endpoint.is_some() {
        let balancing = FiberLb::of(context, timeout_s)?;
        let request = fiberlb::GetProjectRequest { project: project.to_owned() };
        let found = balancing.projects().get_project(balancing.request(request)).await;
        shown.add_balancing(found.context(failed)?.into_inner());
        shown.add_balancing_budgets(&balancing, project).await.context(failed)?;
    }
    if context.prismnet_endpoint.is_some() {
        let networks = PrismNet::of(context, timeout_s)?;
        let request = prismnet::GetProjectRequest { project: project.to_owned() };
        let found = networks.projects().get_project(networks.request(request)).await;
        shown.add_networks(found.context(failed)?.into_inner());
    }
    if context.plasmavmc_endpoint.is_some() {
        let machines = PlasmaVmc::of(context, timeout_s)?;
        let request = plasmavmc::GetProjectRequest { project: project.to_owned() };
        let found = machines.projects().get_project(machines.request(request)).await;
        shown.add_machines(found.context(failed)?.into_inner());
    }
    if context.flashdns_endpoint.is_some() {
        shown.add_dns_budgets(&FlashDns::of(context, timeout_s)?, project).await.context(failed)?;
    }
    match output {
        Output::Json => line(&serde_json::to_string_pretty(&shown.json())?)?,
        Output::Table => output.rows(&shown.stocks)?,
    }
    if output == Output::Table && !shown.domains.is_empty() {
        remark(&format!("Domains: {}", shown.domains.join(", ")));
    }
    if shown.is_closed {
        remark(&format!("It is being deleted; to finish that: photon project delete {}", shown.name));
    }
    Ok(())
}

/// Changes what a project may have, and shows it.
///
/// # Errors
/// As above.
pub(super) async fn limit(limit: Limit, context: &Context, timeout_s: u64, output: Output) -> Result<()> {
    let Limit {
        project,
        buckets,
        access_keys,
        storage: bytes_max,
        objects: objects_max,
        load_balancers,
        listeners,
        pools,
        members,
        certificates,
        of_networks,
        of_machines,
        budgets,
        metadata,
    } = limit;
    let failed = || format!("the limits of project {project} were not changed");
    if buckets.or(access_keys).or(bytes_max).or(objects_max).is_some() {
        let storage = LightningStor::of(context, timeout_s)?;
        let request = lightningstor::LimitProjectRequest {
            project: project.clone(),
            buckets_max: buckets,
            access_keys_max: access_keys,
            bytes_max,
            objects_max,
        };
        storage.projects().limit_project(storage.request(request)).await.with_context(failed)?;
    }
    if load_balancers.or(listeners).or(pools).or(members).or(certificates).is_some() {
        let balancing = FiberLb::of(context, timeout_s)?;
        let request = fiberlb::LimitProjectRequest {
            project: project.clone(),
            load_balancers_max: load_balancers,
            listeners_max: listeners,
            pools_max: pools,
            members_max: members,
            certificates_max: certificates,
            ..Default::default()
        };
        balancing.projects().limit_project(balancing.request(request)).await.with_context(failed)?;
    }
    let limits = of_networks.limits();
    if !limits.is_empty() {
        let networks = PrismNet::of(context, timeout_s)?;
        let request = prismnet::LimitProjectRequest { project: project.clone(), limits };
        networks.projects().limit_project(networks.request(request)).await.with_context(failed)?;
    }
    let limits = of_machines.limits();
    if !limits.is_empty() {
        let machines = PlasmaVmc::of(context, timeout_s)?;
        let request = plasmavmc::LimitProjectRequest { project: project.clone(), limits };
        machines.projects().limit_project(machines.request(request)).await.with_context(failed)?;
    }
    let incomplete = || format!("not all limits of project {project} were changed");
    Box::pin(budgets.set(&project, context, timeout_s)).await.with_context(incomplete)?;
    Box::pin(metadata.set(&project, context, timeout_s)).await.with_context(incomplete)?;
    show(&project, context, timeout_s, output).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budgets_show_their_service_and_special_limits() {
        let mut shown = Shown::default();
        shown.add_metadata("net", "port", 1, 2);
        shown.add_metadata("net", "metadata_bytes", 7, u64::MAX);
        shown.push("lb connections", None, None);
        assert_eq!(shown.stocks[0].cells()[1..], ["net metadata bytes", "7", "unlimited"]);
        assert_eq!(shown.stocks[1].cells()[1..], ["lb connections", "-", "default share"]);
        assert_eq!(shown.json()["net_metadata_bytes"], 7);
    }

    #[test]
    fn all_services_count_into_one_object() {
        let mut shown = Shown::default();
        let storage = lightningstor::Project { buckets: 3, buckets_max: 1_000, ..Default::default() };
        shown.add_storage(storage);
        let quota = |resource: &str| prismnet::Quota { resource: resource.to_owned(), used: 2, limit: 50 };
        let quotas = vec![quota("floatingip"), quota("network"), quota("of newer versions")];
        let name = "shop".to_owned();
        shown.add_networks(prismnet::Project { name, quotas, ..Default::default() });
        let json = shown.json();
        assert_eq!(json["name"], "shop");
        assert_eq!(json["buckets_max"], 1_000);
        assert_eq!(json["floating_ips"], 2);
        assert_eq!(json["networks_max"], 50);
        assert_eq!(shown.stocks.last().unwrap().cells(), ["shop", "networks", "2", "50"]);
    }
}
