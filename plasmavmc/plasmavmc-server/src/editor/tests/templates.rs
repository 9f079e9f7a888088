//! Templates, the machines that have them, and what is left of them.

use plasmavmc_proto::v1::CreateTemplateRequest;

use super::*;
use crate::metadata::records::{TemplateCopy, TemplateRecord, TemplateState};

/// A template of the image `debian`.
async fn template(editor: &Editor, name: &str) -> (Uuid, TemplateRecord) {
    let (name, image) = (name.to_owned(), "debian".to_owned());
    let request = CreateTemplateRequest { name, image, ..CreateTemplateRequest::default() };
    edit(editor, "shop", &CreateTemplate { request: &request }).await.unwrap()
}

fn from(template: &str) -> CreateInstanceRequest {
    CreateInstanceRequest {
        source: Some(Source::Template(template.to_owned())),
        ..CreateInstanceRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_is_put_where_its_template_is_as_long_as_there_is_room() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, made) = template(&editor, "web").await;
    let states: Vec<TemplateState> = made.copies.values().map(|copy| copy.state).collect();
    assert_eq!(states, [TemplateState::Wanted]);
    let copy = TemplateCopy { state: TemplateState::Ready, error: String::new() };
    edit(&editor, "shop", &NoteTemplate { id, machine: "host-2", copy }).await.unwrap();
    for _ in 0..4 {
        let (_, record) = launched(&editor, "shop", &from("web")).await;
        assert_eq!((record.machine.as_str(), record.template), ("host-2", Some(id)));
    }
    assert_ne!(launched(&editor, "shop", &from("web")).await.1.machine, "host-2");
    let chosen = CreateInstanceRequest { machine: "host-1".to_owned(), ..from("web") };
    assert_eq!(launched(&editor, "shop", &chosen).await.1.machine, "host-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn template_outlives_its_image_and_leaves_nothing() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    let image = debian(&editor, "shop").await;
    let (id, _) = template(&editor, "web").await;
    edit(&editor, "shop", &DeleteImage { id: image, expected: Version::ABSENT }).await.unwrap();
    let (instance, record) = launched(&editor, "shop", &from("web")).await;
    assert_eq!((record.image, record.name.as_str()), (Some(image), "web-1"));
    let delete = DeleteTemplate { id, expected: Version::ABSENT };
    edit(&editor, "shop", &delete).await.unwrap();
    assert!(refusal(&editor, "shop", &delete).await.starts_with("there is no template "));
    destroy(&editor, "shop", instance).await;
    let left: Vec<String> = cloud.records().await.into_iter().map(|(key, _)| key).collect();
    assert_eq!(left, [keys::host("host-1"), keys::project("shop"), keys::reserved("host-1")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn template_must_fit_the_memory_quota() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let limits = [("memory_mib".to_owned(), 16)].into();
    edit(&editor, "shop", &LimitProject { limits: &limits }).await.unwrap();
    let request =
        CreateTemplateRequest { name: "web".to_owned(), image: "debian".to_owned(), ..Default::default() };

    let message = refusal(&editor, "shop", &CreateTemplate { request: &request }).await;

    assert!(message.starts_with("the project may have 16 MiB of memory"), "{message}");
}
