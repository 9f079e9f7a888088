//! The state of one policy evaluation.
//!
//! A crafted pattern can take seconds to match against a long header, and variables can copy one header into
//! hundreds of patterns. Each evaluation therefore has a budget of steps. A request that exhausts it is
//! denied, because stopping early could skip a Deny.

use std::cell::Cell;

use crate::request::Request;

/// The number of characters that an evaluation may compare or copy. Ordinary policies need a few thousand;
/// the limit takes tens of milliseconds.
const STEPS_MAX: usize = 10_000_000;

#[derive(Debug)]
pub(crate) struct Evaluation<'a> {
    pub(crate) request: &'a Request<'a>,
    /// The bucket, or the bucket and the key of an object.
    pub(crate) path: String,
    pub(crate) budget: StepBudget,
}

/// The number of remaining steps.
#[derive(Debug)]
pub(crate) struct StepBudget(Cell<usize>);

impl<'a> Evaluation<'a> {
    pub(crate) fn new(request: &'a Request<'a>) -> Self {
        let path = match request.key {
            Some(key) => format!("{}/{key}", request.bucket),
            None => request.bucket.to_owned(),
        };
        Self { request, path, budget: StepBudget::default() }
    }
}

impl Default for StepBudget {
    fn default() -> Self {
        Self(Cell::new(STEPS_MAX))
    }
}

impl StepBudget {
    /// Consumes steps. Returns false once the budget is exhausted.
    pub(crate) fn consume(&self, steps: usize) -> bool {
        self.0.set(self.0.get().saturating_sub(steps));
        !self.is_exhausted()
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.0.get() == 0
    }
}
