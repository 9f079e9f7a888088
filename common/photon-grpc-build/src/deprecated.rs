//! Deprecated aliases for names from earlier releases.

use std::error::Error;

/// The former name of [`crate::rewrite_generated_code`].
#[deprecated(note = "use `rewrite_generated_code`")]
pub fn share_unary_calls() -> Result<(), Box<dyn Error>> {
    crate::rewrite_generated_code()
}
