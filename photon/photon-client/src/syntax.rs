//! The text forms of values, which commands and project files share. There is no I/O.

pub mod addresses;
pub mod balancer;
pub mod check;
pub mod condition;
pub mod duration;
pub mod instance;
pub mod names;
pub mod network;
pub mod persistence;
pub mod port;
pub mod rule;
pub mod target;
pub mod text_file;
pub mod xml;
