//! Loads the saved endpoints and credentials of a cloud.

pub use photon_runtime::operator::Context;
use photon_runtime::operator::{ContextError, Contexts};

/// Loads the context called `name`, or the current one.
pub fn load(name: Option<&str>) -> Result<Context, ContextError> {
    let contexts = Contexts::read(&Contexts::path()?)?;
    let (_, context) = contexts.select(name)?;
    Ok(context.clone())
}
