//! Deprecated aliases of released names.

#[deprecated(note = "use `MissingCapability`")]
pub use crate::MissingCapability as Gap;
#[deprecated(note = "use `SessionEnd`")]
pub use crate::SessionEnd as End;
use crate::{MissingCapability, Session};

impl Session {
    /// The former name of [`Self::missing_capability`].
    #[deprecated(note = "use `missing_capability`")]
    pub fn gap(&self) -> Option<MissingCapability> {
        self.missing_capability()
    }
}
