//! Projects that go, with the tokens of the people who work in them.

use super::{Change, Editor, PROJECTS, TOKENS, until_first};
use crate::{
    EditError, Project,
    records::{self, CountRecord, TokenRecord},
};

/// Tokens that one commit deletes, with two writes for each. The database takes 1,024.
const TOKENS_AT_ONCE: usize = 500;

impl Editor {
    /// What a deletion would take: a project, which is given by id or name, and so many tokens.
    ///
    /// # Errors
    /// [`EditError`]
    pub async fn project_with_tokens(&self, named: &str) -> Result<(Project, usize), EditError> {
        let (id, _, record) = self.changeable(named).await?;
        let tokens = self.tokens_of(&id).await?.len();
        Ok((Project::new(&id, record), tokens))
    }

    /// Deletes a project, which is given by id or name, and its tokens and domain grants. Its name is free afterwards.
    ///
    /// Before that, every service that keeps something for projects must have closed this one: no commit here can compare what
    /// they have.
    ///
    /// # Errors
    /// [`EditError`]
    pub async fn delete_project(&self, named: &str) -> Result<(), EditError> {
        // Meanwhile, somebody else may delete it and make another one of its name.
        let id = self.changeable(named).await?.0;
        while !until_first(async || self.delete_part(&id).await).await? {}
        Ok(())
    }

    /// Deletes a project with its tokens or, if they are too many for one commit, some of them; whether the project is gone.
    async fn delete_part(&self, id: &str) -> Result<bool, EditError> {
        let (_, version, record) = self.changeable(id).await?;
        // Who makes or revokes a token counts it. So while this count stays as it is, the tokens do that are read after it.
        let (counted, CountRecord { count }) = self.read(TOKENS.count).await?.unwrap_or_default();
        let mut tokens = self.tokens_of(id).await?;
        let is_last = tokens.len() <= TOKENS_AT_ONCE;
        tokens.truncate(TOKENS_AT_ONCE);
        let mut change = Change::default();
        let left = count.saturating_sub(tokens.len() as u64);
        change.replace(TOKENS.count.to_owned(), counted, &CountRecord { count: left })?;
        for (key, token) in tokens {
            change.delete_along(key);
            change.delete_along(records::token_name(&token.name));
        }
        if is_last {
            self.one_less(&PROJECTS, &mut change).await?;
            self.revoke_domains_of(id, &mut change).await?;
            change.delete(records::project(id), version);
            change.delete_along(records::project_name(&record.name));
        }
        self.0.commit(change.into()).await?;
        Ok(is_last)
    }

    /// The tokens of a project, with their keys.
    async fn tokens_of(&self, id: &str) -> Result<Vec<(String, TokenRecord)>, EditError> {
        let mut tokens = Vec::new();
        for found in self.all(records::TOKENS).await? {
            let token: TokenRecord = found.decode()?;
            if token.grant.project() == Some(id) {
                tokens.push((found.key, token));
            }
        }
        Ok(tokens)
    }
}
