//! Deprecated aliases for released names.

use crate::{FailureConfirmer, LivenessProbe};

/// Former name of [`FailureConfirmer`].
#[deprecated(note = "use `FailureConfirmer`")]
pub type Judge = FailureConfirmer;

/// Former name of [`LivenessProbe`].
#[deprecated(note = "use `LivenessProbe`")]
pub type Question = LivenessProbe;
