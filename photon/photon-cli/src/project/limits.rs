//! `photon project show` and `photon project limit`: a project's usage and quotas. Each service tracks its
//! own resources.

mod budgets;
mod compute;
mod database;
mod metadata;
mod networks;

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args};
use fiberlb_proto::v1 as fiberlb;
use lightningstor_proto::v1 as lightningstor;
use photon_project_file::ResourceRow;
use plasmavmc_proto::v1 as plasmavmc;
use prismnet_proto::v1 as prismnet;
use serde::Serialize;
use serde_json::{Map, Value};

use self::{
    budgets::Budgets, compute::ComputeQuotas, database::DatabaseLimits, metadata::MetadataLimits,
    networks::NetworkQuotas,
};
use crate::storage::parse_size;
use crate::{
    connect::{FiberLb, FlashDns, LightningStor, PlasmaVmc, PrismNet, flaredb},
    context::Context,
    convention::json,
    output::{Output, Row, line, remark},
    project_file,
};

/// Project quotas. Omitted ones are unchanged.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("limits").required(true).multiple(true))]
pub(crate) struct Limit {
    /// Project name or ID.
    #[arg(id = "subject", value_name = "PROJECT")]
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
    network_quotas: NetworkQuotas,
    #[command(flatten)]
    compute_quotas: ComputeQuotas,
    #[command(flatten)]
    budgets: Budgets,
    #[command(flatten)]
    metadata: MetadataLimits,
    #[command(flatten)]
    database: DatabaseLimits,
}

/// A project's usage and limit for one kind of resource.
#[derive(Debug, Serialize)]
struct QuotaRow {
    #[serde(flatten, serialize_with = "json::project_name")]
    project: String,
    kind: String,
    /// Current usage. `None` if the limit has no cloud-wide usage figure.
    count: Option<u64>,
    /// The limit. `None` for the default share, which depends on capacity.
    most: Option<u64>,
}

fn unlimited_or<E>(text: &str, parse: fn(&str) -> Result<u64, E>) -> Result<u64, E> {
    if text.eq_ignore_ascii_case("unlimited") { Ok(u64::MAX) } else { parse(text) }
}

impl Row for QuotaRow {
    const COLUMNS: &'static [&'static str] = &["PROJECT", "RESOURCE", "USED", "LIMIT"];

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

/// A project's usage and quotas, collected from the services in the context.
#[derive(Debug, Default)]
struct ProjectUsage {
    id: String,
    name: String,
    is_closed: bool,
    quotas: Vec<QuotaRow>,
    /// Granted domain suffixes.
    domains: Vec<String>,
}

impl ProjectUsage {
    /// Merges one service's response. Each quota is a tuple of label, usage and limit.
    fn add(&mut self, id: String, name: String, is_closed: bool, quotas: &[(&str, u64, u64)]) {
        self.id = id;
        self.name = name;
        self.is_closed |= is_closed;
        for (kind, count, limit) in quotas {
            self.push(kind, Some(*count), Some(*limit));
        }
    }

    fn push(&mut self, kind: &str, count: Option<u64>, limit: Option<u64>) {
        self.quotas.push(QuotaRow { project: self.name.clone(), kind: kind.to_owned(), count, most: limit });
    }

    fn add_storage(&mut self, project: lightningstor::Project) {
        let mut quotas = vec![
            ("buckets", project.buckets, project.buckets_max),
            ("access keys", project.access_keys, project.access_keys_max),
        ];
        let quota = project.quota.unwrap_or_default();
        quotas.extend(quota.bytes.map(|limit| ("storage bytes", project.bytes, limit)));
        quotas.extend(quota.objects.map(|limit| ("objects", project.objects, limit)));
        self.add(project.id, project.name, project.is_closed, &quotas);
    }

    fn add_lb(&mut self, project: fiberlb::Project) {
        let quotas = [
            ("load balancers", project.load_balancers, project.load_balancers_max),
            ("listeners", project.listeners, project.listeners_max),
            ("pools", project.pools, project.pools_max),
            ("members", project.members, project.members_max),
            ("certificates", project.certificates, project.certificates_max),
        ];
        self.add(project.id, project.name, project.is_closed, &quotas);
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
        let quotas = networks::quota_usage(&project);
        self.add(project.id, project.name, project.is_closed, &quotas);
        for quota in project.budgets {
            self.add_metadata("net", &quota.resource, quota.used, quota.limit);
        }
    }

