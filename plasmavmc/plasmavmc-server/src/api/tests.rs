//! Tests of authorization and the instance lifecycle against a complete API server. The tests simulate the
//! compute node.

mod consoles;
mod declarations;
mod ec2;
mod fixture;
mod images;
mod instances;
mod interfaces;
mod metrics;
mod operations;
mod usage;

use std::{sync::Arc, time::Duration};

use metadata_store::{Commit, MetadataStore as _, Write};
use photon_runtime::{Token, rpc_paths};
use photon_testkit::api::with_token;
use plasmavmc_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        self, CreateInstanceRequest, Instance, Operation, OperationState, State,
        create_instance_request::Source,
    },
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use self::fixture::{MEMBERS, TestServer};
use crate::metadata::{keys, records::GuestState};

const TIMEOUT: Duration = Duration::from_secs(60);
const NODE_NAME: &str = "host-1";
const GIB: u64 = 1 << 30;

/// Returns a request for an instance that boots from `volume`.
fn boot_from_volume(volume: &str, name: &str) -> CreateInstanceRequest {
    let name = name.to_owned();
    let source = Some(Source::Volume(volume.to_owned()));
    CreateInstanceRequest { name, source, ..CreateInstanceRequest::default() }
}

/// Returns the code and message of a failed call.
fn unwrap_status<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.unwrap_err();
    (status.code(), status.message().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_rpc_requires_authentication_and_viewers_cannot_write() {
    let server = TestServer::start().await;
    let [(viewer, _), ..] = &*MEMBERS;
    let rpcs = rpc_paths(FILE_DESCRIPTOR_SET).unwrap();
    assert_eq!(rpcs.len(), 98, "{rpcs:?}");
    for rpc in rpcs {
        let path = rpc.path();
        server.assert_requires_token(&path).await;
        let expected = match rpc.method.as_str() {
            "ListMachines" | "ListOrphanVolumes" | "ListNodeUsage" | "GetNodeUsage" => Code::PermissionDenied,
            "ListGroupChanges" => Code::PermissionDenied,
            "GetProject" => Code::Ok,
            // There is no object storage.
            "ListBackups" => Code::FailedPrecondition,
            list if list.starts_with("List") => Code::Ok,
            // The request names no resource.
            get if get.starts_with("Get") => Code::InvalidArgument,
            "WatchOperation" | "ReadConsole" => Code::InvalidArgument,
            _ => Code::PermissionDenied,
        };
        assert_eq!(server.status_code(&path, Some(viewer), "").await, expected, "{path}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_projects_resources_are_not_found() {
    let server = TestServer::start().await;
    let [(viewer, _), (editor, _), (other, _)] = &*MEMBERS;
    for rpc in rpc_paths(FILE_DESCRIPTOR_SET).unwrap() {
        let path = rpc.path();
        let expected = match rpc.method.as_str() {
            "ListMachines" | "CordonMachine" | "RemoveMachine" | "LimitProject" | "CloseProject"
            | "ListOrphanVolumes" | "ResolvePorts" | "AdoptVolume" | "DiscardVolume" | "OpenCopy"
            | "OpenReplica" | "ConfirmReplica" | "ReceiveVolume" | "ReceiveGuest" | "PutBackupTarget"
            | "DeleteBackupTarget" | "CloseCopy" | "DescribeGuest" | "ReadDisks" | "FindDisks"
            | "CheckRestore" | "RestoreDisks" | "ListNodeUsage" | "GetNodeUsage" | "ReadSamples"
            | "ReadHistory" | "MergeHistory" => Code::PermissionDenied,
            "UpdateCatalog" | "SetGroupUser" | "ListGroupChanges" => Code::PermissionDenied,
            "AdoptSnapshot" | "DrainMachine" | "InspectReplica" | "ChangeReplicaSnapshots" => {
                Code::PermissionDenied
            }
            "ListBackupTargets" | "ListCatalog" => Code::Ok,
            // Operation requests have an ID but no project.
            operation if operation.ends_with("Operation") => Code::InvalidArgument,
            // This request's project is in a nested message.
            "ImportImage" | "ImportDisks" => continue,
            _ => Code::NotFound,
        };
        // The first field of this request is a message, which a project's name would not decode as.
        let project = if rpc.method == "OpenReplica" { "" } else { "default" };
        assert_eq!(server.status_code(&path, Some(other), project).await, expected, "{path}");
    }
    let operation = server.launch(editor, "web").await;
    let id = operation.instance_id.as_str();
    for id_or_name in [id, "web"] {
        assert_eq!(unwrap_status(server.instance(other, id_or_name).await).0, Code::NotFound);
    }
    assert_eq!(unwrap_status(server.watch(other, &operation.id).await).0, Code::NotFound);
    assert_eq!(unwrap_status(server.cancel(other, &operation.id).await).0, Code::NotFound);
    assert_eq!(unwrap_status(server.cancel(viewer, &operation.id).await).0, Code::PermissionDenied);
    for token in [viewer, editor, &server.admin] {
        let instance = server.instance(token, id).await.unwrap();
        assert_eq!((instance.project_id.as_str(), instance.updated_by.as_str()), ("default", "eve"));
    }

    // The other project can reuse the name, and operators can find its instance without giving the project.
    let other_id = server.launch(other, "web").await.instance_id;
    assert_eq!(server.instance(&server.admin, &other_id).await.unwrap().project_id, "other");
    for (token, expected) in [(other, vec![other_id.as_str()]), (&server.admin, vec![id, other_id.as_str()])]
    {
        let response =
            server.instances().list_instances(with_token(token, v1::ListInstancesRequest::default())).await;
        let instances = response.unwrap().into_inner().instances;
        assert_eq!(instances.iter().map(|instance| instance.id.as_str()).collect::<Vec<_>>(), expected);
    }
    server.stop().await;
}
