//! `photon diff`, `apply` and `export`: the arguments of [`photon_project_file`], and its way to other commands.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use photon_project_file::{Cloud, Commands, DataPlane, Options, Project, Rollout};
use photon_records::declarations::v1::Declaration;
use photon_runtime::operator::NonInteractive;
use plasmavmc_proto::v1::{Image, ImageSpec, images_client::ImagesClient};

use crate::{
    connect::{AuthChannel, FiberLb, PlasmaVmc, PrismNet},
    context::{self, Context},
    convention::duration,
    failure::{Misuse, ProgramExit},
    image,
    output::{Output, line},
    question::confirm,
    selection::{self, lookup},
    service::{Session, change::Wait},
    vm::ssh,
};

const DIFFERS_EXIT_CODE: i32 = 2;

const DIFF_EXAMPLES: &str = "Examples:
  photon diff shop.toml
  photon diff shop.toml --project staging --var domain=staging.example --prune

Exits with 0 if nothing differs, and with 2 if `photon apply` would change something.";

const APPLY_EXAMPLES: &str = "Examples:
  photon apply shop.toml
  photon apply shop.toml --project staging --var domain=staging.example --yes
  photon apply shop.toml --prune --allow-destroy instance.web-2
  photon apply shop.toml --only instance.web-1 --allow-destroy instance.web-1

It changes one instance of a pool at a time. After an interruption, run it again.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show what applying a project file would change, restart and destroy.
    #[command(after_help = DIFF_EXAMPLES)]
    Diff(Input),
    /// Validate a project file, and change the project to match it.
    #[command(after_help = APPLY_EXAMPLES)]
    Apply(Apply),
    /// Print the project as a project file, without secrets.
    Export {
        /// The file's own name. Default: that of the only file applied so far, else the project's.
        #[arg(long)]
        name: Option<String>,
        /// Print the JSON Schema of project files instead, for an editor.
        #[arg(long, conflicts_with = "name")]
        schema: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Input {
    /// The project file, in TOML.
    file: PathBuf,
    /// Set a variable. Repeatable.
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = variable)]
    variables: Vec<(String, String)>,
    /// Delete the resources that this file created and no longer has.
    #[arg(long)]
    prune: bool,
    /// Make the existing resources that the file describes its own, also those of another file.
    #[arg(long)]
    adopt: bool,
    /// Change only this resource and what it needs, e.g. instance.web-1. Repeatable.
    #[arg(long, value_name = "RESOURCE")]
    only: Vec<String>,
    /// Deploy applications whose files have not changed too, if the tags of their images have moved.
    #[arg(long)]
    pull: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Apply {
    #[command(flatten)]
    input: Input,
    /// Allow the plan to destroy this resource's data, e.g. instance.web-1. Repeatable.
    #[arg(long, value_name = "RESOURCE")]
    allow_destroy: Vec<String>,
    /// Only if the plan is still the one that `photon diff` showed with this ID.
    #[arg(long, value_name = "ID")]
    if_plan: Option<String>,
    /// How long a changed instance may take to pass its pools' health checks. With 0, no health is checked.
    #[arg(long = "health-timeout", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>, default_value = "10m")]
    health_timeout_s: u32,
    /// How long an instance's requests and connections may take to end before it is changed.
    #[arg(long = "drain-timeout", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>, default_value = "30s")]
    drain_timeout_s: u32,
    /// Skip confirmation. Required without a terminal.
    #[arg(long)]
    yes: bool,
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as domain=example.org")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl Input {
    fn options(&self) -> Options {
        Options { prunes: self.prune, adopts: self.adopt, only: self.only.clone(), pulls: self.pull }
    }
}

impl Apply {
    fn rollout(&self) -> Rollout {
        Rollout {
            allowed_losses: self.allow_destroy.clone(),
            expected_plan: self.if_plan.clone(),
            is_confirmed: self.yes,
            health_timeout: Duration::from_secs(self.health_timeout_s.into()),
            drain_timeout: Duration::from_secs(self.drain_timeout_s.into()),
        }
    }
}

pub(crate) async fn dispatch(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    ensure!(
        !selection::is_all_projects(),
        Misuse("a file describes one project; leave out --all-projects".to_owned())
    );
    let project = selection::project().unwrap_or_default();
    let open = async || connect(&context::load(context)?, &project, timeout_s).await;
    match command {
        Command::Diff(input) => {
            let file = photon_project_file::read(&input.file, &input.variables)?;
            let differs =
                Box::pin(photon_project_file::diff(&file, &input.options(), &open().await?, output)).await?;
            ensure!(!differs, ProgramExit(DIFFERS_EXIT_CODE));
            Ok(())
        }
        Command::Apply(args) => {
            let file = photon_project_file::read(&args.input.file, &args.input.variables)?;
            let cloud = open().await?;
            Box::pin(photon_project_file::apply(
                &file,
                &args.input.options(),
                &args.rollout(),
                &cloud,
                output,
            ))
            .await
        }
        Command::Export { schema: true, .. } => Ok(line(&format!("{:#}", photon_project_file::schema()))?),
        Command::Export { name, .. } => {
            Box::pin(photon_project_file::export(name, &open().await?, output)).await
        }
    }
}

/// `project` is a name or an ID, or empty for the caller's default.
pub(crate) async fn connect(context: &Context, project: &str, timeout_s: u64) -> Result<Cloud> {
    let found = lookup::find(context, project, timeout_s).await;
    let lookup::Project { id, name } = anyhow::Context::context(found, "the project cannot be used")?;
    let commands = OtherCommands { context: context.clone(), project: id.clone(), timeout_s };
    let project = Project { id, name, is_selected: !project.is_empty() };
    Cloud::new(context.clone(), project, timeout_s, Box::new(commands))
}

struct OtherCommands {
    context: Context,
    project: String,
    timeout_s: u64,
}

impl OtherCommands {
    fn session<S>(&self, connect: fn(&Context, u64) -> Result<S>) -> Result<Session<S>> {
        let client = connect(&self.context, self.timeout_s)?;
        Ok(Session { client, project: self.project.clone(), output: Output::Table })
    }
}

#[tonic::async_trait(?Send)]
impl Commands for OtherCommands {
    fn confirm(&self, action: &str) -> Result<()> {
        Ok(confirm(action, false, NonInteractive::Refused)?)
    }

    async fn default_ssh_key(&self) -> Option<String> {
        ssh::default_key(&self.session(PrismNet::from_context).ok()?.client).await
    }

    async fn fetch_image(&self, name: &str) -> Result<()> {
        image::catalog::fetch_if_missing(name, &self.session(PlasmaVmc::from_context)?).await
    }

    async fn upload_image(
        &self,
        spec: ImageSpec,
        paths: &[&Path],
        client: ImagesClient<AuthChannel>,
        declaration: &Declaration,
    ) -> Result<Image> {
        image::import::upload(spec, paths, client, Some(declaration)).await
    }

    async fn wait_until_applied(&self, plane: DataPlane, version: u64) -> Result<()> {
        let wait = Wait { no_wait: false };
        match plane {
            DataPlane::Networks => {
                self.session(PrismNet::from_context)?.wait_until_applied(version, &wait).await
            }
            DataPlane::Balancers => {
                self.session(FiberLb::from_context)?.wait_until_applied(version, &wait).await
            }
        }
    }

    async fn wait_until_issued(&self, certificate: &str, old_fingerprint: &str) -> Result<()> {
        self.session(FiberLb::from_context)?.wait_until_issued(certificate, old_fingerprint).await?.1
    }
}