    fn add_compute(&mut self, project: plasmavmc::Project) {
        let quotas = compute::quota_usage(&project);
        self.add(project.id, project.name, project.is_closed, &quotas);
        for quota in project.stocks {
            if let Some((_, label)) = compute::IO_CAPS.iter().find(|(name, _)| *name == quota.resource) {
                self.push(label, None, Some(quota.limit));
            }
            self.add_metadata("vm", &quota.resource, quota.used, quota.limit);
        }
    }

    /// Renders one flat JSON object with a pair of fields per quota, such as `buckets` and `buckets_max`.
    fn json(&self) -> Value {
        let mut fields = Map::new();
        fields.insert("id".to_owned(), self.id.clone().into());
        fields.insert("name".to_owned(), self.name.clone().into());
        fields.insert("is_closed".to_owned(), self.is_closed.into());
        fields.insert("domains".to_owned(), self.domains.clone().into());
        for QuotaRow { kind, count, most: limit, .. } in &self.quotas {
            let field = kind.to_ascii_lowercase().replace(' ', "_");
            fields.insert(format!("{field}_max"), (*limit).into());
            fields.insert(field, (*count).into());
        }
        Value::Object(fields)
    }
}

/// Prints a project's usage, quotas and resources.
pub(super) async fn show(project: &str, context: &Context, timeout_s: u64, output: Output) -> Result<()> {
    let usage = read_usage(project, context, timeout_s).await?;
    if has_only_database(context) {
        return print(&usage, None, output);
    }
    // The quotas are useful even if a node is too old to list the resources.
    let list = async {
        photon_project_file::inventory(&project_file::connect(context, project, timeout_s).await?).await
    };
    let resources = Box::pin(list).await;
    let resources =
        resources.inspect_err(|error| remark(&format!("The project's resources are unknown: {error}")));
    print(&usage, resources.ok().as_deref(), output)
}

fn has_services(context: &Context) -> bool {
    let endpoints = [
        &context.lightningstor_endpoint,
        &context.flashdns_endpoint,
        &context.fiberlb_endpoint,
        &context.prismnet_endpoint,
        &context.plasmavmc_endpoint,
    ];
    endpoints.into_iter().any(Option::is_some)
}

fn has_only_database(context: &Context) -> bool {
    !has_services(context) && !flaredb::endpoints(context).is_empty()
}

/// Collects a project's usage and quotas from all services of the context.
async fn read_usage(project: &str, context: &Context, timeout_s: u64) -> Result<ProjectUsage> {
    let mut usage = ProjectUsage { name: project.to_owned(), ..ProjectUsage::default() };
    let error_context = "the project cannot be shown";
    if has_only_database(context) {
        return Box::pin(database::read_usage(project, context, timeout_s)).await.context(error_context);
    }
    // A context without any service gets the error for a missing LightningSTOR, which explains how to add it.
    if context.lightningstor_endpoint.is_some() || !has_services(context) {
        let storage = LightningStor::from_context(context, timeout_s)?;
        let request = lightningstor::GetProjectRequest { project: project.to_owned() };
        let response = storage.projects().get_project(storage.request(request)).await;
        usage.add_storage(response.context(error_context)?.into_inner().project.unwrap_or_default());
        usage.add_storage_budgets(&storage, project).await.context(error_context)?;
    }
    if context.fiberlb_endpoint.is_some() {
        let lb = FiberLb::from_context(context, timeout_s)?;
        let request = fiberlb::GetProjectRequest { project: project.to_owned() };
        let response = lb.projects().get_project(lb.request(request)).await;
        usage.add_lb(response.context(error_context)?.into_inner());
        usage.add_lb_budgets(&lb, project).await.context(error_context)?;
    }
    if context.prismnet_endpoint.is_some() {
        let networks = PrismNet::from_context(context, timeout_s)?;
        let request = prismnet::GetProjectRequest { project: project.to_owned() };
        let response = networks.projects().get_project(networks.request(request)).await;
        usage.add_networks(response.context(error_context)?.into_inner());
    }
    if context.plasmavmc_endpoint.is_some() {
        let compute = PlasmaVmc::from_context(context, timeout_s)?;
        let request = plasmavmc::GetProjectRequest { project: project.to_owned() };
        let response = compute.projects().get_project(compute.request(request)).await;
        usage.add_compute(response.context(error_context)?.into_inner());
    }
    if context.flashdns_endpoint.is_some() {
        usage
            .add_dns_budgets(&FlashDns::from_context(context, timeout_s)?, project)
            .await
            .context(error_context)?;
    }
    Box::pin(usage.add_database(context, project)).await?;
    Ok(usage)
}

