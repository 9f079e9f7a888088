//! Who gets what answer from a whole process, and how instances live whose machine is played by the test.

mod consoles;
mod ec2;
mod images;
mod instances;
mod metrics;
mod node;
mod operations;

use std::{sync::Arc, time::Duration};

use metadata_store::{Commit, MetadataStore as _, Write};
use photon_runtime::{Token, rpc_paths};
use plasmavmc_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        self, CreateInstanceRequest, Instance, Operation, OperationState, State,
        create_instance_request::Source,
    },
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status};

use self::node::{MEMBERS, Node};
use crate::metadata::{keys, records::GuestState};

const TIMEOUT: Duration = Duration::from_secs(60);
const MACHINE: &str = "host-1";
const GIB: u64 = 1 << 30;

/// An instance that boots from a volume.
fn from(volume: &str, name: &str) -> CreateInstanceRequest {
    let (name, source) = (name.to_owned(), Some(Source::Volume(volume.to_owned())));
    CreateInstanceRequest { name, source, ..CreateInstanceRequest::default() }
}

fn by<T>(token: &Token, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let bearer = format!("Bearer {}", token.expose()).parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    request
}

/// The code and the words of a refusal.
fn refused<T: std::fmt::Debug>(answered: Result<T, Status>) -> (Code, String) {
    let status = answered.unwrap_err();
    (status.code(), status.message().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_is_refused_to_strangers_and_changes_are_to_viewers() {
    let node = Node::start().await;
    let [(viewer, _), ..] = &*MEMBERS;
    let rpcs = rpc_paths(FILE_DESCRIPTOR_SET).unwrap();
    assert_eq!(rpcs.len(), 69, "{rpcs:?}");
    for rpc in rpcs {
        let path = rpc.path();
        assert_eq!(node.code(&path, None, "").await, Code::Unauthenticated, "{path}");
        let stranger = Token::generate();
        assert_eq!(node.code(&path, Some(&stranger), "").await, Code::Unauthenticated, "{path}");
        let expected = match rpc.method.as_str() {
            "ListMachines" | "ListOrphanVolumes" => Code::PermissionDenied,
            "GetProject" => Code::Ok,
            // There is no object storage.
            "ListBackups" => Code::FailedPrecondition,
            list if list.starts_with("List") => Code::Ok,
            // They name nothing.
            get if get.starts_with("Get") => Code::InvalidArgument,
            "WatchOperation" | "ReadConsole" => Code::InvalidArgument,
            _ => Code::PermissionDenied,
        };
        assert_eq!(node.code(&path, Some(viewer), "").await, expected, "{path}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_belongs_to_another_project_is_not_there() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), (other, _)] = &*MEMBERS;
    for rpc in rpc_paths(FILE_DESCRIPTOR_SET).unwrap() {
        let path = rpc.path();
        let expected = match rpc.method.as_str() {
            "ListMachines" | "CordonMachine" | "RemoveMachine" | "LimitProject" | "CloseProject"
            | "ListOrphanVolumes" | "ResolvePorts" | "AdoptVolume" | "DiscardVolume" | "OpenCopy"
            | "ReceiveVolume" | "ReceiveGuest" | "PutBackupTarget" | "DeleteBackupTarget" | "CloseCopy"
            | "DescribeGuest" => Code::PermissionDenied,
            "ListBackupTargets" => Code::Ok,
            // They are known by their ids alone.
            operation if operation.ends_with("Operation") => Code::InvalidArgument,
            // It names its project in a message within the first one.
            "ImportImage" => continue,
            _ => Code::NotFound,
        };
        assert_eq!(node.code(&path, Some(other), "default").await, expected, "{path}");
    }
    let begun = node.launch(editor, "web").await;
    let id = begun.instance_id.as_str();
    for named in [id, "web"] {
        assert_eq!(refused(node.instance(other, named).await).0, Code::NotFound);
    }
    assert_eq!(refused(node.watch(other, &begun.id).await).0, Code::NotFound);
    assert_eq!(refused(node.cancel(other, &begun.id).await).0, Code::NotFound);
    assert_eq!(refused(node.cancel(viewer, &begun.id).await).0, Code::PermissionDenied);
    for token in [viewer, editor, &node.admin] {
        let found = node.instance(token, id).await.unwrap();
        assert_eq!((found.project_id.as_str(), found.updated_by.as_str()), ("default", "eve"));
    }

    // An instance of its own has the same name, and operators find it without its project.
    let own = node.launch(other, "web").await.instance_id;
    assert_eq!(node.instance(&node.admin, &own).await.unwrap().project_id, "other");
    for (token, expected) in [(other, vec![own.as_str()]), (&node.admin, vec![id, own.as_str()])] {
        let listed = node.instances().list_instances(by(token, v1::ListInstancesRequest::default())).await;
        let listed = listed.unwrap().into_inner().instances;
        assert_eq!(listed.iter().map(|instance| instance.id.as_str()).collect::<Vec<_>>(), expected);
    }
    node.stop().await;
}
