//! Deprecated aliases for released names.

use crate::{Error, Inspector, Kernel};

impl Kernel {
    /// The former name of [`Self::begin_inspection`].
    #[deprecated(note = "use `begin_inspection`")]
    pub fn look(&mut self) -> Result<Option<Inspector>, Error> {
        self.begin_inspection()
    }

    /// The former name of [`Self::is_unchanged_since`].
    #[deprecated(note = "use `is_unchanged_since`")]
    pub fn is_as_in(&self, inspector: &Inspector) -> bool {
        self.is_unchanged_since(inspector)
    }

    /// The former name of [`Self::invalidate_pins`].
    #[deprecated(note = "use `invalidate_pins`")]
    pub fn look_around(&mut self) {
        self.invalidate_pins();
    }
}
