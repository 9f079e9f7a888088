//! `photon net graph`: the project's networks as a picture.

mod cards;
#[cfg(test)]
mod examples;
mod picture;
mod svg;
mod text;
mod tree;

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use photon_runtime::output::{Output, line};
use prismnet_proto::v1::{ListMachinesRequest, Machine};
use tonic::Code;

use self::{
    cards::Cards,
    picture::{Lists, Picture},
};
use super::{Session, answer, floating_ip, network, port, router, subnet};
use crate::outcome::report;

/// Where the picture goes.
#[derive(Debug, Args)]
pub(super) struct Graph {
    /// Write an SVG to this file instead of printing a tree.
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

/// Draws the networks of a project; for operators who name none, those of all.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen, and when the file cannot be written.
pub(super) async fn run(Graph { svg }: Graph, session: &Session) -> Result<()> {
    let picture = Picture::from(lists(session).await?);
    let cards = Cards::from(&picture);
    match (svg, session.output) {
        (Some(file), _) => {
            let name = file.display();
            fs::write(&file, svg::draw(&cards)).with_context(|| format!("{name} cannot be written"))?;
            Ok(report(&format!("drew {name}"))?)
        }
        (None, Output::Json) => Ok(line(&serde_json::to_string_pretty(&picture)?)?),
        (None, Output::Table) if cards.cards.is_empty() => {
            let next = session.command(&["create", "NAME", "--subnet", "CIDR"]);
            Ok(line(&format!("there are no networks; create one: {next}"))?)
        }
        (None, Output::Table) => Ok(line(&tree::draw(&cards.cards))?),
    }
}

async fn lists(session: &Session) -> Result<Lists> {
    // Networks of others may lead outside.
    let everywhere =
        Session { client: session.client.clone(), project: String::new(), output: session.output };
    let wanted = network::all_of(session, &session.project).await?;
    let own = wanted.into_iter().filter(|network| !network.shared && !network.external);
    Ok(Lists {
        networks: network::all_of(&everywhere, "").await?,
        subnets: subnet::all_of(&everywhere, "").await?,
        wanted: own.map(|network| network.id).collect(),
        ports: port::all_of(session, "").await?,
        routers: router::all_of(session).await?,
        floating_ips: floating_ip::all_of(session).await?,
        machines: machines(session).await?,
    })
}

/// The machines; none, if they are not for the caller to know.
async fn machines(session: &Session) -> Result<Vec<Machine>> {
    let listed = session.client.machines().list_machines(session.request(ListMachinesRequest {})).await;
    if listed.as_ref().is_err_and(|status| status.code() == Code::PermissionDenied) {
        return Ok(Vec::new());
    }
    Ok(answer(listed, || "the nodes cannot be listed".to_owned())?.machines)
}
