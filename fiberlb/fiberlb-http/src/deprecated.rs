//! Deprecated aliases of released names.

#[deprecated(note = "use `RequestSummary`")]
pub use crate::RequestSummary as Asked;
#[deprecated(note = "use `ResponseHead`")]
pub use crate::ResponseHead as Answer;
#[deprecated(note = "use `Slices`")]
pub use crate::Slices as Pieces;
use crate::{HeadError, Request, RequestSummary};

/// The former name of [`HeadError`].
#[deprecated(note = "use `HeadError`")]
pub type Refusal = HeadError;

impl Request<'_> {
    /// The former name of [`Self::summary`].
    #[deprecated(note = "use `summary`")]
    pub fn asked(&self) -> RequestSummary {
        self.summary()
    }
}

impl RequestSummary {
    /// The former name of [`Self::for_method`].
    #[deprecated(note = "use `for_method`")]
    pub fn by(method: &str) -> Self {
        Self::for_method(method)
    }
}
