//! Tests of the usage API while the instances' node gives no figures.

use plasmavmc_proto::v1::{
    GetInstanceUsageRequest, GetNodeUsageRequest, ListNodeUsageRequest, usage_client::UsageClient,
};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn failing_node_is_a_warning_and_other_projects_find_nothing() {
    let server = TestServer::start().await;
    let [(viewer, _), (editor, _), (other, _)] = &*MEMBERS;
    let instance = server.launch(editor, "web").await.instance_id;
    let mut client = UsageClient::new(server.channel.clone());
    let request = GetInstanceUsageRequest { instance, range: 4, ..GetInstanceUsageRequest::default() };

    let history = client.get_instance_usage(with_token(viewer, request.clone())).await.unwrap().into_inner();
    assert_eq!((history.step_s, history.points.len(), history.warnings.len()), (7_200, 0, 1));
    assert!(history.warnings[0].starts_with("node host-1 "), "{:?}", history.warnings);
    let nodes = client.list_node_usage(with_token(&server.admin, ListNodeUsageRequest {})).await;
    assert_eq!(nodes.unwrap().into_inner().warnings.len(), 1);

    let foreign = client.get_instance_usage(with_token(other, request.clone())).await;
    assert_eq!(unwrap_status(foreign).0, Code::NotFound);
    let invalid =
        client.get_instance_usage(with_token(viewer, GetInstanceUsageRequest { range: 9, ..request })).await;
    assert_eq!(unwrap_status(invalid).0, Code::InvalidArgument);
    let unknown = GetNodeUsageRequest { node: "host-9".to_owned(), range: 0 };
    assert_eq!(
        unwrap_status(client.get_node_usage(with_token(&server.admin, unknown)).await).0,
        Code::NotFound
    );
    drop(client);
    server.stop().await;
}
