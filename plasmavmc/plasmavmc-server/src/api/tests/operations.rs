//! Tests of operation cancellation.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_creation_deletes_the_instance() {
    let server = TestServer::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let creation = server.launch(eve, "web").await;
    let mut updates = server.watch(eve, &creation.id).await.unwrap();
    assert_eq!(updates.message().await.unwrap().unwrap().state(), OperationState::Running);
    let deletion = server.cancel(eve, &creation.id).await.unwrap();
    assert_eq!((deletion.kind.as_str(), deletion.instance.unwrap().state()), ("delete", State::Deleting));
    server.report(&creation.instance_id, (0, GuestState::Off), "its resources are being deleted").await;
    let last = updates.message().await.unwrap().unwrap();
    assert_eq!(last.state(), OperationState::Superseded);
    assert_eq!(last.error, "superseded by a newer change to the instance: delete");
    let (code, message) = unwrap_status(server.cancel(eve, &deletion.id).await);
    assert!(code == Code::FailedPrecondition && message.ends_with("a deletion cannot be undone"));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_stop_keeps_guest_running() {
    let server = TestServer::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let creation = server.launch(eve, "web").await;
    let id = creation.instance_id.as_str();
    server.report(id, (1, GuestState::Running), "").await;
    let mut updates = server.watch(eve, &creation.id).await.unwrap();
    while updates.message().await.unwrap().is_some() {}
    let (code, message) = unwrap_status(server.cancel(eve, &creation.id).await);
    assert_eq!(
        (code, message.as_str()),
        (Code::FailedPrecondition, "the operation is not cancelled: it has already finished")
    );

    let stop = server.set_power(eve, "web", false).await;
    let start = server.cancel(eve, &stop.id).await.unwrap();
    assert_eq!((start.kind.as_str(), start.instance.unwrap().power()), ("start", v1::Power::Running));
    let (_, message) = unwrap_status(server.cancel(eve, &stop.id).await);
    assert!(message.ends_with("the instance was changed again since"), "{message}");
    let (_, message) = unwrap_status(server.cancel(eve, &start.id).await);
    assert!(message.ends_with("change the instance back instead"), "{message}");
    for id in ["", "web", id] {
        assert_eq!(unwrap_status(server.cancel(eve, id).await).0, Code::InvalidArgument);
    }
    // This generation does not exist yet.
    assert_eq!(unwrap_status(server.watch(eve, &format!("{id}.9")).await).0, Code::NotFound);
    server.stop().await;
}
