//! `photon vm template`: guests that have booted, from which new instances go on in a moment.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use clap::{Args, Subcommand};
use photon_runtime::{
    operator::{Alone, confirm, told},
    output::Row,
};
use plasmavmc_proto::v1::{
    CreateTemplateRequest, DeleteTemplateRequest, GetTemplateRequest, ListTemplatesRequest, Template,
    TemplateCopy, TemplateState,
};
use serde::Serialize;
use tokio::time::{sleep, timeout};

use super::{
    Session, Unserved, all, answer, called,
    names::Names,
    operation::Wait,
    parse::{self, Expected, MIB, shown},
};
use crate::{image, outcome::report};

const LOOK_EVERY: Duration = Duration::from_millis(300);
/// Where processors are emulated, large systems take minutes to boot.
const AT_MOST: Duration = Duration::from_secs(1_800);

/// Subcommands for templates.
#[derive(Debug, Subcommand)]
pub(super) enum TemplateVerb {
    /// Boot an image once and save its memory state. New instances resume from it.
    Create(Create),
    /// List templates.
    List,
    /// Delete a template. Instances created from it keep running. Asks for confirmation on a terminal.
    Delete {
        /// Template name or ID.
        template: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        expected: Expected,
    },
}

/// Specification of a template.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Template name.
    name: String,
    /// Image name or ID. Must include the QEMU guest agent (qemu-guest-agent in most distributions).
    image: String,
    /// Number of vCPUs per instance. Default: 1.
    #[arg(long, value_name = "NUMBER")]
    cpus: Option<u32>,
    /// Memory per instance, e.g. 512M or 2G. Default: the image's minimum, or 1G.
    #[arg(long, value_name = "SIZE", value_parser = parse::memory)]
    memory: Option<u32>,
    /// Console output that signals readiness, e.g. "login:". Default: ready when the guest agent responds.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    ready: String,
    /// Description.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
    #[command(flatten)]
    wait: Wait,
}

/// What a machine has of a template, as the API has it.
#[derive(Debug, Serialize)]
struct CopyRow {
    machine: String,
    state: &'static str,
    error: String,
}

/// A template, as the API has it.
#[derive(Debug, Serialize)]
struct TemplateRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    image_id: String,
    /// What the image is called, for people.
    #[serde(skip)]
    image: String,
    cpus: u32,
    memory_mib: u32,
    ready_text: String,
    copies: Vec<CopyRow>,
    version: u64,
    created_unix_ms: i64,
}

impl From<TemplateCopy> for CopyRow {
    fn from(copy: TemplateCopy) -> Self {
        let state = copy.state().as_str_name().trim_start_matches("TEMPLATE_STATE_");
        Self { state, machine: copy.machine, error: copy.error }
    }
}

impl TemplateRow {
    fn new(template: Template, images: &Names) -> Self {
        Self {
            image: images.of(&template.image_id),
            id: template.id,
            project_id: template.project_id,
            name: template.name,
            description: template.description,
            image_id: template.image_id,
            cpus: template.cpus,
            memory_mib: template.memory_mib,
            ready_text: template.ready_text,
            copies: template.copies.into_iter().map(CopyRow::from).collect(),
            version: template.version,
            created_unix_ms: template.created_unix_ms,
        }
    }

    /// The machines that are so far with it.
    fn machines(&self, state: &str) -> String {
        let machines = self.copies.iter().filter(|copy| copy.state == state);
        machines.map(|copy| copy.machine.as_str()).collect::<Vec<_>>().join(", ")
    }

    fn why(&self) -> String {
        let failed = self.copies.iter().filter(|copy| !copy.error.is_empty());
        failed.map(|copy| format!("{}: {}", copy.machine, copy.error)).collect::<Vec<_>>().join("; ")
    }
}

impl Row for TemplateRow {
    const COLUMNS: &'static [&'static str] =
        &["TEMPLATE", "IMAGE", "CPUS", "MEMORY", "READY AT", "BOOTING AT", "WHY"];

    fn cells(&self) -> Vec<String> {
        vec![
            called(&self.name, &self.id),
            self.image.clone(),
            self.cpus.to_string(),
            shown(u64::from(self.memory_mib) * MIB),
            self.machines("READY"),
            self.machines("CREATING"),
            self.why(),
        ]
    }
}

