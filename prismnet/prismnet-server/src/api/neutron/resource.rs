//! Generic handlers that list, create, show, update and delete resources, singly or in bulk.

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use photon_projects::openstack::{Answer, created, one};
use serde_json::{Map, Value};
use uuid::Uuid;

use super::{
    Neutron,
    fault::Fault,
    fields::{self, Fields},
    filters,
    request::RequestContext,
    views::Common,
};
use crate::api::Api;

/// The number of attempts at a read-modify-write update that meets conflicts.
const ATTEMPTS_MAX: u32 = 20;

/// The context for calling the gRPC API on behalf of a Neutron client.
#[derive(Debug)]
pub(super) struct Call<'a> {
    pub(super) api: &'a Api,
    pub(super) context: &'a RequestContext,
    /// The version that the resource must have, or 0 for any.
    pub(super) expected_version: u64,
}

/// One page of items and the next page's token.
pub(super) type Page<R> = (Vec<R>, String);

/// A Neutron resource type, implemented on its gRPC message.
pub(super) trait Resource: Default + Send + Sync + 'static {
    /// The JSON key for one resource.
    const SINGULAR: &'static str;
    /// The JSON key for a list of resources.
    const PLURAL: &'static str;
    /// The exception name for an unknown ID.
    const NOT_FOUND: &'static str;
    /// The state of other resources that is needed to render this one.
    type Related: Default + Send + Sync;

    fn common(&self) -> Common<'_>;

    /// Renders the attributes specific to this type. Some are visible only to operators.
    fn attributes(&self, related: &Self::Related, is_operator: bool) -> Value;

    /// Loads the related state needed to render `items`.
    fn load_related(
        call: &Call<'_>,
        items: &[Self],
    ) -> impl Future<Output = Result<Self::Related, Fault>> + Send;

    /// Lists one page of the resources visible to the caller.
    fn page(call: &Call<'_>, page_token: String) -> impl Future<Output = Result<Page<Self>, Fault>> + Send;

    fn find(call: &Call<'_>, id: String) -> impl Future<Output = Result<Self, Fault>> + Send;

    /// Creates a resource in `project`, or in the caller's project if that is empty.
    fn create(
        call: &Call<'_>,
        project: String,
        fields: Fields,
    ) -> impl Future<Output = Result<Self, Fault>> + Send;

    fn update(
        call: &Call<'_>,
        id: String,
        fields: Fields,
    ) -> impl Future<Output = Result<Self, Fault>> + Send;

    fn delete(call: &Call<'_>, id: String) -> impl Future<Output = Result<(), Fault>> + Send;
}

impl<'a> Call<'a> {
    pub(super) fn new(neutron: &'a Neutron, context: &'a RequestContext) -> Result<Self, Fault> {
        Ok(Self { api: &neutron.api, context, expected_version: context.expected_version()? })
    }

    /// Lists all resources of a type that are visible to the caller.
    pub(super) async fn list_all<R: Resource>(&self) -> Result<Vec<R>, Fault> {
        let mut items = Vec::new();
        let mut page_token = String::new();
        loop {
            let (page, next) = R::page(self, page_token).await?;
            items.extend(page);
            if next.is_empty() {
                return Ok(items);
            }
            page_token = next;
        }
    }

    /// Gets a resource by the ID in a path. Names are not accepted: clients look those up with list filters.
    pub(super) async fn find<R: Resource>(&self, id: &str) -> Result<R, Fault> {
        R::find(self, parse_id::<R>(id)?).await
    }

    /// Reads a resource and applies the update that `change` derives from it. Retries if the resource changes
    /// in between.
    pub(super) async fn read_modify_write<R: Resource>(
        &self,
        id: &str,
        change: impl Fn(&R) -> Value + Send + Sync,
    ) -> Result<R, Fault> {
        for _ in 0..ATTEMPTS_MAX {
            let current = self.find::<R>(id).await?;
            let fields = Fields::new(R::SINGULAR, change(&current))?;
            let call =
                Call { api: self.api, context: self.context, expected_version: current.common().version };
            match R::update(&call, current.common().id.to_owned(), fields).await {
                Err(fault) if fault.has_status(StatusCode::PRECONDITION_FAILED) => {}
                updated => return updated,
            }
        }
        Err(Fault::contended())
    }

    async fn render_all<R: Resource>(&self, items: &[R]) -> Result<Vec<Value>, Fault> {
        let related = R::load_related(self, items).await?;
        let is_operator = self.context.is_operator();
        Ok(items.iter().map(|item| render_resource(item, &related, is_operator)).collect())
    }

    /// Renders one resource as a response.
    pub(super) async fn respond<R: Resource>(&self, item: R) -> Result<Answer, Fault> {
        let rendered = self.render_all(&[item]).await?.pop().unwrap_or_default();
        Ok(one(R::SINGULAR, rendered, &self.context.query))
    }
}

/// Renders a resource's common and type-specific attributes.
pub(super) fn render_resource<R: Resource>(item: &R, related: &R::Related, is_operator: bool) -> Value {
    item.common().render_with(item.attributes(related, is_operator))
}

/// Parses the ID in a path. A malformed ID gives the resource's 404 error.
pub(super) fn parse_id<R: Resource>(text: &str) -> Result<String, Fault> {
    let missing = |_error| Fault::not_found(R::NOT_FOUND, &format!("{} {text}", R::SINGULAR));
    Uuid::try_parse(text).map(|id| id.to_string()).map_err(missing)
}

pub(super) async fn list<R: Resource>(
    State(neutron): State<Neutron>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &context)?;
    let resources = call.list_all::<R>().await?;
    let items = call.render_all(&resources).await?;
    let example = render_resource(&R::default(), &R::Related::default(), true);
    filters::list(R::PLURAL, items, &example, (&context.url, &context.query))
}

/// Creates one or more resources. If one item of a bulk request fails, the earlier ones are deleted again.
pub(super) async fn create<R: Resource>(
    State(neutron): State<Neutron>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &context)?;
    let (objects, is_bulk) = fields::parse_create_body((R::SINGULAR, R::PLURAL), &body)?;
    let mut items: Vec<R> = Vec::new();
    for fields in objects {
        match create_one(&call, fields).await {
            Ok(item) => items.push(item),
            Err(fault) => {
                for item in &items {
                    // Ignore rollback errors, so that the client gets the original error.
                    drop(R::delete(&call, item.common().id.to_owned()).await);
                }
                return Err(fault);
            }
        }
    }
    if is_bulk {
        let mut document = Map::new();
        document.insert(R::PLURAL.to_owned(), call.render_all(&items).await?.into());
        return Ok(Answer(StatusCode::CREATED, document.into()));
    }
    call.respond(items.pop().unwrap_or_default()).await.map(created)
}

async fn create_one<R: Resource>(call: &Call<'_>, mut fields: Fields) -> Result<R, Fault> {
    let requested = fields::take_project(&mut fields)?;
    let project = if requested.is_empty() { call.context.project().to_owned() } else { requested };
    R::create(call, project, fields).await
}

pub(super) async fn show<R: Resource>(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &context)?;
    call.respond(call.find::<R>(&id).await?).await
}

pub(super) async fn update<R: Resource>(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &context)?;
    let fields = Fields::read(R::SINGULAR, &body)?;
    let updated = R::update(&call, parse_id::<R>(&id)?, fields).await?;
    call.respond(updated).await
}

pub(super) async fn delete<R: Resource>(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let call = Call::new(&neutron, &context)?;
    R::delete(&call, parse_id::<R>(&id)?).await?;
    Ok(StatusCode::NO_CONTENT)
}
