//! PlasmaVMC's operations and errors, in command-line terms.

pub mod errors;
pub mod operation;
