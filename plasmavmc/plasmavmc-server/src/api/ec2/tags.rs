//! Tags of instances and volumes. Those of images are given when they are imported.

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

/// So often, somebody else may be first who changes the same.
const ATTEMPTS_MAX: usize = 10;

/// By names.
type Map = HashMap<String, String>;

/// A tag, and whose it is: kind, id, name and value.
type Tag = (&'static str, String, String, String);

/// Tags, in the order of their names.
pub(super) fn shown(tags: &Map) -> Vec<Xml> {
    let mut tags: Vec<_> = tags.iter().collect();
    tags.sort();
    tags.into_iter().map(|(key, value)| Xml::default().text("key", key).text("value", value)).collect()
}

/// The tags that something of this kind is created with.
pub(super) fn specified(form: &mut Form, kind: &str) -> Result<Map, Fault> {
    specified_for(form, [kind]).map(|[tags]| tags)
}

/// The same for a request that creates several kinds.
pub(super) fn specified_for<const N: usize>(form: &mut Form, kinds: [&str; N]) -> Result<[Map; N], Fault> {
    let mut all = kinds.map(|_kind| Map::new());
    for mut specification in form.list("TagSpecification")? {
        let found = specification.text("ResourceType");
        let Some((tags, _)) = all.iter_mut().zip(kinds).find(|(_, kind)| *kind == found) else {
            return Err(specification.refused("ResourceType", &found, &kinds.join(", ")));
        };
        for (key, value) in read(&mut specification)? {
            tags.insert(key, value.unwrap_or_default());
        }
        specification.end()?;
    }
    Ok(all)
}

/// Names, with their values if the client says any.
fn read(form: &mut Form) -> Result<Vec<(String, Option<String>)>, Fault> {
    let tag = |mut tag: Form| {
        let (key, value) = (tag.needed("Key")?, tag.take("Value"));
        tag.end().map(|()| (key, value))
    };
    form.list("Tag")?.into_iter().map(tag).collect()
}

pub(super) async fn create(call: Call) -> Result<Xml, Fault> {
    change(call, |tags, wanted| {
        tags.extend(wanted.iter().map(|(key, value)| (key.clone(), value.clone().unwrap_or_default())));
    })
    .await
}

/// Tags that are named with a value go only if they have that. Without any, all go.
pub(super) async fn delete(call: Call) -> Result<Xml, Fault> {
    change(call, |tags, unwanted| {
        let goes = |key: &String, value: &String| {
            let is_it = |(other, said): &(String, Option<String>)| {
                other == key && said.as_ref().is_none_or(|said| said == value)
            };
            unwanted.is_empty() || unwanted.iter().any(is_it)
        };
        tags.retain(|key, value| !goes(key, value));
    })
    .await
}

/// Changes the tags of all that a request names.
async fn change(
    mut call: Call,
    change: impl Fn(&mut Map, &[(String, Option<String>)]) + Send + Sync,
) -> Result<Xml, Fault> {
    let (named, tags) = (call.form.texts("ResourceId")?, read(&mut call.form)?);
    if named.is_empty() {
        return Err(call.form.missing("ResourceId"));
    }
    call.begin(Action::Write)?;
    for named in &named {
        amend(&call, named, |own| change(own, &tags)).await?;
    }
    Ok(Xml::default().text("return", true))
}

/// Changes the tags of one thing by what they are now, and begins anew if somebody was first.
async fn amend(call: &Call, named: &str, change: impl Fn(&mut Map) + Send + Sync) -> Result<(), Fault> {
    for _ in 0..ATTEMPTS_MAX {
        let changed = match named.split_once('-') {
            Some((ids::INSTANCE, _)) => of_instance(call, named, &change).await,
            Some((ids::VOLUME, _)) => of_volume(call, named, &change).await,
            _ => {
                let words = format!("{named:?} cannot be tagged; instances and volumes can, by their ids");
                return Err(Fault::new(Code::UnsupportedOperation, words));
            }
        };
        match changed {
            Err(status) if status.code() == tonic::Code::Aborted => {}
            changed => return Ok(changed?),
        }
    }
    Err(Fault::new(Code::Unavailable, "Too many concurrent changes to the same resource; try again"))
}

async fn of_instance(
    call: &Call,
    named: &str,
    change: &(impl Fn(&mut Map) + Send + Sync),
) -> Result<(), tonic::Status> {
    let instance = ids::named(ids::INSTANCE, named);
    let request = GetInstanceRequest { instance: instance.clone(), ..GetInstanceRequest::default() };
    let mut found = call.api().get_instance(call.request(request)).await?.into_inner();
    change(&mut found.tags);
    let (expected_version, tags) = (found.version, Some(Tags { tags: found.tags }));
    let request = UpdateInstanceRequest { instance, expected_version, tags, ..Default::default() };
    call.api().update_instance(call.request(request)).await.map(drop)
}

async fn of_volume(
    call: &Call,
    named: &str,
    change: &(impl Fn(&mut Map) + Send + Sync),
) -> Result<(), tonic::Status> {
    let volume = ids::named(ids::VOLUME, named);
    let request = GetVolumeRequest { volume: volume.clone(), ..GetVolumeRequest::default() };
    let mut found = call.api().get_volume(call.request(request)).await?.into_inner();
    change(&mut found.tags);
    let (expected_version, tags) = (found.version, Some(Tags { tags: found.tags }));
    let request = UpdateVolumeRequest { volume, expected_version, tags, ..Default::default() };
    call.api().update_volume(call.request(request)).await.map(drop)
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let filters = Filters::read(&mut call.form)?;
    // They are few, and all on one page.
    call.form.text("MaxResults");
    call.form.text("NextToken");
    call.begin(Action::Read)?;
    let mut all = of(&InstanceView::all(&call).await?);
    all.extend(of(&Volume::all(&call).await?));
    all.extend(of(&Image::all(&call).await?));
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
    let mut found = filters.keep(all, &Tag::default(), values)?;
    found.sort();
    let tags = found.into_iter().map(|(kind, id, key, value)| {
        let whose = Xml::default().text("resourceId", id).text("resourceType", kind);
        whose.text("key", key).text("value", value)
    });
    Ok(Xml::default().list("tagSet", tags))
}

/// All tags of all things of a kind.
fn of<R: Resource>(all: &[R]) -> Vec<Tag> {
    let tags = |item: &R| {
        let tags = item.tags().into_iter().flatten();
        let tag = |(key, value): (&String, &String)| {
            (R::KIND, ids::shown(R::ID, item.id()), key.clone(), value.clone())
        };
        tags.map(tag).collect::<Vec<_>>()
    };
    all.iter().flat_map(tags).collect()
}
