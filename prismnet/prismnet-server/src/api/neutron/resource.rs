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

/// Times that a change is put together anew, because somebody has changed the same thing.
const ATTEMPTS_MAX: u32 = 20;

/// A call of the gRPC API, in the name of whoever has sent a request to this one.
#[derive(Debug)]
pub(super) struct Call<'a> {
    pub(super) api: &'a Api,
    pub(super) visit: &'a RequestContext,
    /// The version that is to be changed; 0: whichever there is.
    pub(super) expected: u64,
}

/// A part of a list, and where the next one begins.
pub(super) type Page<R> = (Vec<R>, String);

/// Things of a kind, which are messages of the gRPC API.
pub(super) trait Resource: Default + Send + Sync + 'static {
    /// What Neutron calls one.
    const ONE: &'static str;
    /// And several.
    const ALL: &'static str;
    /// The error when there is none with an id.
    const MISSING: &'static str;
    /// What has to be known of others to show one.
    type Around: Default + Send + Sync;

    fn common(&self) -> Common<'_>;

    /// The fields that only this kind has. Some are for operators.
    fn own(&self, around: &Self::Around, is_operator: bool) -> Value;

    /// Reads what has to be known of others to show these.
    fn around(call: &Call<'_>, items: &[Self]) -> impl Future<Output = Result<Self::Around, Fault>> + Send;

    /// A part of all that there are for the caller.
    fn page(call: &Call<'_>, page_token: String) -> impl Future<Output = Result<Page<Self>, Fault>> + Send;

    fn find(call: &Call<'_>, id: String) -> impl Future<Output = Result<Self, Fault>> + Send;

    /// Creates one in a project; empty: that of the caller.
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
    pub(super) fn new(neutron: &'a Neutron, visit: &'a RequestContext) -> Result<Self, Fault> {
        Ok(Self { api: &neutron.api, visit, expected: visit.expected()? })
    }

    /// All that there are of a kind for the caller.
    pub(super) async fn all<R: Resource>(&self) -> Result<Vec<R>, Fault> {
        let (mut all, mut page_token) = (Vec::new(), String::new());
        loop {
            let (page, next) = R::page(self, page_token).await?;
            all.extend(page);
            if next.is_empty() {
                return Ok(all);
            }
            page_token = next;
        }
    }

    /// One with an id from a path. Names are none: clients ask for those by lists.
    pub(super) async fn find<R: Resource>(&self, id: &str) -> Result<R, Fault> {
        R::find(self, id_of::<R>(id)?).await
    }

    /// Changes something by what it is now, in the form of a request, and begins anew if somebody was first.
    pub(super) async fn amend<R: Resource>(
        &self,
        id: &str,
        change: impl Fn(&R) -> Value + Send + Sync,
    ) -> Result<R, Fault> {
        for _ in 0..ATTEMPTS_MAX {
            let found = self.find::<R>(id).await?;
            let fields = Fields::new(R::ONE, change(&found))?;
            let call = Call { api: self.api, visit: self.visit, expected: found.common().version };
            match R::update(&call, found.common().id.to_owned(), fields).await {
                Err(fault) if fault.is(StatusCode::PRECONDITION_FAILED) => {}
                updated => return updated,
            }
        }
        Err(Fault::contended())
    }

    async fn shown<R: Resource>(&self, items: &[R]) -> Result<Vec<Value>, Fault> {
        let around = R::around(self, items).await?;
        let is_operator = self.visit.is_operator();
        Ok(items.iter().map(|item| whole(item, &around, is_operator)).collect())
    }

    /// One of a kind, as it is shown.
    pub(super) async fn answer<R: Resource>(&self, item: R) -> Result<Answer, Fault> {
        let shown = self.shown(&[item]).await?.pop().unwrap_or_default();
        Ok(one(R::ONE, shown, &self.visit.query))
    }
}

/// All that is shown of something.
pub(super) fn whole<R: Resource>(item: &R, around: &R::Around, is_operator: bool) -> Value {
    item.common().with(item.own(around, is_operator))
}

/// An id from a path.
pub(super) fn id_of<R: Resource>(text: &str) -> Result<String, Fault> {
    let missing = |_error| Fault::missing(R::MISSING, &format!("{} {text}", R::ONE));
    Uuid::try_parse(text).map(|id| id.to_string()).map_err(missing)
}

pub(super) async fn list<R: Resource>(
    State(neutron): State<Neutron>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &visit)?;
    let items = call.shown(&call.all::<R>().await?).await?;
    let example = whole(&R::default(), &R::Around::default(), true);
    filters::list(R::ALL, items, &example, (&visit.url, &visit.query))
}

/// Of several at once, all are created or none: those before one that is refused are deleted again.
pub(super) async fn create<R: Resource>(
    State(neutron): State<Neutron>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &visit)?;
    let (objects, are_several) = fields::wanted((R::ONE, R::ALL), &body)?;
    let mut made: Vec<R> = Vec::new();
    for fields in objects {
        match create_one(&call, fields).await {
            Ok(item) => made.push(item),
            Err(fault) => {
                for item in &made {
                    // Whatever becomes of it, the client is told why not all are there.
                    drop(R::delete(&call, item.common().id.to_owned()).await);
                }
                return Err(fault);
            }
        }
    }
    if are_several {
        let mut document = Map::new();
        document.insert(R::ALL.to_owned(), call.shown(&made).await?.into());
        return Ok(Answer(StatusCode::CREATED, document.into()));
    }
    call.answer(made.pop().unwrap_or_default()).await.map(created)
}

async fn create_one<R: Resource>(call: &Call<'_>, mut fields: Fields) -> Result<R, Fault> {
    let named = fields::project(&mut fields)?;
    let project = if named.is_empty() { call.visit.project().to_owned() } else { named };
    R::create(call, project, fields).await
}

pub(super) async fn show<R: Resource>(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &visit)?;
    call.answer(call.find::<R>(&id).await?).await
}

pub(super) async fn update<R: Resource>(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let call = Call::new(&neutron, &visit)?;
    let fields = Fields::read(R::ONE, &body)?;
    call.answer(R::update(&call, id_of::<R>(&id)?, fields).await?).await
}

pub(super) async fn delete<R: Resource>(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let call = Call::new(&neutron, &visit)?;
    R::delete(&call, id_of::<R>(&id)?).await?;
    Ok(StatusCode::NO_CONTENT)
}
