//! `/tags` of the resources that support tags.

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
        let resource = self.find::<R>(id).await?;
        Ok(views::tags(resource.common().notes).to_vec())
    }

    /// Applies `change` to a resource's tags and returns the new tags.
    async fn update_tags<R: Resource>(
        &self,
        id: &str,
        change: impl Fn(&mut Vec<String>) + Send + Sync,
    ) -> Result<Vec<String>, Fault> {
        let build_update = |resource: &R| {
            let mut tags = views::tags(resource.common().notes).to_vec();
            change(&mut tags);
            json!({ TAGS: tags })
        };
        let updated = self.read_modify_write::<R>(id, build_update).await?;
        Ok(views::tags(updated.common().notes).to_vec())
    }
}

fn tag_not_found(tag: &str) -> Fault {
    Fault::not_found("TagNotFound", &format!("Tag {tag}"))
}

fn tags_response(tags: &[String]) -> Answer {
    Answer(StatusCode::OK, json!({ TAGS: tags }))
}

pub(super) async fn list<R: Resource>(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &context)?;
    let tags = call.tags::<R>(&id).await?;
    Ok(tags_response(&tags))
}

pub(super) async fn replace<R: Resource>(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let requested = Fields::whole(TAGS, &body)?.texts(TAGS)?.unwrap_or_default();
    let updated =
        Call::new(&neutron, &context)?.update_tags::<R>(&id, |tags| tags.clone_from(&requested)).await?;
    Ok(tags_response(&updated))
}

pub(super) async fn clear<R: Resource>(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    Call::new(&neutron, &context)?.update_tags::<R>(&id, Vec::clear).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn show<R: Resource>(
    State(neutron): State<Neutron>,
    Path((id, tag)): Path<(String, String)>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let tags = Call::new(&neutron, &context)?.tags::<R>(&id).await?;
    if tags.contains(&tag) { Ok(StatusCode::NO_CONTENT) } else { Err(tag_not_found(&tag)) }
}

pub(super) async fn add<R: Resource>(
    State(neutron): State<Neutron>,
    Path((id, tag)): Path<(String, String)>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let add = |tags: &mut Vec<String>| {
        if !tags.contains(&tag) {
            tags.push(tag.clone());
        }
    };
    Call::new(&neutron, &context)?.update_tags::<R>(&id, add).await?;
    Ok(StatusCode::CREATED)
}

pub(super) async fn remove<R: Resource>(
    State(neutron): State<Neutron>,
    Path((id, tag)): Path<(String, String)>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let call = Call::new(&neutron, &context)?;
    if !call.tags::<R>(&id).await?.contains(&tag) {
        return Err(tag_not_found(&tag));
    }
    call.update_tags::<R>(&id, |tags| tags.retain(|existing| *existing != tag)).await?;
    Ok(StatusCode::NO_CONTENT)
}
