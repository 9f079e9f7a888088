//! Tests of private and public images.

use photon_projects::SYSTEM_PROJECT;
use plasmavmc_proto::v1::CreateTemplateRequest;

use super::*;
use crate::metadata::records::{ImageRecord, VolumeRecord};

#[tokio::test(flavor = "multi_thread")]
async fn other_projects_see_only_public_images() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    let private = Uuid::now_v7();
    let public = Uuid::now_v7();
    edit(&editor, "office", &CreateImage { id: private, record: image("own/1") }).await.unwrap();
    let record = ImageRecord { is_public: true, ..image("debian/12") };
    let created = edit(&editor, "office", &CreateImage { id: public, record }).await.unwrap();
    assert_eq!(created.stamp.updated_by, "ada");
    for id_or_name in ["own/1".to_owned(), private.to_string()] {
        let error = launch_error(&editor, "shop", &from_image(&id_or_name)).await;
        assert_eq!(error, format!("there is no image {id_or_name:?} in the project"));
    }
    assert!(editor.get::<ImageRecord>(Kind::Image, "shop", private).await.is_err());
    let stored: Stored<ImageRecord> = editor.get(Kind::Image, "shop", public).await.unwrap();
    assert_eq!((stored.project.as_str(), stored.id), ("office", public));
    for id_or_name in ["debian/12".to_owned(), public.to_string()] {
        let (_, record) = launch_ok(&editor, "shop", &from_image(&id_or_name)).await;
        assert_eq!(record.image, Some(public));
    }
    // A project's own image shadows a public one.
    let id = Uuid::now_v7();
    edit(&editor, "shop", &CreateImage { id, record: image("debian/12") }).await.unwrap();
    assert_eq!(editor.resolve_id(Kind::Image, "shop", "debian/12").await.unwrap(), id);

    let delete = DeleteImage { id: public, expected: Version::ABSENT };
    assert!(edit_error(&editor, "shop", &delete).await.starts_with("there is no image "));
    edit(&editor, "office", &delete).await.unwrap();
    assert!(editor.resolve_id(Kind::Image, "bank", "debian/12").await.is_err());
}

/// Nodes read the image record whenever they start an instance.
#[tokio::test(flavor = "multi_thread")]
async fn deleted_image_is_hidden_but_kept_while_in_use() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor_a = cloud.editor();
    let editor_b = cloud.editor();
    let delete = |id| DeleteImage { id, expected: Version::ABSENT };
    for disk_bytes in [2 * GIB, 0] {
        let id = Uuid::now_v7();
        let record = ImageRecord { disk_bytes, is_public: true, ..image("debian") };
        edit(&editor_a, "office", &CreateImage { id, record }).await.unwrap();
        let (first, _) = launch_ok(&editor_a, "shop", &from_image("debian")).await;
        let (second, _) = launch_ok(&editor_b, "bank", &from_image("debian")).await;
        edit(&editor_a, "office", &delete(id)).await.unwrap();
        assert!(edit_error(&editor_a, "office", &delete(id)).await.starts_with("there is no image "));
        for id_or_name in ["debian".to_owned(), id.to_string()] {
            let error = launch_error(&editor_a, "office", &from_image(&id_or_name)).await;
            assert_eq!(error, format!("there is no image {id_or_name:?} in the project"));
        }
        let key = keys::object(Kind::Image, "office", id);
        assert!(cloud.records().await.iter().any(|(stored, _)| *stored == key));
        tokio::join!(destroy(&editor_a, "shop", first), destroy(&editor_b, "bank", second));
        let remaining = cloud.keys_after_cleanup().await;
        let projects = ["bank", "office", "shop"].map(keys::project);
        let expected = [keys::host("host-1")].into_iter().chain(projects).chain([keys::reserved("host-1")]);
        assert_eq!(remaining, expected.collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_catalog_images_get_a_larger_default_disk() {
    let cloud = Cloud::new(&[]).await;
    cloud.register_node("host-1", Resources { cpus: 16, memory_mib: 16_384, disk_gib: 100 }).await;
    let editor = cloud.editor();
    for (project, name, size_gib) in
        [(SYSTEM_PROJECT, "small:1", 2), (SYSTEM_PROJECT, "large:1", 12), ("office", "own:1", 2)]
    {
        let record = ImageRecord { is_public: true, disk_bytes: size_gib * GIB, ..image(name) };
        edit(&editor, project, &CreateImage { id: Uuid::now_v7(), record }).await.unwrap();
    }
    let request =
        CreateTemplateRequest { name: "web".to_owned(), image: "small:1".to_owned(), ..Default::default() };
    edit(&editor, "shop", &CreateTemplate { request: &request }).await.unwrap();
    let template = Some(Source::Template("web".to_owned()));

    for (request, expected_gib) in [
        (from_image("small:1"), 10),
        (from_image("large:1"), 12),
        (from_image("own:1"), 2),
        (CreateInstanceRequest { disk_bytes: 3 * GIB, ..from_image("small:1") }, 3),
        (CreateInstanceRequest { source: template, ..Default::default() }, 2),
    ] {
        let (_, record) = launch_ok(&editor, "shop", &request).await;
        let disk: Stored<VolumeRecord> =
            editor.get(Kind::Volume, "shop", record.disks[0].volume).await.unwrap();
        assert_eq!(disk.record.size_bytes, expected_gib * GIB, "{:?}", request.source);
    }
}
