//! Deprecated aliases for names from earlier releases.

use std::{io, net::SocketAddr, path::Path};

use tokio_util::sync::CancellationToken;

use crate::{
    Context, OpenPort, StartError, Takeover,
    operator::{self, ConnectionOptions, ConnectionTarget, ConnectionTargetError},
    pki::{Certified, Leaf, Validity},
};

/// The former name of [`crate::CaPin`].
#[deprecated(note = "use `CaPin`")]
pub use crate::CaPin as Introduction;

/// The former name of [`crate::CaDiscoveryError`].
#[deprecated(note = "use `CaDiscoveryError`")]
pub use crate::CaDiscoveryError as IntroductionError;

/// The former name of [`operator::NonInteractive`].
#[deprecated(note = "use `NonInteractive`")]
pub use crate::operator::NonInteractive as Alone;

/// The former name of [`crate::operator::ConnectionOptions`].
#[deprecated(note = "use `ConnectionOptions`")]
pub use crate::operator::ConnectionOptions as Given;

/// The former name of [`crate::operator::ConnectionTarget`].
#[deprecated(note = "use `ConnectionTarget`")]
pub use crate::operator::ConnectionTarget as Reach;

/// The former name of [`crate::operator::ConnectionTargetError`].
#[deprecated(note = "use `ConnectionTargetError`")]
pub use crate::operator::ConnectionTargetError as ReachError;

/// The former name of [`crate::config::check_writable_dir`].
#[deprecated(note = "use `check_writable_dir`")]
pub fn check_folder(key: &str, dir: &Path) -> Result<(), StartError> {
    crate::config::check_writable_dir(key, dir)
}

/// The former name of [`operator::connection_hint`].
#[deprecated(note = "use `connection_hint`")]
pub fn unreached(message: &str) -> &'static str {
    operator::connection_hint(message)
}

/// The former name of [`operator::with_progress`].
#[deprecated(note = "use `with_progress`")]
pub async fn told<T>(work: impl Future<Output = T>, progress: impl Fn() -> String) -> T {
    operator::with_progress(work, progress).await
}

/// The former name of [`operator::cancel_on_signal`].
#[deprecated(note = "use `cancel_on_signal`")]
pub async fn unless_ended<T>(work: impl Future<Output = T>) -> io::Result<T> {
    operator::cancel_on_signal(work).await
}

/// The former name of [`crate::roster::RosterNode`].
#[deprecated(note = "use `RosterNode`")]
pub type Listed = crate::roster::RosterNode;

impl OpenPort {
    /// The former name of [`Self::bind_with_ca_certificate`].
    #[deprecated(note = "use `bind_with_ca_certificate`")]
    pub async fn introduce(
        key: &'static str,
        address: SocketAddr,
        context: &Context,
    ) -> Result<Self, StartError> {
        Self::bind_with_ca_certificate(key, address, context).await
    }
}

impl ConnectionOptions {
    /// The former name of [`Self::resolve`].
    #[deprecated(note = "use `resolve`")]
    pub fn reach(
        self,
        select_endpoints: impl FnOnce(&operator::Context) -> Vec<String>,
        default_endpoint: &str,
    ) -> Result<ConnectionTarget, ConnectionTargetError> {
        self.resolve(select_endpoints, default_endpoint)
    }
}

impl Certified {
    /// The former name of [`Self::renewal_leaf`].
    #[deprecated(note = "use `renewal_leaf`")]
    pub fn again(&self, validity: Validity) -> Option<Leaf> {
        self.renewal_leaf(validity)
    }
}

impl Takeover {
    /// The former name of [`Self::is_in_progress`].
    #[deprecated(note = "use `is_in_progress`")]
    pub fn is_under_way(&self) -> bool {
        self.is_in_progress()
    }

    /// The former name of [`Self::is_superseded`].
    #[deprecated(note = "use `is_superseded`")]
    pub fn is_followed(&self) -> bool {
        self.is_superseded()
    }

    /// The former name of [`Self::predecessor_note`].
    #[deprecated(note = "use `predecessor_note`")]
    pub fn noted(&self) -> String {
        self.predecessor_note()
    }

    /// The former name of [`Self::control_acquired`].
    #[deprecated(note = "use `control_acquired`")]
    pub async fn alone(&self) {
        self.control_acquired().await
    }

    /// The former name of [`Self::control_released`].
    #[deprecated(note = "use `control_released`")]
    pub async fn silent(&self, draining: &CancellationToken) {
        self.control_released(draining).await
    }
}
