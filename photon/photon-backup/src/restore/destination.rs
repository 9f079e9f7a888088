//! The project and the name under which a single resource is restored.

use std::str::FromStr;

use anyhow::{Context as _, Result, ensure};
use photon_projects::{EditError, Editor, NAMESPACE, Project, SYSTEM_PROJECT};
use photon_runtime::output::remark;

use super::{Cloud, Selection};
use crate::failure::Misuse;

/// The value of `--as`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewName {
    /// A name or ID in the running cloud. `None`: the resource's own project.
    pub(crate) project: Option<String>,
    pub(crate) name: String,
}

impl FromStr for NewName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let project = text.split_once('/').map(|(project, _)| project);
        let name = text.split_once('/').map_or(text, |(_, name)| name);
        if project == Some("") || name.is_empty() {
            return Err("expected NAME or PROJECT/NAME");
        }
        Ok(Self { project: project.map(str::to_owned), name: name.to_owned() })
    }
}

/// How a restored resource relates to the saved one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Identity {
    /// It has the same project and name, and belongs to the same project file.
    Same,
    /// It has another name in the same project, and belongs to no file.
    Copy,
    /// It is in another project, and also gets none of the grants and keys.
    Foreign,
}

#[derive(Debug, Clone)]
pub(crate) struct Destination {
    pub(crate) project: Project,
    pub(crate) name: String,
    pub(crate) identity: Identity,
}

impl Destination {
    /// Finds the destination of the resource that has this project and name in the backup.
    pub(crate) async fn find(
        cloud: &Cloud<'_>,
        selection: &Selection,
        project_id: &str,
        saved_name: &str,
    ) -> Result<Self> {
        let projects = Editor::new(cloud.stores.open(NAMESPACE.prefix).await?);
        let new_name = selection.new_name.as_ref();
        let project = match new_name.and_then(|new_name| new_name.project.as_deref()) {
            Some(project) => projects.project(project).await.context("cannot find the project of --as")?,
            // It has no record.
            None if project_id == SYSTEM_PROJECT => Project::system(),
            // The name of a deleted project may belong to another one by now.
            None => match projects.project(project_id).await {
                Err(error @ EditError::Missing { .. }) => Err(error).context(
                    "cannot find the backup's project in this cloud; restore into another with --as PROJECT/NAME",
                )?,
                result => result?,
            },
        };
        let name = new_name.map_or(saved_name, |new_name| &new_name.name);
        let identity = if project.id != project_id {
            Identity::Foreign
        } else if name == saved_name {
            Identity::Same
        } else {
            Identity::Copy
        };
        ensure!(
            identity != Identity::Foreign || project_id != SYSTEM_PROJECT,
            Misuse("the system bucket holds the images of all projects, and stays in its own".to_owned())
        );
        Ok(Self { project, name: name.to_owned(), identity })
    }

    /// Warns if the destination is in another project. `content` is a plural, such as `objects`.
    pub(crate) fn warn_about_secrets(&self, content: &str) {
        if self.identity == Identity::Foreign {
            remark(&format!(
                "Project {} gets no grant or key, but the {content} may still hold the old project's secrets.",
                self.project.name
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_name_may_have_a_project() {
        let parse = |text: &str| text.parse::<NewName>().map(|parsed| (parsed.project, parsed.name));

        assert_eq!(parse("orders"), Ok((None, "orders".to_owned())));
        assert_eq!(parse("shop/orders"), Ok((Some("shop".to_owned()), "orders".to_owned())));
        for text in ["", "/", "/orders", "shop/"] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }
}
