//! The control API for programs that have no client of gRPC: its calls in JSON, and the document that says how they are.
//!
//! All of it follows from the descriptors, so no service has a line for it. Each call is at the path of its RPC and passes
//! the same gates. It is a POST, as the Connect protocol has it ([`json`](super::json)); answers that are a stream are a line
//! each. Left out are calls whose requests are a stream, and what only processes of this cloud ask each other
//! ([`GrpcServer::internal`](super::GrpcServer::internal)).
//!
//! The document is OpenAPI 3.1; what it says in words are the comments of the protobuf files.

mod comments;
mod document;
mod schemas;

use futures::{
    FutureExt as _,
    future::{BoxFuture, ready},
};
use http::{Method, Request, Response};
use prost_reflect::{DescriptorError, DescriptorPool, MethodDescriptor, ServiceDescriptor};
use tonic::body::Body;

use super::{
    form::{self, Form},
    service::Handler,
};

/// Where the document is.
pub(super) const DOCUMENT: &str = "/openapi.json";

/// The services of a port that are offered.
#[derive(Debug)]
pub(super) struct Api {
    pool: DescriptorPool,
    services: Vec<ServiceDescriptor>,
}

/// The OpenAPI document of all services in an encoded `FileDescriptorSet` that `is_offered` names, as a server of these
/// has it; for a copy that is kept.
///
/// # Errors
/// When the bytes are no descriptors.
pub fn openapi(encoded: &[u8], is_offered: impl Fn(&str) -> bool) -> Result<String, DescriptorError> {
    Ok(Api::new(&[encoded], is_offered)?.document())
}

impl Api {
    pub(super) fn new(
        descriptors: &[&[u8]],
        is_offered: impl Fn(&str) -> bool,
    ) -> Result<Self, DescriptorError> {
        let mut pool = DescriptorPool::new();
        for encoded in descriptors {
            pool.decode_file_descriptor_set(*encoded)?;
        }
        // Files come behind those that they import, and the last one says what the whole is about.
        let files: Vec<_> = pool.files().collect();
        let services = files.iter().rev().flat_map(|file| file.services());
        let services = services.filter(|service| is_offered(service.full_name())).collect();
        Ok(Self { pool, services })
    }

    /// Every call that is offered, with its path.
    pub(super) fn calls(&self) -> impl Iterator<Item = (String, MethodDescriptor)> {
        let methods = self.services.iter().flat_map(|service| service.methods());
        methods.map(|method| (path(&method), method))
    }
}

/// `/package.Service/Method`
fn path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

impl Handler for Api {
    fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let answer = match request.method() == Method::GET {
            true => form::json(self.document().into_bytes()),
            false => Form::Json.wrong_method("GET"),
        };
        ready(answer).boxed()
    }
}
