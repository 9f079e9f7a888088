//! EC2 actions that describe and deregister images. Images are created with `photon image import`.

use std::collections::{BTreeMap, HashMap};

use photon_runtime::Action;
use plasmavmc_proto::v1::{
    DeleteImageRequest, GetImageRequest, Image, ListImagesRequest, images_server::Images as _,
};

use super::{
    Call,
    fault::{Code, Fault},
    ids,
    instances::ROOT_DEVICE,
    lists::{GetById, Resource, Selection, none_if_not_found},
    tags,
    volumes::bytes_to_gib,
    xml::Xml,
};

impl Resource for Image {
    const ID_PREFIX: &'static str = ids::IMAGE;
    const KIND: &'static str = "image";
    const NOT_FOUND: Code = Code::NoImage;

    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn tags(&self) -> Option<&HashMap<String, String>> {
        Some(&self.tags)
    }

    fn filter_values(&self, filter: &str) -> Option<Vec<String>> {
        Some(vec![match filter {
            "image-id" => ids::to_ec2(ids::IMAGE, &self.id),
            "name" => self.name.clone(),
            "description" => self.description.clone(),
            "is-public" => self.is_public.to_string(),
            "state" => "available".to_owned(),
            "architecture" => "x86_64".to_owned(),
            "image-type" => "machine".to_owned(),
            "root-device-type" => "ebs".to_owned(),
            "virtualization-type" => "hvm".to_owned(),
            _ => return None,
        }])
    }

    async fn list_all(call: &Call) -> Result<Vec<Self>, Fault> {
        let mut images = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = ListImagesRequest { page_token, ..ListImagesRequest::default() };
            let page = call.api().list_images(call.request(request)).await?.into_inner();
            images.extend(page.images);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(images);
            }
        }
    }
}

impl GetById for Image {
    async fn get_by_id(call: &Call, image: String) -> Result<Option<Self>, Fault> {
        let request = GetImageRequest { image, ..GetImageRequest::default() };
        none_if_not_found(call.api().get_image(call.request(request)).await)
    }
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let selection = Selection::parse(&mut call.form, "ImageId")?;
    let owners = call.form.string_list("Owner")?;
    let users = call.form.string_list("ExecutableBy")?;
    // Ignored: images are never deprecated or disabled.
    call.form.flag("IncludeDeprecated")?;
    call.form.flag("IncludeDisabled")?;
    call.validate_and_authorize(Action::Read)?;
    let mut images: Vec<Image> = selection.candidates(&call).await?;
    let accounts: BTreeMap<String, String> =
        images.iter().map(|image| (image.project_id.clone(), call.account(&image.project_id))).collect();
    let own_project = call.project();
    let account = |image: &Image| accounts.get(&image.project_id).map_or("", String::as_str);
    let is_owned = |image: &Image| {
        let matches_owner = |owner: &String| match owner.as_str() {
            "self" => image.project_id == own_project,
            number => account(image) == number,
        };
        owners.is_empty() || owners.iter().any(matches_owner)
    };
    // Images are either private or public, so `ExecutableBy` only matches `all`.
    let is_executable =
        |image: &Image| users.is_empty() || (image.is_public && users.iter().any(|user| user == "all"));
    images.retain(|image| is_owned(image) && is_executable(image));
    let (page, next_token) = selection.select(images)?;
    let images = page.iter().map(|image| image_xml(image, account(image)));
    Ok(Xml::default().list("imagesSet", images).optional_text("nextToken", &next_token))
}

fn image_xml(image: &Image, account: &str) -> Xml {
    let ebs =
        Xml::default().text("volumeSize", bytes_to_gib(image.disk_bytes)).text("deleteOnTermination", true);
    // A kernel-only image has no disk.
    let disks = (image.disk_bytes > 0).then(|| {
        Xml::default().text("deviceName", ROOT_DEVICE).element("ebs", ebs.text("volumeType", "standard"))
    });
    Xml::default()
        .text("imageId", ids::to_ec2(ids::IMAGE, &image.id))
        .text("imageLocation", &image.name)
        .text("imageState", "available")
        .text("imageOwnerId", account)
        .text("creationDate", ids::timestamp(image.created_unix_ms))
        .text("isPublic", image.is_public)
        .text("architecture", "x86_64")
        .text("imageType", "machine")
        .text("name", &image.name)
        .optional_text("description", &image.description)
        .text("rootDeviceType", "ebs")
        .text("rootDeviceName", ROOT_DEVICE)
        .list("blockDeviceMapping", disks)
        .text("virtualizationType", "hvm")
        .list("tagSet", tags::to_xml(&image.tags))
}

pub(super) async fn deregister(mut call: Call) -> Result<Xml, Fault> {
    let image = ids::from_ec2(ids::IMAGE, &call.form.required("ImageId")?);
    call.validate_and_authorize(Action::Write)?;
    let request = DeleteImageRequest { image, ..DeleteImageRequest::default() };
    call.api().delete_image(call.request(request)).await?;
    Ok(Xml::default().text("return", true))
}
