//! The list of a project's resources, for `photon project show`.

use anyhow::Result;
use photon_runtime::output::Row;
use serde::Serialize;

use crate::{
    cloud::Cloud,
    json::Json as _,
    read::{self, Depth, OTHER_KINDS},
    state::{Listing, State},
};

/// A top-level resource.
#[derive(Debug, Serialize)]
pub struct ResourceRow {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    /// The name of the project file that created it.
    file: String,
}

impl Row for ResourceRow {
    const COLUMNS: &'static [&'static str] = &["KIND", "NAME", "FILE"];

    fn cells(&self) -> Vec<String> {
        vec![self.kind.to_owned(), self.name.clone(), self.file.clone()]
    }
}

/// Lists the project's resources, with the file that owns each.
pub async fn inventory(cloud: &Cloud) -> Result<Vec<ResourceRow>> {
    let listing = read::read(cloud, Depth::Overview).await?;
    let mut rows = Vec::new();
    for (id, observed) in State::new(&listing)?.resources {
        if id.parent.is_empty() && !observed.resource.is_implied {
            let kind = if observed.row["site"].is_object() { "site" } else { id.kind };
            rows.push(ResourceRow { kind, name: id.name, file: observed.file });
        }
    }
    rows.extend(undescribed(&listing));
    Ok(rows)
}

/// Returns the resources that no file can describe, except the ports of other resources.
pub(crate) fn undescribed(listing: &Listing) -> Vec<ResourceRow> {
    let mut rows = Vec::new();
    for (kind, ..) in OTHER_KINDS {
        for row in listing.of_kind(kind).iter().filter(|row| row["device_owner"].text().is_empty()) {
            rows.push(ResourceRow { kind, name: row["name"].text().to_owned(), file: String::new() });
        }
    }
    rows
}
