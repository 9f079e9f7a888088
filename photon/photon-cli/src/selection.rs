//! The project in which this command acts: that of `--project`, else `PHOTON_PROJECT`, else the context.
//!
//! Most requests carry the project. For those that name a resource without one, [`guard`] checks the owner
//! first. With nothing selected, the servers apply the caller's default.

pub(crate) mod each_project;
pub(crate) mod guard;
pub(crate) mod hint;
pub(crate) mod list;
pub(crate) mod lookup;
pub(crate) mod stored;

use std::{env, sync::OnceLock};

use anyhow::{Result, ensure};
use photon_projects::DEFAULT_PROJECT;
use uuid::Uuid;

use crate::{
    cli::Cli,
    failure::Misuse,
    invocation::{Invocation, is_under},
};

const VARIABLE: &str = "PHOTON_PROJECT";

/// Commands that concern the whole cloud or this computer, or whose argument is a project.
const CLOUD_WIDE: &[&str] = &[
    "backup",
    "cluster",
    "completions",
    "console",
    "context",
    "dns domain grant",
    "doctor",
    "down",
    "host",
    "login",
    "logout",
    "logs",
    "man",
    "migrate",
    "node",
    "notify",
    "oidc",
    "pki",
    "project create",
    "project delete",
    "project limit",
    "project list",
    "project rename",
    "secret",
    "session",
    "silence",
    "status",
    "storage copies",
    "storage disk",
    "storage doctor",
    "storage orphan",
    "storage scheme",
    "storage status",
    "uninstall",
    "unit",
    "up",
    "upgrade",
    "user",
];
/// Cloud-wide commands that were released with `--project`, and so still accept it.
const CLOUD_WIDE_WITH_OPTION: &[&str] = &[
    "image catalog list",
    "image catalog update",
    "lb acme",
    "lb address-pool",
    "lb public-address",
    "lb node",
    "net access block",
    "net access close",
    "net access open",
    "net access show",
    "net access unblock",
    "net access uplink",
    "net defaults",
    "net encryption",
    "net node",
    "vm backup target",
    "vm node",
    "vm orphan discard",
    "vm orphan list",
];

static SELECTION: OnceLock<Selection> = OnceLock::new();

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Option,
    Variable,
    Context,
}

#[derive(Debug, Default)]
struct Selection {
    /// A name or an ID.
    project: Option<String>,
    source: Option<Source>,
    context: Option<String>,
    is_all_projects: bool,
    is_cloud_wide: bool,
    /// With nothing selected, an operator reaches any project's resource by its ID.
    names_an_id: bool,
    /// Looked up at most once, and only for text that shows it.
    name: OnceLock<Option<String>>,
    /// Describes the owner that [`guard`] has found.
    owner: OnceLock<String>,
}

fn current() -> &'static Selection {
    SELECTION.get_or_init(Selection::default)
}

pub(crate) fn is_cloud_wide(path: &str) -> bool {
    path != "user hand-over" && (is_under(path, CLOUD_WIDE) || is_under(path, CLOUD_WIDE_WITH_OPTION))
}

/// Whether the arguments turn a project's command into a cloud-wide one.
fn has_cloud_wide_arguments(invocation: &Invocation<'_>) -> bool {
    let has_cloud_role = invocation.value("role").is_some_and(|role| role == "admin" || role == "operator");
    let is_whole_restore = invocation.path == "restore"
        && !["bucket", "zone", "instance", "namespace"].iter().any(|id| invocation.has(id));
    has_cloud_role || is_whole_restore || invocation.has("join")
}

