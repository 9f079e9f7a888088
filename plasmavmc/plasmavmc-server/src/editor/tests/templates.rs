//! Tests of template placement, quotas and deletion.

use plasmavmc_proto::v1::CreateTemplateRequest;

use super::*;
use crate::metadata::records::{TemplateCopy, TemplateRecord, TemplateState};

/// Creates a template from the image `debian`.
async fn create_template(editor: &Editor, name: &str) -> (Uuid, TemplateRecord) {
    let name = name.to_owned();
    let image = "debian".to_owned();
    let request = CreateTemplateRequest { name, image, ..CreateTemplateRequest::default() };
    edit(editor, "shop", &CreateTemplate { request: &request }).await.unwrap()
}

fn from_template(template: &str) -> CreateInstanceRequest {
    CreateInstanceRequest {
        source: Some(Source::Template(template.to_owned())),
        ..CreateInstanceRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn placement_prefers_nodes_with_template() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, created) = create_template(&editor, "web").await;
    let states: Vec<TemplateState> = created.copies.values().map(|copy| copy.state).collect();
    assert_eq!(states, [TemplateState::Wanted]);
    let copy = TemplateCopy { state: TemplateState::Ready, error: String::new() };
    edit(&editor, "shop", &RecordTemplateCopy { id, node: "host-2", copy }).await.unwrap();
    for _ in 0..4 {
        let (_, record) = launch_ok(&editor, "shop", &from_template("web")).await;
        assert_eq!((record.machine.as_str(), record.template), ("host-2", Some(id)));
    }
    assert_ne!(launch_ok(&editor, "shop", &from_template("web")).await.1.machine, "host-2");
    let pinned = CreateInstanceRequest { machine: "host-1".to_owned(), ..from_template("web") };
    assert_eq!(launch_ok(&editor, "shop", &pinned).await.1.machine, "host-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn template_outlives_deleted_image() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    let image = create_debian_image(&editor, "shop").await;
    let (id, _) = create_template(&editor, "web").await;
    edit(&editor, "shop", &DeleteImage { id: image, expected: Version::ABSENT }).await.unwrap();
    let (instance, record) = launch_ok(&editor, "shop", &from_template("web")).await;
    assert_eq!((record.image, record.name.as_str()), (Some(image), "web-1"));
    let delete = DeleteTemplate { id, expected: Version::ABSENT };
    edit(&editor, "shop", &delete).await.unwrap();
    assert!(edit_error(&editor, "shop", &delete).await.starts_with("there is no template "));
    destroy(&editor, "shop", instance).await;
    let remaining = cloud.keys_after_cleanup().await;
    assert_eq!(remaining, [keys::host("host-1"), keys::project("shop"), keys::reserved("host-1")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn template_must_fit_the_memory_quota() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let limits = [("memory_mib".to_owned(), 16)].into();
    edit(&editor, "shop", &LimitProject { limits: &limits }).await.unwrap();
    let request =
        CreateTemplateRequest { name: "web".to_owned(), image: "debian".to_owned(), ..Default::default() };

    let message = edit_error(&editor, "shop", &CreateTemplate { request: &request }).await;

    assert!(message.starts_with("the project may have 16 MiB of memory"), "{message}");
}
