//! Deprecated aliases of released names.

#[deprecated(note = "use `AttachMode`")]
pub use crate::AttachMode as Form;
use crate::{ServiceCounters, ServiceMember};

/// The former name of [`ServiceCounters`].
#[deprecated(note = "use `ServiceCounters`")]
pub type Counted = ServiceCounters;

/// The former name of [`ServiceMember`].
#[deprecated(note = "use `ServiceMember`")]
pub type Seat = ServiceMember;
