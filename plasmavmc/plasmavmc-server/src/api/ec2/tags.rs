//! EC2 tag actions for instances and volumes. An image's tags are set at import.

use std::collections::HashMap;

use photon_runtime::Action;
use plasmavmc_proto::v1::{
    GetInstanceRequest, GetVolumeRequest, Image, Tags, UpdateInstanceRequest, UpdateVolumeRequest, Volume,
    instances_server::Instances as _, volumes_server::Volumes as _,
};

use super::{
    Call,
    fault::{Code, Fault},
    form::Form,
    ids,
    instance_view::InstanceView,
    lists::{Filters, Resource},
    xml::Xml,
};

/// Attempts at a tag update that conflicts with concurrent changes.
const ATTEMPTS_MAX: usize = 10;

type TagMap = HashMap<String, String>;

/// A resource type, resource ID, tag key and tag value.
type Tag = (&'static str, String, String, String);

/// Renders tags, sorted by key.
pub(super) fn to_xml(tags: &TagMap) -> Vec<Xml> {
    let mut tags: Vec<_> = tags.iter().collect();
    tags.sort();
    tags.into_iter().map(|(key, value)| Xml::default().text("key", key).text("value", value)).collect()
}

/// Parses the `TagSpecification` of a request that creates one resource type.
pub(super) fn parse_specification(form: &mut Form, kind: &str) -> Result<TagMap, Fault> {
    parse_specifications(form, [kind]).map(|[tags]| tags)
}

/// Parses the `TagSpecification` of a request that creates several resource types.
pub(super) fn parse_specifications<const N: usize>(
    form: &mut Form,
    kinds: [&str; N],
) -> Result<[TagMap; N], Fault> {
    let mut tags_by_kind = kinds.map(|_kind| TagMap::new());
    for mut specification in form.list("TagSpecification")? {
        let resource_type = specification.text("ResourceType");
        let Some((tags, _)) = tags_by_kind.iter_mut().zip(kinds).find(|(_, kind)| *kind == resource_type)
        else {
            return Err(specification.invalid_value("ResourceType", &resource_type, &kinds.join(", ")));
        };
        for (key, value) in parse_tags(&mut specification)? {
            tags.insert(key, value.unwrap_or_default());
        }
        specification.finish()?;
    }
    Ok(tags_by_kind)
}

/// Parses the `Tag` list into keys and optional values.
fn parse_tags(form: &mut Form) -> Result<Vec<(String, Option<String>)>, Fault> {
    let tag = |mut tag: Form| {
        let key = tag.required("Key")?;
        let value = tag.take("Value");
        tag.finish().map(|()| (key, value))
    };
    form.list("Tag")?.into_iter().map(tag).collect()
}

pub(super) async fn create(call: Call) -> Result<Xml, Fault> {
    update_all(call, |tags, additions| {
        tags.extend(additions.iter().map(|(key, value)| (key.clone(), value.clone().unwrap_or_default())));
    })
    .await
}

/// Deletes the listed tags, or all if none is listed. A tag listed with a value is deleted only if the value
/// matches.
pub(super) async fn delete(call: Call) -> Result<Xml, Fault> {
    update_all(call, |tags, removals| {
        let should_remove = |key: &String, value: &String| {
            let is_match = |(other_key, required_value): &(String, Option<String>)| {
                other_key == key
                    && required_value.as_ref().is_none_or(|required_value| required_value == value)
            };
            removals.is_empty() || removals.iter().any(is_match)
        };
        tags.retain(|key, value| !should_remove(key, value));
    })
    .await
}

/// Applies `change` to the tags of every resource in the request.
async fn update_all(
    mut call: Call,
    change: impl Fn(&mut TagMap, &[(String, Option<String>)]) + Send + Sync,
) -> Result<Xml, Fault> {
    let resource_ids = call.form.string_list("ResourceId")?;
    let tags = parse_tags(&mut call.form)?;
    if resource_ids.is_empty() {
        return Err(call.form.missing("ResourceId"));
    }
    call.validate_and_authorize(Action::Write)?;
    for resource_id in &resource_ids {
        update_with_retry(&call, resource_id, |current| change(current, &tags)).await?;
    }
    Ok(Xml::default().text("return", true))
}

/// Updates one resource's tags by read-modify-write, retrying on conflict.
async fn update_with_retry(
    call: &Call,
    resource_id: &str,
    change: impl Fn(&mut TagMap) + Send + Sync,
) -> Result<(), Fault> {
    for _ in 0..ATTEMPTS_MAX {
        let result = match resource_id.split_once('-') {
            Some((ids::INSTANCE, _)) => update_instance_tags(call, resource_id, &change).await,
            Some((ids::VOLUME, _)) => update_volume_tags(call, resource_id, &change).await,
            _ => {
                let message =
                    format!("{resource_id:?} cannot be tagged; instances and volumes can, by their ids");
                return Err(Fault::new(Code::UnsupportedOperation, message));
            }
        };
        match result {
            Err(status) if status.code() == tonic::Code::Aborted => {}
            result => return Ok(result?),
        }
    }
    Err(Fault::new(Code::Unavailable, "Too many concurrent changes to the same resource; try again"))
}

async fn update_instance_tags(
    call: &Call,
    resource_id: &str,
    change: &(impl Fn(&mut TagMap) + Send + Sync),
) -> Result<(), tonic::Status> {
    let instance = ids::from_ec2(ids::INSTANCE, resource_id);
    let request = GetInstanceRequest { instance: instance.clone(), ..GetInstanceRequest::default() };
    let mut current = call.api().get_instance(call.request(request)).await?.into_inner();
    change(&mut current.tags);
    let expected_version = current.version;
    let tags = Some(Tags { tags: current.tags });
    let request = UpdateInstanceRequest { instance, expected_version, tags, ..Default::default() };
    call.api().update_instance(call.request(request)).await.map(drop)
}

async fn update_volume_tags(
    call: &Call,
    resource_id: &str,
    change: &(impl Fn(&mut TagMap) + Send + Sync),
) -> Result<(), tonic::Status> {
    let volume = ids::from_ec2(ids::VOLUME, resource_id);
    let request = GetVolumeRequest { volume: volume.clone(), ..GetVolumeRequest::default() };
    let mut current = call.api().get_volume(call.request(request)).await?.into_inner();
    change(&mut current.tags);
    let expected_version = current.version;
    let tags = Some(Tags { tags: current.tags });
    let request = UpdateVolumeRequest { volume, expected_version, tags, ..Default::default() };
    call.api().update_volume(call.request(request)).await.map(drop)
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let filters = Filters::parse(&mut call.form)?;
    // Pagination is ignored, because all tags fit on one page.
    call.form.text("MaxResults");
    call.form.text("NextToken");
    call.validate_and_authorize(Action::Read)?;
    let mut all_tags = collect_tags(&InstanceView::list_all(&call).await?);
    all_tags.extend(collect_tags(&Volume::list_all(&call).await?));
    all_tags.extend(collect_tags(&Image::list_all(&call).await?));
    let values = |(kind, id, key, value): &Tag, filter: &str| {
        Some(vec![match filter {
            "resource-type" => (*kind).to_owned(),
            "resource-id" => id.clone(),
            "key" => key.clone(),
            "value" => value.clone(),
            _ if filter.strip_prefix("tag:") == Some(key.as_str()) => value.clone(),
            _ if filter.starts_with("tag:") => return Some(Vec::new()),
            _ => return None,
        }])
    };
    let mut matching = filters.apply(all_tags, &Tag::default(), values)?;
    matching.sort();
    let tags = matching.into_iter().map(|(kind, id, key, value)| {
        let resource = Xml::default().text("resourceId", id).text("resourceType", kind);
        resource.text("key", key).text("value", value)
    });
    Ok(Xml::default().list("tagSet", tags))
}

fn collect_tags<R: Resource>(resources: &[R]) -> Vec<Tag> {
    let tags = |item: &R| {
        let tags = item.tags().into_iter().flatten();
        let tag = |(key, value): (&String, &String)| {
            (R::KIND, ids::to_ec2(R::ID_PREFIX, item.id()), key.clone(), value.clone())
        };
        tags.map(tag).collect::<Vec<_>>()
    };
    resources.iter().flat_map(tags).collect()
}