/// Decides the project for the rest of this process.
pub(crate) fn select(cli: &Cli, invocation: &Invocation<'_>) -> Result<()> {
    let option = cli.project.clone().filter(|project| !project.is_empty());
    let is_cloud_wide = is_cloud_wide(&invocation.path) || has_cloud_wide_arguments(invocation);
    if option.is_some() && !invocation.is_read() {
        ensure!(!cli.all_projects, Misuse("a change takes either --project or --all-projects".to_owned()));
        // Otherwise `user delete ada --project shop` would seem to be limited to that project.
        let message =
            format!("`photon {}` is not limited to a project; leave out --project", invocation.path);
        ensure!(!is_cloud_wide || accepts_option(invocation), Misuse(message));
    }
    let variable = env::var_os(VARIABLE).filter(|project| !project.is_empty());
    let variable = variable.map(|project| project.to_string_lossy().into_owned());
    let choice = match (option, &variable) {
        _ if cli.all_projects => None,
        (Some(project), _) => Some((project, Source::Option)),
        _ if is_cloud_wide => None,
        (None, Some(project)) => Some((project.clone(), Source::Variable)),
        (None, None) => stored::of_context(cli.context.as_deref())?.map(|project| (project, Source::Context)),
    };
    let (project, source) = choice.unzip();
    // A member's session needs a project for cloud-wide commands too.
    if let Some(scope) = project.clone().or(variable).filter(|_| !cli.all_projects) {
        photon_client::session::select_project(scope);
    }
    let values = invocation.positional_values();
    SELECTION.get_or_init(|| Selection {
        project,
        source,
        context: cli.context.clone(),
        is_all_projects: cli.all_projects,
        is_cloud_wide,
        names_an_id: values
            .iter()
            .flat_map(|value| value.split(' '))
            .any(|word| Uuid::try_parse(word).is_ok()),
        ..Selection::default()
    });
    Ok(())
}

/// Whether a cloud-wide command gives `--project` a meaning, or refuses it with its own explanation.
fn accepts_option(invocation: &Invocation<'_>) -> bool {
    if invocation.has("join") || invocation.path == "restore" {
        return false;
    }
    invocation.argument("project").is_some_and(|option| !option.is_global_set())
        || is_under(&invocation.path, CLOUD_WIDE_WITH_OPTION)
        || is_under(&invocation.path, &["console", "storage"])
}

/// Whether this command acts in a project.
pub(crate) fn applies() -> bool {
    !current().is_cloud_wide
}

/// Returns the name or ID of the selected project.
pub(crate) fn project() -> Option<String> {
    current().project.clone()
}

/// Whether nothing is selected, or the project with this ID and name.
pub(crate) fn includes(id: &str, name: &str) -> bool {
    current().project.as_deref().is_none_or(|project| project == id || project == name)
}

pub(crate) fn is_all_projects() -> bool {
    current().is_all_projects
}

/// Whether the variable or the context has selected the project.
pub(crate) fn is_implicit() -> bool {
    matches!(current().source, Some(Source::Variable | Source::Context))
}

/// Returns the name of the selected project or, without one, of the caller's default.
pub(crate) fn name() -> Option<String> {
    let selection = current();
    let find = || match &selection.project {
        Some(project) if Uuid::try_parse(project).is_err() => Some(project.clone()),
        project => {
            let name =
                lookup::name_blocking(selection.context.as_deref(), project.as_deref().unwrap_or_default());
            name.or_else(|| project.clone())
        }
    };
    selection.name.get_or_init(find).clone()
}

/// Describes where the command acts, for a question. Returns `None` for a cloud-wide command.
pub(crate) fn describe() -> Option<String> {
    let selection = current();
    if selection.is_cloud_wide {
        return None;
    }
    if let Some(owner) = selection.owner.get() {
        return Some(owner.clone());
    }
    let may_be_elsewhere = selection.project.is_none() && selection.names_an_id;
    Some(match name() {
        Some(name) if name == DEFAULT_PROJECT && may_be_elsewhere => "any project, by ID".to_owned(),
        Some(name) => format!("project {name}"),
        None => "no project selected".to_owned(),
    })
}

/// Explains a selection that the command line does not show.
pub(crate) fn origin() -> Option<&'static str> {
    match current().source? {
        Source::Option => None,
        Source::Variable => Some("PHOTON_PROJECT selects the project; change or unset it"),
        Source::Context => Some("the context selects the project; change it: photon login --project NAME"),
    }
}
