//! The engine of `photon diff`, `apply` and `export`: a project as one TOML file.
//!
//! This crate is internal: its API may change in any release.
//!
//! - `parse` turns a file into resources, and `read` and `state` do the same for a project.
//! - `takeover` shows the project as it will be after adoptions and renames.
//! - `plan` compares the two, and orders the steps so that a pool loses one instance at a time.
//! - `check` has the services validate the steps' `calls`, and `run` makes the same calls for real.
//! - `apps` deploys Compose applications, through the program in the directory `guest`.
//!
//! The tables in `kinds` relate the file's keys to the APIs' fields, so most new settings take one line. There is
//! no state file: each resource's record names the file that owns it, and a member's names the deployment that has
//! drained it.

pub mod apps;
mod calls;
mod check;
mod cloud;
mod commands;
mod content;
mod deploy;
mod export;
mod field;
mod inventory;
mod json;
mod kinds;
mod objects;
mod parse;
mod plan;
mod pools;
mod print;
mod read;
mod references;
mod report;
mod resource;
mod run;
mod schema;
mod secret_file;
mod shorthand;
mod state;
mod syntax;
mod takeover;
mod template;
#[cfg(test)]
mod tests;
mod wait;
mod wire;

pub use self::{
    cloud::{Cloud, Project},
    commands::{Commands, DataPlane},
    deploy::{Rollout, apply, diff},
    export::export,
    inventory::{ResourceRow, inventory},
    parse::read,
    plan::Options,
    resource::ProjectFile,
    schema::schema,
};
