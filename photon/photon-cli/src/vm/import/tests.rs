//! Tests of the archive readers, and of the instances that result from them.

mod archives;
mod settings;

const VMWARE: &str = include_str!("tests/vmware.ovf");
const VIRTUALBOX: &str = include_str!("tests/virtualbox.ovf");
