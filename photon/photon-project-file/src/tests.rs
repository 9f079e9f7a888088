//! Tests without a cloud. The scenarios have the services' side.

mod apps;
mod coverage;
mod fuzzing;
mod planning;
mod reading;
mod rollouts;

use std::path::Path;

use crate::{parse, resource::ProjectFile};

/// Parses the tables of a file named `shop`, which begin at line 2.
fn try_file(tables: &str, variables: &[(&str, &str)]) -> Result<ProjectFile, String> {
    let variables: Vec<_> =
        variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    parse::parse(Path::new("shop.toml"), &format!("name = 'shop'\n{tables}"), &variables)
        .map_err(|error| error.0)
}

fn file(tables: &str) -> ProjectFile {
    try_file(tables, &[]).unwrap()
}
