//! Logins, and the project in which a user's session acts during this command.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering},
};

use photon_runtime::{ClientTls, Token, read_text};

use crate::context::Context;

/// The directory next to the contexts file that has one subdirectory per login.
pub const LOGINS_DIR: &str = "logins";

static SELECTED_PROJECT: OnceLock<String> = OnceLock::new();
static IS_IN_USE: AtomicBool = AtomicBool::new(false);

/// Replaces the session's default project for the rest of this process.
pub fn select_project(project: String) {
    SELECTED_PROJECT.get_or_init(|| project);
}

/// Returns the project of [`select_project`], as a name or an ID.
pub fn selected_project() -> Option<&'static str> {
    SELECTED_PROJECT.get().map(String::as_str)
}

/// Applies the project of [`select_project`] to a session.
pub fn with_selected_project(mut credentials: ClientTls) -> ClientTls {
    let session = credentials.token.as_ref().filter(|token| token.scope().is_some());
    IS_IN_USE.store(session.is_some(), Ordering::Relaxed);
    if let Some(scoped) = session.and_then(|session| session.with_scope(SELECTED_PROJECT.get()?)) {
        credentials.token = Some(scoped);
    }
    credentials
}

/// Whether this command has made its calls with a session, which needs other advice than a token.
pub fn is_in_use() -> bool {
    IS_IN_USE.load(Ordering::Relaxed)
}

/// Returns the context's session, or `None` if it has a plain token.
pub fn read(context: &Context) -> Option<Token> {
    let token: Token = read_text(&context.token_file).ok()?.parse().ok()?;
    token.scope().is_some().then_some(token)
}

/// Returns the project in which the context's session acts.
pub fn current_project(context: &Context) -> Option<String> {
    let session = read(context)?;
    selected_project().or_else(|| session.scope()).map(str::to_owned)
}

/// Whether the context was created by `photon login`.
pub fn is_login(context: &Context) -> bool {
    context.ca.ancestors().nth(2).is_some_and(|dir| dir.ends_with(LOGINS_DIR))
}
