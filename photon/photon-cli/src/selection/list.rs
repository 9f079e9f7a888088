//! Prints lists that can span projects, with the name of each row's project.

use std::{
    collections::{BTreeMap, BTreeSet},
    marker::PhantomData,
};

use anyhow::Result;
use futures::{StreamExt as _, stream};
use photon_projects::DEFAULT_PROJECT;
use photon_runtime::SYSTEM_PROJECT;
use serde::Serialize;

use super::lookup::FindProject;
use crate::{
    output::{Output, Row},
    service::names::Names,
};

const COLUMN: &str = "PROJECT";
const COLUMNS_MAX: usize = 16;
const CONCURRENT_LOOKUPS: usize = 8;

/// A row that describes a project's resource.
pub(crate) trait ProjectRow: Row {
    fn project_id(&self) -> &str;
}

/// The cells of a row, under the columns of `R` and `EXTRA` further columns for the project.
#[derive(Serialize)]
#[serde(bound = "")]
struct Cells<R, const EXTRA: usize>(Vec<String>, PhantomData<R>);

impl<R: Row, const EXTRA: usize> Cells<R, EXTRA> {
    const PADDED_COLUMNS: &'static [&'static str; COLUMNS_MAX] = &{
        let mut columns = [COLUMN; COLUMNS_MAX];
        columns.split_at_mut(R::COLUMNS.len()).0.copy_from_slice(R::COLUMNS);
        columns
    };

    fn print(rows: Vec<Vec<String>>) -> Result<()> {
        let rows: Vec<_> = rows.into_iter().map(|cells| Self(cells, PhantomData)).collect();
        Ok(Output::Table.rows(&rows)?)
    }
}

impl<R: Row, const EXTRA: usize> Row for Cells<R, EXTRA> {
    const COLUMNS: &'static [&'static str] = Self::PADDED_COLUMNS.split_at(R::COLUMNS.len() + EXTRA).0;

    fn cells(&self) -> Vec<String> {
        self.0.clone()
    }
}

/// A table without a `PROJECT` column gets one, unless all rows are in the selected project or `default`. It
/// comes last, so that the released columns keep their positions.
pub(crate) async fn print<R: ProjectRow>(
    rows: &[R],
    client: &impl FindProject,
    output: Output,
) -> Result<()> {
    let mut ids = BTreeSet::new();
    ids.extend(rows.iter().map(R::project_id));
    let column = R::COLUMNS.iter().position(|name| *name == COLUMN);
    if output == Output::Json || (column.is_none() && !spans_projects(&ids)) {
        return Ok(output.rows(rows)?);
    }
    let names = Box::pin(find_names(ids, client)).await;
    let mut table = Vec::new();
    for row in rows {
        let mut cells = row.cells();
        let name = names.name_or_id(row.project_id());
        match column {
            Some(index) => cells[index] = name,
            None => cells.push(name),
        }
        table.push(cells);
    }
    if column.is_some() { Cells::<R, 0>::print(table) } else { Cells::<R, 1>::print(table) }
}

/// Like [`print()`], for rows that arrive one by one.
#[derive(Default)]
pub(crate) struct RowStream {
    names: BTreeMap<String, String>,
}

impl RowStream {
    pub(crate) async fn print<R: ProjectRow>(
        &mut self,
        row: &R,
        client: &impl FindProject,
        output: Output,
    ) -> Result<()> {
        let id = row.project_id();
        let ids = BTreeSet::from([id]);
        if output == Output::Json || !spans_projects(&ids) {
            return Ok(output.item(row)?);
        }
        if !self.names.contains_key(id) {
            self.names.insert(id.to_owned(), find_names(ids, client).await.name_or_id(id));
        }
        let mut cells = row.cells();
        cells.extend(self.names.get(id).cloned());
        Ok(output.item(&Cells::<R, 1>(cells, PhantomData))?)
    }
}

fn spans_projects(ids: &BTreeSet<&str>) -> bool {
    match super::project() {
        Some(_) => ids.len() > 1,
        None => super::is_all_projects() || ids.iter().any(|id| *id != DEFAULT_PROJECT),
    }
}

/// Omits the projects that the caller cannot see, such as the owner of a shared network.
pub(crate) async fn find_names(ids: BTreeSet<&str>, client: &impl FindProject) -> Names {
    let lookups = stream::iter(ids).map(async |id| {
        let name = match id {
            SYSTEM_PROJECT => "(system)".to_owned(),
            _ => client.find_project(id).await.map(|project| project.name).unwrap_or_default(),
        };
        (id.to_owned(), name)
    });
    lookups.buffer_unordered(CONCURRENT_LOOKUPS).collect::<Vec<_>>().await.into_iter().collect()
}
