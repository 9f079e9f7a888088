//! `photon lb names`: the host names in use, and their conflicts.

use anyhow::Result;
use fiberlb_proto::v1::{HostNameUse, ListHostNamesRequest};
use photon_runtime::output::Row;
use serde::Serialize;

use super::{Session, check_response, collect_pages, name_or_id};

#[derive(Debug, Serialize)]
struct NameRow {
    name: String,
    project_id: String,
    project_name: String,
    resource_kind: String,
    resource_id: String,
    conflict: String,
}

impl Row for NameRow {
    const COLUMNS: &'static [&'static str] = &["HOST NAME", "PROJECT", "USED BY", "CONFLICT"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            name_or_id(&self.project_name, &self.project_id),
            format!("{} {}", self.resource_kind, self.resource_id),
            self.conflict.clone(),
        ]
    }
}

pub(super) async fn list(only_conflicts: bool, session: &Session) -> Result<()> {
    let uses = collect_pages(async |page_token| {
        let request = ListHostNamesRequest { project: session.project(), page_token };
        let response = session.client.sharing().list_host_names(session.request(request)).await;
        let page = check_response(response, || "could not list the host names".to_owned())?;
        Ok((page.uses, page.next_page_token))
    });
    let mut rows = Vec::new();
    for HostNameUse { name, project_id, project_name, resource_kind, resource_id, conflict } in uses.await? {
        if !only_conflicts || !conflict.is_empty() {
            rows.push(NameRow { name, project_id, project_name, resource_kind, resource_id, conflict });
        }
    }
    Ok(session.output.rows(&rows)?)
}
