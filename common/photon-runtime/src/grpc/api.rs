//! The JSON form of the control API and its OpenAPI document, for programs without a gRPC client.
//!
//! Both are derived from the descriptors, so services need no code for them. Each call is a POST to the path
//! of its RPC, as in the Connect protocol ([`json`](super::json)), and passes the same admission checks. A
//! stream has one message per line. Bidirectional streams and internal services
//! ([`GrpcServer::internal`](super::GrpcServer::internal)) require gRPC.
//!
//! The document is OpenAPI 3.1. Its descriptions, required fields and examples come from the comments in the
//! protobuf files.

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
    protocol::{self, Protocol},
    service::Handler,
};

pub(super) const OPENAPI_PATH: &str = "/openapi.json";

/// The public services of a port.
#[derive(Debug)]
pub(super) struct Api {
    pool: DescriptorPool,
    services: Vec<ServiceDescriptor>,
}

/// Renders the OpenAPI document for the services in an encoded `FileDescriptorSet` that `is_public` selects.
/// The result matches the document that a server returns, so it can be checked in.
///
/// # Errors
/// If `encoded` is not a valid descriptor set.
pub fn openapi(encoded: &[u8], is_public: impl Fn(&str) -> bool) -> Result<String, DescriptorError> {
    Ok(Api::new(&[encoded], is_public)?.document())
}

impl Api {
    pub(super) fn new(
        descriptors: &[&[u8]],
        is_public: impl Fn(&str) -> bool,
    ) -> Result<Self, DescriptorError> {
        let mut pool = DescriptorPool::new();
        for encoded in descriptors {
            pool.decode_file_descriptor_set(*encoded)?;
        }
        // Files are listed after their imports. Reverse them so that the API's main file comes first.
        let files: Vec<_> = pool.files().collect();
        let services = files.iter().rev().flat_map(|file| file.services());
        let services = services.filter(|service| is_public(service.full_name())).collect();
        Ok(Self { pool, services })
    }

    /// Returns each public RPC with its path.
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
        let response = match request.method() == Method::GET {
            true => protocol::json(self.document().into_bytes()),
            false => Protocol::Json.method_not_allowed("GET"),
        };
        ready(response).boxed()
    }
}
