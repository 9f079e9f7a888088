//! Deprecated aliases for names from earlier releases.

use std::error::Error;

use tonic::Status;

/// The former name of [`crate::describe_status`].
#[deprecated(note = "use `describe_status`")]
pub fn words(status: &Status) -> String {
    crate::describe_status(status)
}

/// The former name of [`crate::describe_error`].
#[deprecated(note = "use `describe_error`")]
pub fn words_of(error: &(dyn Error + 'static)) -> String {
    crate::describe_error(error)
}
