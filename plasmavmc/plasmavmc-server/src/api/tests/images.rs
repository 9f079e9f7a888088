//! Images, whose data is elsewhere.

use futures::stream;
use plasmavmc_proto::v1::{
    ImageSpec, ImportImageRequest, images_client::ImagesClient, import_image_request::Step,
};
use uuid::Uuid;

use super::*;
use crate::{
    editor::{Author, CreateImage, Editor, LimitProject},
    hosts::Hosts,
    metadata::records::ImageRecord,
    spec::examples::image,
};

fn steps(spec: ImageSpec) -> Vec<ImportImageRequest> {
    [Step::Spec(spec), Step::Data(b"data".to_vec())]
        .map(|step| ImportImageRequest { step: Some(step) })
        .to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn image_is_refused_before_its_data_is_sent() {
    let node = Node::start().await;
    let [(viewer, _), (eve, _), (max, _)] = &*MEMBERS;
    node.edit(&CreateImage { id: Uuid::now_v7(), record: image("debian") }).await;
    let mut images = ImagesClient::new(node.channel.clone());
    let spec = |name: &str| ImageSpec { name: name.to_owned(), ..ImageSpec::default() };
    for (token, spec, code) in [
        (viewer, spec("alpine"), Code::PermissionDenied),
        (eve, ImageSpec { is_public: true, ..spec("alpine") }, Code::PermissionDenied),
        (max, ImageSpec { project: "default".to_owned(), ..spec("alpine") }, Code::NotFound),
        (eve, spec(""), Code::InvalidArgument),
        (eve, spec("debian"), Code::AlreadyExists),
        // There is nowhere to put it.
        (eve, spec("alpine"), Code::FailedPrecondition),
    ] {
        let answered = images.import_image(by(token, stream::iter(steps(spec)))).await;
        assert_eq!(refused(answered).0, code);
    }
    node.edit(&LimitProject { limits: &[("images".to_owned(), 1)].into() }).await;
    let (code, why) = refused(images.import_image(by(eve, stream::iter(steps(spec("alpine"))))).await);
    assert!(code == Code::ResourceExhausted && why.starts_with("the project may have 1 image"), "{why}");
    let without = steps(spec("alpine")).split_off(1);
    let answered = images.import_image(by(eve, stream::iter(without))).await;
    assert_eq!(refused(answered).0, Code::InvalidArgument);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn image_for_everybody_is_seen_by_all_and_deleted_by_its_own() {
    let node = Node::start().await;
    let [_, (eve, _), (max, _)] = &*MEMBERS;
    for (name, is_public) in [("debian", true), ("secret", false)] {
        let record = ImageRecord { is_public, ..image(name) };
        node.edit(&CreateImage { id: Uuid::now_v7(), record }).await;
    }
    let mut images = ImagesClient::new(node.channel.clone());
    for (token, expected) in [(max, vec!["debian"]), (eve, vec!["debian", "secret"])] {
        let listed = images.list_images(by(token, v1::ListImagesRequest::default())).await.unwrap();
        let listed = listed.into_inner().images;
        assert_eq!(listed.iter().map(|image| image.name.as_str()).collect::<Vec<_>>(), expected);
    }
    // Another project's are behind the caller's own, page by page.
    let editor = Editor::new(node.store.clone(), Hosts::follow(&node.store, Arc::new(|_| false)));
    for (name, is_public) in [("alpine", true), ("own", false), ("own-2", false)] {
        let create = CreateImage { id: Uuid::now_v7(), record: ImageRecord { is_public, ..image(name) } };
        editor.edit("other", &Author { is_operator: false, name: "max".to_owned() }, &create).await.unwrap();
    }
    for page_size in [1, 2, 3, 4, 0] {
        let (mut names, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = v1::ListImagesRequest { page_size, page_token, ..Default::default() };
            let page = images.list_images(by(max, request)).await.unwrap().into_inner();
            assert!(page_size == 0 || page.images.len() <= usize::try_from(page_size).unwrap());
            names.extend(page.images.into_iter().map(|image| image.name));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                break;
            }
        }
        assert_eq!(names, ["alpine", "own", "own-2", "debian"], "by {page_size}");
    }
    let get = |image: &str| v1::GetImageRequest { image: image.to_owned(), ..Default::default() };
    let found = images.get_image(by(max, get("debian"))).await.unwrap().into_inner();
    assert_eq!(found.project_id, "default");
    assert_eq!(refused(images.get_image(by(max, get("secret"))).await).0, Code::NotFound);
    let delete = v1::DeleteImageRequest { image: found.id.clone(), ..Default::default() };
    assert_eq!(refused(images.delete_image(by(max, delete.clone())).await).0, Code::NotFound);
    images.delete_image(by(eve, delete)).await.unwrap();
    assert_eq!(refused(images.get_image(by(eve, get(&found.id))).await).0, Code::NotFound);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_images_in_use_are_limited() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    node.edit(&LimitProject { limits: &[("image_gib".to_owned(), 1)].into() }).await;
    let record = ImageRecord { is_gone: true, stored_bytes: 2 * GIB, ..image("old") };
    let key = keys::object(keys::Kind::Image, "default", Uuid::now_v7());
    let writes = vec![Write::Put { key, value: metadata_store::encode(&record).unwrap() }];
    node.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();

    let spec = ImageSpec { name: "new".to_owned(), ..ImageSpec::default() };
    let mut images = ImagesClient::new(node.channel.clone());
    let (_, message) = refused(images.import_image(by(eve, stream::iter(steps(spec)))).await);

    assert!(message.starts_with("deleted images that are still in use"), "{message}");
    node.stop().await;
}
