//! Lists RPCs from compiled protobuf descriptors.

use prost::Message as _;
use prost_types::{FileDescriptorProto, FileDescriptorSet, MethodDescriptorProto, ServiceDescriptorProto};

/// One RPC.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RpcPath {
    /// `package.Service`
    pub service: String,
    /// `Method`
    pub method: String,
    /// Whether the client sends a stream of messages.
    pub client_streaming: bool,
    /// Whether the server sends a stream of messages.
    pub server_streaming: bool,
}

/// The input is not a valid `FileDescriptorSet`.
#[derive(Debug, thiserror::Error)]
#[error("the protobuf descriptors cannot be read")]
pub struct DescriptorError(#[from] prost::DecodeError);

impl RpcPath {
    /// Returns the request path, `/package.Service/Method`.
    pub fn path(&self) -> String {
        format!("/{}/{}", self.service, self.method)
    }
}

/// Lists the RPCs of an encoded `FileDescriptorSet` in sorted order, for example to test each of them.
///
/// # Errors
/// If `encoded` is not a valid descriptor set.
pub fn rpc_paths(encoded: &[u8]) -> Result<Vec<RpcPath>, DescriptorError> {
    let set = FileDescriptorSet::decode(encoded)?;
    let mut paths = set.file.iter().flat_map(file_rpcs).collect::<Vec<_>>();
    paths.sort();
    Ok(paths)
}

fn file_rpcs(file: &FileDescriptorProto) -> impl Iterator<Item = RpcPath> {
    file.service.iter().flat_map(move |service| {
        let name = match file.package() {
            "" => service.name().to_owned(),
            package => format!("{package}.{}", service.name()),
        };
        service_rpcs(name, service)
    })
}

fn service_rpcs(name: String, service: &ServiceDescriptorProto) -> impl Iterator<Item = RpcPath> {
    service.method.iter().map(move |method: &MethodDescriptorProto| RpcPath {
        service: name.clone(),
        method: method.name().to_owned(),
        client_streaming: method.client_streaming(),
        server_streaming: method.server_streaming(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_rpc_paths_and_streaming_flags() {
        let paths = rpc_paths(tonic_health::pb::FILE_DESCRIPTOR_SET).unwrap();
        let actual = paths
            .iter()
            .map(|rpc| (rpc.path(), rpc.client_streaming, rpc.server_streaming))
            .collect::<Vec<_>>();
        let expected =
            [("/grpc.health.v1.Health/Check", false, false), ("/grpc.health.v1.Health/Watch", false, true)];
        assert_eq!(actual, expected.map(|(path, client, server)| (path.to_owned(), client, server)));
    }

    #[test]
    fn rejects_invalid_descriptors() {
        assert!(rpc_paths(b"\xff\xff").is_err());
    }
}
