//! `/tags` of whatever can have some.

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use photon_projects::openstack::Answer;
use serde_json::json;

use super::{
    Neutron,
    fault::Fault,
    fields::Fields,
    request::RequestContext,
    resource::{Call, Resource},
    views,
};

const TAGS: &str = "tags";

impl Call<'_> {
    async fn tags<R: Resource>(&self, id: &str) -> Result<Vec<String>, Fault> {
        let found = self.find::<R>(id).await?;
        Ok(views::tags(found.common().notes).to_vec())
    }

    /// Has something have what `change` makes of its tags; returns them.
    async fn retag<R: Resource>(
        &self,
        id: &str,
        change: impl Fn(&mut Vec<String>) + Send + Sync,
    ) -> Result<Vec<String>, Fault> {
        let retagged = |found: &R| {
            let mut tags = views::tags(found.common().notes).to_vec();
            change(&mut tags);
            json!({ TAGS: tags })
        };
        let updated = self.amend::<R>(id, retagged).await?;
        Ok(views::tags(updated.common().notes).to_vec())
    }
}

fn missing(tag: &str) -> Fault {
    Fault::missing("TagNotFound", &format!("Tag {tag}"))
}

fn answer(tags: &[String]) -> Answer {
    Answer(StatusCode::OK, json!({ TAGS: tags }))
}

pub(super) async fn list<R: Resource>(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    Ok(answer(&Call::new(&neutron, &visit)?.tags::<R>(&id).await?))
}

pub(super) async fn replace<R: Resource>(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let wanted = Fields::whole(TAGS, &body)?.texts(TAGS)?.unwrap_or_default();
    let retagged = Call::new(&neutron, &visit)?.retag::<R>(&id, |tags| tags.clone_from(&wanted)).await?;
    Ok(answer(&retagged))
}

pub(super) async fn clear<R: Resource>(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    Call::new(&neutron, &visit)?.retag::<R>(&id, Vec::clear).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn show<R: Resource>(
    State(neutron): State<Neutron>,
    Path((id, tag)): Path<(String, String)>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let tags = Call::new(&neutron, &visit)?.tags::<R>(&id).await?;
    if tags.contains(&tag) { Ok(StatusCode::NO_CONTENT) } else { Err(missing(&tag)) }
}

pub(super) async fn add<R: Resource>(
    State(neutron): State<Neutron>,
    Path((id, tag)): Path<(String, String)>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let add = |tags: &mut Vec<String>| {
        if !tags.contains(&tag) {
            tags.push(tag.clone());
        }
    };
    Call::new(&neutron, &visit)?.retag::<R>(&id, add).await?;
    Ok(StatusCode::CREATED)
}

pub(super) async fn remove<R: Resource>(
    State(neutron): State<Neutron>,
    Path((id, tag)): Path<(String, String)>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let call = Call::new(&neutron, &visit)?;
    if !call.tags::<R>(&id).await?.contains(&tag) {
        return Err(missing(&tag));
    }
    call.retag::<R>(&id, |tags| tags.retain(|own| *own != tag)).await?;
    Ok(StatusCode::NO_CONTENT)
}