fn print(usage: &ProjectUsage, resources: Option<&[ResourceRow]>, output: Output) -> Result<()> {
    match output {
        Output::Json => {
            let mut json = usage.json();
            if let Some(resources) = resources {
                json["resources"] = serde_json::to_value(resources)?;
            }
            line(&serde_json::to_string_pretty(&json)?)?;
        }
        Output::Table => {
            output.rows(&usage.quotas)?;
            if let Some(resources @ [_, ..]) = resources {
                line("")?;
                output.rows(resources)?;
            }
        }
    }
    if output == Output::Table && !usage.domains.is_empty() {
        remark(&format!("Domains: {}", usage.domains.join(", ")));
    }
    if usage.is_closed {
        remark(&format!("It is being deleted; to finish that: photon project delete {}", usage.name));
    }
    Ok(())
}

/// Updates a project's quotas and prints the result.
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
        network_quotas,
        compute_quotas,
        budgets,
        metadata,
        database,
    } = limit;
    let error_context = || format!("the limits of project {project} were not changed");
    if buckets.or(access_keys).or(bytes_max).or(objects_max).is_some() {
        let storage = LightningStor::from_context(context, timeout_s)?;
        let request = lightningstor::LimitProjectRequest {
            project: project.clone(),
            buckets_max: buckets,
            access_keys_max: access_keys,
            bytes_max,
            objects_max,
        };
        storage.projects().limit_project(storage.request(request)).await.with_context(error_context)?;
    }
    if load_balancers.or(listeners).or(pools).or(members).or(certificates).is_some() {
        let lb = FiberLb::from_context(context, timeout_s)?;
        let request = fiberlb::LimitProjectRequest {
            project: project.clone(),
            load_balancers_max: load_balancers,
            listeners_max: listeners,
            pools_max: pools,
            members_max: members,
            certificates_max: certificates,
            ..Default::default()
        };
        lb.projects().limit_project(lb.request(request)).await.with_context(error_context)?;
    }
    let limits = network_quotas.limits();
    if !limits.is_empty() {
        let networks = PrismNet::from_context(context, timeout_s)?;
        let request = prismnet::LimitProjectRequest { project: project.clone(), limits };
        networks.projects().limit_project(networks.request(request)).await.with_context(error_context)?;
    }
    let limits = compute_quotas.limits();
    if !limits.is_empty() {
        let compute = PlasmaVmc::from_context(context, timeout_s)?;
        let request = plasmavmc::LimitProjectRequest { project: project.clone(), limits };
        compute.projects().limit_project(compute.request(request)).await.with_context(error_context)?;
    }
    let partial_error_context = || format!("not all limits of project {project} were changed");
    Box::pin(budgets.set(&project, context, timeout_s)).await.with_context(partial_error_context)?;
    Box::pin(metadata.set(&project, context, timeout_s)).await.with_context(partial_error_context)?;
    Box::pin(database.set(&project, context, timeout_s)).await.with_context(partial_error_context)?;
    print(&read_usage(&project, context, timeout_s).await?, None, output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budgets_show_their_service_and_special_limits() {
        let mut usage = ProjectUsage::default();
        usage.add_metadata("net", "port", 1, 2);
        usage.add_metadata("net", "metadata_bytes", 7, u64::MAX);
        usage.push("lb connections", None, None);
        assert_eq!(usage.quotas[0].cells()[1..], ["net metadata bytes", "7", "unlimited"]);
        assert_eq!(usage.quotas[1].cells()[1..], ["lb connections", "-", "default share"]);
        assert_eq!(usage.json()["net_metadata_bytes"], 7);
    }

    #[test]
    fn usage_of_all_services_merges_into_one_object() {
        let mut usage = ProjectUsage::default();
        let storage = lightningstor::Project { buckets: 3, buckets_max: 1_000, ..Default::default() };
        usage.add_storage(storage);
        let quota = |resource: &str| prismnet::Quota { resource: resource.to_owned(), used: 2, limit: 50 };
        let quotas = vec![quota("floatingip"), quota("network"), quota("of newer versions")];
        let name = "shop".to_owned();
        usage.add_networks(prismnet::Project { name, quotas, ..Default::default() });
        let json = usage.json();
        assert_eq!(json["name"], "shop");
        assert_eq!(json["buckets_max"], 1_000);
        assert_eq!(json["floating_ips"], 2);
        assert_eq!(json["networks_max"], 50);
        assert_eq!(usage.quotas.last().unwrap().cells(), ["shop", "networks", "2", "50"]);
    }
}