/// Carries out a verb on templates.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: TemplateVerb, session: &Session) -> Result<()> {
    match verb {
        TemplateVerb::Create(wanted) => create(wanted, session).await,
        TemplateVerb::List => {
            let images = image::names(session).await?;
            let rows = all_of(session).await?.into_iter().map(|template| TemplateRow::new(template, &images));
            Ok(session.output.rows(&rows.collect::<Vec<_>>())?)
        }
        TemplateVerb::Delete { template, yes, expected } => {
            confirm(&format!("This deletes template {template}."), yes, Alone::Done)?;
            let (project, expected_version) = (session.project(), expected.version);
            let request = DeleteTemplateRequest { project, template: template.clone(), expected_version };
            let deleted = session.client.templates().delete_template(session.request(request)).await;
            answer(deleted, || format!("template {template} was not deleted"))?;
            Ok(report(&format!("deleted {template}"))?)
        }
    }
}

async fn create(wanted: Create, session: &Session) -> Result<()> {
    let Create { name, image, cpus, memory, ready, description, wait } = wanted;
    let request = CreateTemplateRequest {
        project: session.project(),
        name: name.clone(),
        description,
        image,
        cpus: cpus.unwrap_or_default(),
        memory_mib: memory.unwrap_or_default(),
        ready_text: ready,
    };
    let created = session.client.templates().create_template(session.request(request)).await;
    let mut template = answer(created, || format!("template {name} was not created"))?;
    if !wait.no_wait {
        let settled = until_settled(&template.id, session).await;
        template = settled.with_context(|| {
            let delete = session.command(&["template", "delete", &name]);
            format!("template {name} was created, but cannot be used; to delete it: {delete}")
        })?;
    }
    Ok(session.output.row(&TemplateRow::new(template, &image::names(session).await?))?)
}

/// Waits until a machine has booted a template.
async fn until_settled(id: &str, session: &Session) -> Result<Template> {
    let words = || "waiting for its guest to be ready".to_owned();
    let settled = timeout(AT_MOST, told(look(id, session), words)).await;
    settled.unwrap_or_else(|_elapsed| {
        let next = session.command(&["template", "list"]);
        let seconds = AT_MOST.as_secs();
        Err(Unserved(format!("it is still booting after {seconds} s; to see its status: {next}")).into())
    })
}

async fn look(id: &str, session: &Session) -> Result<Template> {
    loop {
        let request = GetTemplateRequest { project: session.project(), template: id.to_owned() };
        let found = session.client.templates().get_template(session.request(request)).await;
        let found = answer(found, || "the template's status is unknown".to_owned())?;
        if found.copies.iter().any(|copy| copy.state() == TemplateState::Ready) {
            return Ok(found);
        }
        if let Some(failed) = found.copies.iter().find(|copy| copy.state() == TemplateState::Failed) {
            return Err(anyhow!("{}", failed.error));
        }
        sleep(LOOK_EVERY).await;
    }
}

async fn all_of(session: &Session) -> Result<Vec<Template>> {
    all(async |page_token| {
        let request = ListTemplatesRequest { project: session.project(), page_size: 0, page_token };
        let listed = session.client.templates().list_templates(session.request(request)).await;
        let page = answer(listed, || "the templates cannot be listed".to_owned())?;
        Ok((page.templates, page.next_page_token))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_says_which_machines_have_it() {
        let copy = |machine: &str, state: TemplateState, error: &str| TemplateCopy {
            machine: machine.to_owned(),
            state: state.into(),
            error: error.to_owned(),
        };
        let template = Template {
            name: "web".to_owned(),
            image_id: "d".to_owned(),
            cpus: 1,
            memory_mib: 512,
            copies: vec![
                copy("host-1", TemplateState::Ready, ""),
                copy("host-2", TemplateState::Creating, ""),
                copy("host-3", TemplateState::Failed, "there is no room"),
            ],
            ..Template::default()
        };
        let images = [("d".to_owned(), "debian".to_owned())].into_iter().collect();
        let row = TemplateRow::new(template, &images);
        let expected = ["web", "debian", "1", "512 MiB", "host-1", "host-2", "host-3: there is no room"];
        assert_eq!(row.cells(), expected);
        assert_eq!(serde_json::to_value(&row).unwrap()["copies"][2]["state"], "FAILED");
    }
}
