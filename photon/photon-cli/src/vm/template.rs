//! `photon vm template`: manages pre-booted guests that new instances resume from.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use clap::{Args, Subcommand};
use photon_runtime::{
    operator::{NonInteractive, with_progress},
    output::Row,
};
use plasmavmc_proto::v1::{
    CreateTemplateRequest, DeleteTemplateRequest, GetTemplateRequest, ListTemplatesRequest, Template,
    TemplateCopy, TemplateState,
};
use serde::Serialize;
use tokio::time::{sleep, timeout};

use super::{
    NotApplied, Session, check_response, collect_pages, name_or_id,
    names::Names,
    operation::Wait,
    parse::{self, ExpectedVersion, MIB, format_size},
};
use crate::{convention::json, image, outcome::report, question::confirm, selection::list::ProjectRow};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Large guests take minutes to boot under CPU emulation.
const BOOT_TIMEOUT: Duration = Duration::from_secs(1_800);

/// Subcommands for templates.
#[derive(Debug, Subcommand)]
pub(super) enum TemplateCommand {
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
        expected: ExpectedVersion,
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

/// Output row for one node's copy of a template, with the API's field names.
#[derive(Debug, Serialize)]
struct CopyRow {
    #[serde(flatten, serialize_with = "json::node")]
    machine: String,
    state: &'static str,
    error: String,
}

/// Output row for a template, with the API's field names.
#[derive(Debug, Serialize)]
struct TemplateRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    image_id: String,
    /// The image's name. Only shown in tables.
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
            image: images.name_or_id(&template.image_id),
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

    /// Returns a comma-separated list of the nodes whose copy is in `state`.
    fn nodes_in_state(&self, state: &str) -> String {
        let copies = self.copies.iter().filter(|copy| copy.state == state);
        copies.map(|copy| copy.machine.as_str()).collect::<Vec<_>>().join(", ")
    }

    fn copy_errors(&self) -> String {
        let failed_copies = self.copies.iter().filter(|copy| !copy.error.is_empty());
        failed_copies.map(|copy| format!("{}: {}", copy.machine, copy.error)).collect::<Vec<_>>().join("; ")
    }
}

impl ProjectRow for TemplateRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for TemplateRow {
    const COLUMNS: &'static [&'static str] =
        &["TEMPLATE", "IMAGE", "CPUS", "MEMORY", "READY AT", "BOOTING AT", "WHY"];

    fn cells(&self) -> Vec<String> {
        vec![
            name_or_id(&self.name, &self.id),
            self.image.clone(),
            self.cpus.to_string(),
            format_size(u64::from(self.memory_mib) * MIB),
            self.nodes_in_state("READY"),
            self.nodes_in_state("CREATING"),
            self.copy_errors(),
        ]
    }
}

/// Runs a template subcommand.
pub(super) async fn run(command: TemplateCommand, session: &Session) -> Result<()> {
    match command {
        TemplateCommand::Create(args) => create(args, session).await,
        TemplateCommand::List => {
            let images = image::names(session).await?;
            let rows = list_templates(session)
                .await?
                .into_iter()
                .map(|template| TemplateRow::new(template, &images));
            session.print_list(&rows.collect::<Vec<_>>()).await
        }
        TemplateCommand::Delete { template, yes, expected } => {
            confirm(&format!("This deletes template {template}."), yes, NonInteractive::Done)?;
            let project = session.project();
            let expected_version = expected.version;
            let request = DeleteTemplateRequest { project, template: template.clone(), expected_version };
            let response = session.client.templates().delete_template(session.request(request)).await;
            check_response(response, || format!("template {template} was not deleted"))?;
            Ok(report(&format!("deleted {template}"))?)
        }
    }
}

async fn create(args: Create, session: &Session) -> Result<()> {
    let Create { name, image, cpus, memory, ready, description, wait } = args;
    image::catalog::fetch_if_missing(&image, session).await?;
    let request = CreateTemplateRequest {
        project: session.project(),
        name: name.clone(),
        description,
        image,
        cpus: cpus.unwrap_or_default(),
        memory_mib: memory.unwrap_or_default(),
        ready_text: ready,
    };
    let response = session.client.templates().create_template(session.request(request)).await;
    let mut template = check_response(response, || format!("template {name} was not created"))?;
    if !wait.no_wait {
        let result = wait_until_ready(&template.id, session).await;
        template = result.with_context(|| {
            let delete = session.command(&["template", "delete", &name]);
            format!("template {name} was created, but cannot be used; to delete it: {delete}")
        })?;
    }
    let image_names = image::names(session).await?;
    Ok(session.output.row(&TemplateRow::new(template, &image_names))?)
}

/// Waits until one node has booted the template.
async fn wait_until_ready(id: &str, session: &Session) -> Result<Template> {
    let progress_message = || "waiting for its guest to be ready".to_owned();
    let result = timeout(BOOT_TIMEOUT, with_progress(poll_until_ready(id, session), progress_message)).await;
    result.unwrap_or_else(|_elapsed| {
        let list_command = session.command(&["template", "list"]);
        let seconds = BOOT_TIMEOUT.as_secs();
        Err(NotApplied(format!(
            "the template is still booting after {seconds} s; to see its status: {list_command}"
        ))
        .into())
    })
}

async fn poll_until_ready(id: &str, session: &Session) -> Result<Template> {
    loop {
        let request = GetTemplateRequest { project: session.project(), template: id.to_owned() };
        let response = session.client.templates().get_template(session.request(request)).await;
        let template = check_response(response, || "the template's status is unknown".to_owned())?;
        if template.copies.iter().any(|copy| copy.state() == TemplateState::Ready) {
            return Ok(template);
        }
        if let Some(failed_copy) = template.copies.iter().find(|copy| copy.state() == TemplateState::Failed) {
            return Err(anyhow!("{}", failed_copy.error));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn list_templates(session: &Session) -> Result<Vec<Template>> {
    collect_pages(async |page_token| {
        let request = ListTemplatesRequest { project: session.project(), page_size: 0, page_token };
        let response = session.client.templates().list_templates(session.request(request)).await;
        let page = check_response(response, || "the templates cannot be listed".to_owned())?;
        Ok((page.templates, page.next_page_token))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_row_groups_nodes_by_state() {
        let copy = |node: &str, state: TemplateState, error: &str| TemplateCopy {
            machine: node.to_owned(),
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
                copy("host-3", TemplateState::Failed, "disk full"),
            ],
            ..Template::default()
        };
        let images = [("d".to_owned(), "debian".to_owned())].into_iter().collect();
        let row = TemplateRow::new(template, &images);
        let expected = ["web", "debian", "1", "512 MiB", "host-1", "host-2", "host-3: disk full"];
        assert_eq!(row.cells(), expected);
        assert_eq!(serde_json::to_value(&row).unwrap()["copies"][2]["state"], "FAILED");
    }
}
