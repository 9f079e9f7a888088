//! Operations that are cancelled, and such that cannot be.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_creation_deletes_the_instance() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let begun = node.launch(eve, "web").await;
    let mut news = node.watch(eve, &begun.id).await.unwrap();
    assert_eq!(news.message().await.unwrap().unwrap().state(), OperationState::Running);
    let deletion = node.cancel(eve, &begun.id).await.unwrap();
    assert_eq!((deletion.kind.as_str(), deletion.instance.unwrap().state()), ("delete", State::Deleting));
    node.tell(&begun.instance_id, (0, GuestState::Off), "its resources are being deleted").await;
    let last = news.message().await.unwrap().unwrap();
    assert_eq!(last.state(), OperationState::Superseded);
    assert_eq!(last.error, "superseded by a newer change to the instance: delete");
    let (code, why) = refused(node.cancel(eve, &deletion.id).await);
    assert!(code == Code::FailedPrecondition && why.ends_with("a deletion cannot be undone"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_that_was_to_switch_itself_off_runs_on() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let begun = node.launch(eve, "web").await;
    let id = begun.instance_id.as_str();
    node.tell(id, (1, GuestState::Running), "").await;
    let mut news = node.watch(eve, &begun.id).await.unwrap();
    while news.message().await.unwrap().is_some() {}
    let (code, why) = refused(node.cancel(eve, &begun.id).await);
    assert_eq!(
        (code, why.as_str()),
        (Code::FailedPrecondition, "the operation is not cancelled: it has ended")
    );

    let stop = node.set_power(eve, "web", false).await;
    let start = node.cancel(eve, &stop.id).await.unwrap();
    assert_eq!((start.kind.as_str(), start.instance.unwrap().power()), ("start", v1::Power::Running));
    let (_, why) = refused(node.cancel(eve, &stop.id).await);
    assert!(why.ends_with("the instance was changed again since"), "{why}");
    let (_, why) = refused(node.cancel(eve, &start.id).await);
    assert!(why.ends_with("change the instance back instead"), "{why}");
    for id in ["", "web", id] {
        assert_eq!(refused(node.cancel(eve, id).await).0, Code::InvalidArgument);
    }
    // Nobody has made such a change yet.
    assert_eq!(refused(node.watch(eve, &format!("{id}.9")).await).0, Code::NotFound);
    node.stop().await;
}
