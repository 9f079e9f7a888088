//! Deprecated aliases for released names.

use crate::{RegistryConfig, ServiceInfo};

/// Former name of [`ServiceInfo`].
#[deprecated(note = "use `ServiceInfo`")]
pub type About = ServiceInfo;

impl RegistryConfig {
    /// Former name of [`Self::node_name`].
    #[deprecated(note = "use `node_name`")]
    pub fn machine(&self) -> String {
        self.node_name()
    }
}
