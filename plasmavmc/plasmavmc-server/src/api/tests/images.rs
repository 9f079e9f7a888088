//! Tests of the image API that need no object storage.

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

fn import_messages(spec: ImageSpec) -> Vec<ImportImageRequest> {
    [Step::Spec(spec), Step::Data(b"data".to_vec())]
        .map(|step| ImportImageRequest { step: Some(step) })
        .to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn import_is_rejected_before_upload() {
    let server = TestServer::start().await;
    let [(viewer, _), (eve, _), (max, _)] = &*MEMBERS;
    server.edit(&CreateImage { id: Uuid::now_v7(), record: image("debian") }).await;
    let mut images = ImagesClient::new(server.channel.clone());
    let spec = |name: &str| ImageSpec { name: name.to_owned(), ..ImageSpec::default() };
    for (token, spec, code) in [
        (viewer, spec("alpine"), Code::PermissionDenied),
        (eve, ImageSpec { is_public: true, ..spec("alpine") }, Code::PermissionDenied),
        (max, ImageSpec { project: "default".to_owned(), ..spec("alpine") }, Code::NotFound),
        (eve, spec(""), Code::InvalidArgument),
        (eve, spec("debian"), Code::AlreadyExists),
        // No object storage is configured.
        (eve, spec("alpine"), Code::FailedPrecondition),
    ] {
        let result = images.import_image(with_token(token, stream::iter(import_messages(spec)))).await;
        assert_eq!(unwrap_status(result).0, code);
    }
    server.edit(&LimitProject { limits: &[("images".to_owned(), 1)].into() }).await;
    let (code, message) = unwrap_status(
        images.import_image(with_token(eve, stream::iter(import_messages(spec("alpine"))))).await,
    );
    assert!(
        code == Code::ResourceExhausted && message.starts_with("the project may have 1 image"),
        "{message}"
    );
    let without_spec = import_messages(spec("alpine")).split_off(1);
    let result = images.import_image(with_token(eve, stream::iter(without_spec))).await;
    assert_eq!(unwrap_status(result).0, Code::InvalidArgument);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn public_image_is_visible_to_all_but_deleted_only_by_owner() {
    let server = TestServer::start().await;
    let [_, (eve, _), (max, _)] = &*MEMBERS;
    for (name, is_public) in [("debian", true), ("secret", false)] {
        let record = ImageRecord { is_public, ..image(name) };
        server.edit(&CreateImage { id: Uuid::now_v7(), record }).await;
    }
    let mut images = ImagesClient::new(server.channel.clone());
    for (token, expected) in [(max, vec!["debian"]), (eve, vec!["debian", "secret"])] {
        let listing = images.list_images(with_token(token, v1::ListImagesRequest::default())).await.unwrap();
        let listing = listing.into_inner().images;
        assert_eq!(listing.iter().map(|image| image.name.as_str()).collect::<Vec<_>>(), expected);
    }
    // Other projects' public images follow the caller's own, at every page size.
    let editor = Editor::new(server.store.clone(), Hosts::follow(&server.store, Arc::new(|_| false)));
    for (name, is_public) in [("alpine", true), ("own", false), ("own-2", false)] {
        let create = CreateImage { id: Uuid::now_v7(), record: ImageRecord { is_public, ..image(name) } };
        editor.edit("other", &Author { is_operator: false, name: "max".to_owned() }, &create).await.unwrap();
    }
    for page_size in [1, 2, 3, 4, 0] {
        let mut names = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = v1::ListImagesRequest { page_size, page_token, ..Default::default() };
            let page = images.list_images(with_token(max, request)).await.unwrap().into_inner();
            assert!(page_size == 0 || page.images.len() <= usize::try_from(page_size).unwrap());
            names.extend(page.images.into_iter().map(|image| image.name));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                break;
            }
        }
        assert_eq!(names, ["alpine", "own", "own-2", "debian"], "page size {page_size}");
    }
    let get = |image: &str| v1::GetImageRequest { image: image.to_owned(), ..Default::default() };
    let debian = images.get_image(with_token(max, get("debian"))).await.unwrap().into_inner();
    assert_eq!(debian.project_id, "default");
    assert_eq!(unwrap_status(images.get_image(with_token(max, get("secret"))).await).0, Code::NotFound);
    let delete = v1::DeleteImageRequest { image: debian.id.clone(), ..Default::default() };
    assert_eq!(unwrap_status(images.delete_image(with_token(max, delete.clone())).await).0, Code::NotFound);
    images.delete_image(with_token(eve, delete)).await.unwrap();
    assert_eq!(unwrap_status(images.get_image(with_token(eve, get(&debian.id))).await).0, Code::NotFound);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_images_in_use_are_limited() {
    let server = TestServer::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    server.edit(&LimitProject { limits: &[("image_gib".to_owned(), 1)].into() }).await;
    let record = ImageRecord { is_gone: true, stored_bytes: 2 * GIB, ..image("old") };
    let key = keys::object(keys::Kind::Image, "default", Uuid::now_v7());
    let writes = vec![Write::Put { key, value: metadata_store::encode(&record).unwrap() }];
    server.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();

    let spec = ImageSpec { name: "new".to_owned(), ..ImageSpec::default() };
    let mut images = ImagesClient::new(server.channel.clone());
    let (_, message) =
        unwrap_status(images.import_image(with_token(eve, stream::iter(import_messages(spec)))).await);

    assert!(message.starts_with("deleted images that are still in use"), "{message}");
    server.stop().await;
}
