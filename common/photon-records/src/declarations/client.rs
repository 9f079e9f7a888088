//! The client side of declared calls and dry runs.

use bytes::Bytes;
use futures::{SinkExt as _, channel::mpsc};
use prost::Message;
use tonic::{
    Code, Request, Status, Streaming,
    client::GrpcService,
    codegen::{Body, StdError},
    metadata::MetadataValue,
};

use super::{
    HEADER,
    v1::{
        Call, CheckCallRequest, CheckCallResponse, Declaration, ListResourcesRequest, Precondition, Resource,
        declarations_client::DeclarationsClient,
    },
};

/// One dry run in one service. Dropping it discards the changes.
#[derive(Debug)]
pub struct Checker {
    requests: mpsc::Sender<CheckCallRequest>,
    responses: Streaming<CheckCallResponse>,
}

impl Checker {
    /// Starts a dry run.
    ///
    /// # Errors
    /// `UNIMPLEMENTED` from an earlier release, and `RESOURCE_EXHAUSTED` if the project has too many.
    pub async fn open<T>(mut client: DeclarationsClient<T>) -> Result<Self, Status>
    where
        T: GrpcService<tonic::body::Body>,
        T::ResponseBody: Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static,
    {
        let (requests, receiver) = mpsc::channel(1);
        let responses = client.check_calls(receiver).await?.into_inner();
        Ok(Self { requests, responses })
    }

    /// Checks one call. Its own outcome is in [`CheckCallResponse::status`].
    ///
    /// # Errors
    /// If the dry run is over.
    pub async fn check(&mut self, request: CheckCallRequest) -> Result<CheckCallResponse, Status> {
        // If the stream is closed, the response has the reason.
        self.requests.send(request).await.ok();
        let response = self.responses.message().await?;
        response.ok_or_else(|| Status::unavailable("the server closed the dry run"))
    }
}

impl<T> DeclarationsClient<T>
where
    T: GrpcService<tonic::body::Body>,
    T::ResponseBody: Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static,
{
    /// Collects all parts of `ListResources`.
    pub async fn resources(&mut self, project: &str) -> Result<Vec<Resource>, Status> {
        let request = ListResourcesRequest { project: project.to_owned() };
        let mut parts = self.list_resources(request).await?.into_inner();
        let mut resources = Vec::new();
        while let Some(part) = parts.message().await? {
            resources.extend(part.resources);
        }
        Ok(resources)
    }
}

impl Declaration {
    /// Declares the resource `name` of `file`.
    pub fn new(file: &str, name: &str) -> Self {
        Self { file: file.to_owned(), name: name.to_owned(), ..Self::default() }
    }

    /// Adds the header to a request, whose path must start with [`PATH_PREFIX`](super::PATH_PREFIX).
    pub fn attach<T>(&self, request: &mut Request<T>) {
        request.metadata_mut().insert_bin(HEADER, MetadataValue::from_bytes(&self.encode_to_vec()));
    }
}

impl From<&Resource> for Precondition {
    fn from(resource: &Resource) -> Self {
        Self { kind: resource.kind.clone(), id: resource.id.clone(), version: resource.version }
    }
}

impl Call {
    /// Encodes a call to `/package.Service/Method`.
    pub fn new(method: &str, request: &impl Message) -> Self {
        Self { method: method.to_owned(), request: request.encode_to_vec() }
    }
}

impl From<Call> for CheckCallRequest {
    fn from(call: Call) -> Self {
        Self { call: Some(call), ..Self::default() }
    }
}

impl CheckCallResponse {
    /// Returns the error that the real call would have.
    pub fn status(&self) -> Result<(), Status> {
        match Code::from(self.code) {
            Code::Ok => Ok(()),
            code => Err(Status::with_details(code, &self.message, self.details.clone().into())),
        }
    }
}
