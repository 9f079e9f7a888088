//! Maps the groups of the OIDC provider to roles.

use metadata_store::Version;

use super::{Change, Editor, users::Attempts};
use crate::{
    EditError,
    users::{self, Group, Roles, UserRole},
};

const GROUPS_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 256;

impl Editor {
    /// Lists the groups that have a role, sorted by name.
    pub async fn groups(&self) -> Result<Vec<Group>, EditError> {
        let records = self.scan_all(users::GROUPS).await?;
        let mut groups: Vec<Group> =
            records.iter().map(metadata_store::Record::decode).collect::<Result<_, _>>()?;
        groups.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(groups)
    }

    /// Gives a group a role, in place of an earlier one in the same project.
    pub async fn grant_group_role(&self, name: &str, role: &UserRole) -> Result<(), EditError> {
        let groups = self.groups().await?;
        if groups.len() >= GROUPS_MAX && groups.iter().all(|group| group.name != name) {
            return Err(EditError::Full { what: "group", most: GROUPS_MAX as u64 });
        }
        self.update_group(name, |roles| roles.grant(role)).await
    }

    /// Takes a role from a group.
    pub async fn revoke_group_role(&self, name: &str, role: &UserRole) -> Result<(), EditError> {
        self.update_group(name, |roles| roles.revoke(role)).await
    }

    pub(super) async fn revoke_project_group_roles(&self, project: &str) -> Result<(), EditError> {
        for group in self.groups().await?.iter().filter(|group| group.roles.projects.contains_key(project)) {
            let updated = self.update_group(&group.name, |roles| {
                roles.projects.remove(project);
                Ok(())
            });
            updated.await?;
        }
        Ok(())
    }

    async fn update_group(
        &self,
        name: &str,
        edit: impl Fn(&mut Roles) -> Result<(), EditError>,
    ) -> Result<(), EditError> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
            let found = name.chars().take(NAME_BYTES_MAX).collect();
            let accepted = "1 to 256 bytes without control characters";
            return Err(EditError::Invalid { field: "group", found, accepted });
        }
        let key = users::group_key(name);
        let mut attempts = Attempts::default();
        loop {
            let (version, mut roles) = match self.read::<Group>(&key).await? {
                Some((version, group)) => (version, group.roles),
                None => (Version::ABSENT, Roles::default()),
            };
            edit(&mut roles)?;
            let mut change = Change::default();
            if roles.is_empty() {
                change.delete(key.clone(), version);
            } else {
                change.replace(key.clone(), version, &Group { name: name.to_owned(), roles })?;
            }
            if attempts.commit(self, change).await? {
                return Ok(());
            }
        }
    }
}
