//! Tests the guards of the `Recovery` service.

use lightningstor_proto::v1::{DataBlock, WriteDataRequest, recovery_client::RecoveryClient};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn recovery_rejects_editors_and_empty_requests() {
    let node = Node::start().await;
    let [_, (editor, _), _] = &*MEMBERS;
    for method in ["ReadData", "WriteData", "RestoreBucket", "RestoreVersion", "PreserveVersion"] {
        let path = format!("/photon.lightningstor.v1.Recovery/{method}");
        assert_eq!(node.code(&path, Some(editor)).await, Code::PermissionDenied, "{method}");
        assert_eq!(node.code(&path, Some(&node.admin)).await, Code::InvalidArgument, "{method}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readable_block_is_never_replaced() {
    let node = Node::start().await;
    let mut client = RecoveryClient::new(node.channel.clone());
    let block = DataBlock { data_id: vec![1; 16].into(), number: 0, code: 2, bytes: 3 };
    for (data, bytes, expected) in [
        ("one", 3, Ok(())),
        ("one", 3, Ok(())),
        ("two", 3, Err(Code::AlreadyExists)),
        ("on", 2, Err(Code::AlreadyExists)),
        ("three", 5, Err(Code::AlreadyExists)),
        ("three", 3, Err(Code::InvalidArgument)),
    ] {
        let request =
            WriteDataRequest { block: Some(DataBlock { bytes, ..block.clone() }), data: data.into() };
        let result = client.write_data(with_token(&node.admin, request)).await;
        assert_eq!(result.map(drop).map_err(|status| status.code()), expected, "{data}");
    }
    let too_long = with_token(&node.admin, DataBlock { bytes: 9, code: 0, ..block.clone() });
    assert_eq!(client.read_data(too_long).await.unwrap_err().code(), Code::DataLoss);
    assert_eq!(client.read_data(with_token(&node.admin, block)).await.unwrap().into_inner().data, "one");
    drop(client);
    node.stop().await;
}
