//! `photon net graph`: draws a project's network topology.

mod cards;
#[cfg(test)]
mod examples;
mod svg;
mod text;
mod topology;
mod tree;

use std::{collections::BTreeSet, fs, path::PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use photon_runtime::output::{Output, line};
use prismnet_proto::v1::{ListMachinesRequest, Machine};
use tonic::Code;

use self::{
    cards::Cards,
    topology::{ResourceLists, Topology},
};
use super::{Session, check_response, floating_ip, network, port, router, subnet};
use crate::{outcome::report, selection::list::find_names, service::name_or_id};

/// Arguments of `photon net graph`.
#[derive(Debug, Args)]
pub(super) struct Graph {
    /// Write an SVG to this file instead of printing a tree.
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

/// Draws a project's networks, or those of all projects for an operator who has selected none.
pub(super) async fn run(Graph { svg }: Graph, session: &Session) -> Result<()> {
    let mut resources = fetch_resources(session).await?;
    if svg.is_some() || session.output == Output::Table {
        name_projects(&mut resources, session).await;
    }
    let topology = Topology::from(resources);
    let cards = Cards::from(&topology);
    match (svg, session.output) {
        (Some(file), _) => {
            let name = file.display();
            fs::write(&file, svg::draw(&cards)).with_context(|| format!("{name} cannot be written"))?;
            Ok(report(&format!("drew {name}"))?)
        }
        (None, Output::Json) => Ok(line(&serde_json::to_string_pretty(&topology)?)?),
        (None, Output::Table) if cards.cards.is_empty() => {
            let hint = session.command(&["create", "NAME", "--subnet", "CIDR"]);
            Ok(line(&format!("there are no networks; create one: {hint}"))?)
        }
        (None, Output::Table) => Ok(line(&tree::draw(&cards.cards))?),
    }
}

/// Adds the project to the title of each network, if the drawing covers several.
async fn name_projects(resources: &mut ResourceLists, session: &Session) {
    let requested =
        resources.networks.iter().filter(|network| resources.requested_network_ids.contains(&network.id));
    let ids: BTreeSet<_> = requested.map(|network| network.project_id.as_str()).collect();
    if ids.len() < 2 {
        return;
    }
    let projects = find_names(ids, &session.client).await;
    for network in &mut resources.networks {
        network.name = format!(
            "{} ({})",
            name_or_id(&network.name, &network.id),
            projects.name_or_id(&network.project_id)
        );
    }
}

async fn fetch_resources(session: &Session) -> Result<ResourceLists> {
    // External networks may belong to other projects.
    let unscoped_session =
        Session { client: session.client.clone(), project: String::new(), output: session.output };
    let project_networks = network::list_all(session, &session.project).await?;
    let private_networks =
        project_networks.into_iter().filter(|network| !network.shared && !network.external);
    Ok(ResourceLists {
        networks: network::list_all(&unscoped_session, "").await?,
        subnets: subnet::list_all(&unscoped_session, "").await?,
        requested_network_ids: private_networks.map(|network| network.id).collect(),
        ports: port::list_all(session, "").await?,
        routers: router::list_all(session).await?,
        floating_ips: floating_ip::list_all(session).await?,
        nodes: list_nodes(session).await?,
    })
}

/// Lists the nodes. The list is empty if the caller lacks permission.
async fn list_nodes(session: &Session) -> Result<Vec<Machine>> {
    let response = session.client.nodes().list_machines(session.request(ListMachinesRequest {})).await;
    if response.as_ref().is_err_and(|status| status.code() == Code::PermissionDenied) {
        return Ok(Vec::new());
    }
    Ok(check_response(response, || "the nodes cannot be listed".to_owned())?.machines)
}
