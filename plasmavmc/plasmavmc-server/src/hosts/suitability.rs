//! Whether a node provides what an instance needs, apart from free capacity.

use crate::metadata::records::{HostRecord, InstanceRecord, Power};

/// Checks that a node can start the instance.
pub(crate) fn check_node(record: &InstanceRecord, host: &HostRecord) -> Result<(), String> {
    host.rehearsal.obstacle.clone().map_or(Ok(()), Err)?;
    check_cpus(record, host)?;
    record.hardware.as_ref().map_or(Ok(()), |hardware| hardware.check_node(host.capabilities.as_ref()))
}

/// Checks that an instance that is off could start on an otherwise idle node. Reservations cover the others.
pub(crate) fn check_cpus(record: &InstanceRecord, host: &HostRecord) -> Result<(), String> {
    if record.power == Power::Off && record.cpus > host.capacity.cpus {
        return Err(format!("it has {} vCPUs, and the instance needs {}", host.capacity.cpus, record.cpus));
    }
    Ok(())
}
