//! Progress reporting for transfers that are retried.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};

use crate::Data;

/// Reports transferred bytes.
#[derive(Clone)]
pub struct Meter(Arc<dyn Fn(i64) + Send + Sync>);

/// The bytes that one attempt has reported.
#[derive(Clone, Debug)]
pub struct Attempt {
    meter: Meter,
    bytes: Arc<AtomicI64>,
}

impl fmt::Debug for Meter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Meter")
    }
}

impl Meter {
    /// `report` gets each increment, and a negative number when an attempt fails.
    pub fn new(report: impl Fn(i64) + Send + Sync + 'static) -> Self {
        Self(Arc::new(report))
    }

    /// Counts data as it is read.
    pub fn count(&self, data: Data) -> (Data, Attempt) {
        let attempt = Attempt { meter: self.clone(), bytes: Arc::default() };
        let Attempt { meter, bytes } = attempt.clone();
        let count = move |chunk: &Bytes| {
            let length = (chunk.len() as u64).cast_signed();
            bytes.fetch_add(length, Ordering::Relaxed);
            meter.0(length);
        };
        (data.inspect_ok(count).boxed(), attempt)
    }
}

impl Attempt {
    /// Subtracts the bytes of a failed attempt.
    pub fn undo(&self) {
        self.meter.0(-self.bytes.swap(0, Ordering::Relaxed));
    }
}
