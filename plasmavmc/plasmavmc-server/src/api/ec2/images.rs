//! Images. They come by `photon image import`, and go here as well.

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
    lists::{Resource, Selection, Single, if_there},
    tags,
    volumes::gib,
    xml::Xml,
};

impl Resource for Image {
    const ID: &'static str = ids::IMAGE;
    const KIND: &'static str = "image";
    const MISSING: Code = Code::NoImage;

    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn tags(&self) -> Option<&HashMap<String, String>> {
        Some(&self.tags)
    }

    fn values(&self, filter: &str) -> Option<Vec<String>> {
        Some(vec![match filter {
            "image-id" => ids::shown(ids::IMAGE, &self.id),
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

    async fn all(call: &Call) -> Result<Vec<Self>, Fault> {
        let (mut all, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = ListImagesRequest { page_token, ..ListImagesRequest::default() };
            let page = call.api().list_images(call.request(request)).await?.into_inner();
            all.extend(page.images);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(all);
            }
        }
    }
}

impl Single for Image {
    async fn one(call: &Call, image: String) -> Result<Option<Self>, Fault> {
        let request = GetImageRequest { image, ..GetImageRequest::default() };
        if_there(call.api().get_image(call.request(request)).await)
    }
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let wanted = Selection::read(&mut call.form, "ImageId")?;
    let (owners, users) = (call.form.texts("Owner")?, call.form.texts("ExecutableBy")?);
    // There are no such images.
    call.form.flag("IncludeDeprecated")?;
    call.form.flag("IncludeDisabled")?;
    call.begin(Action::Read)?;
    let mut all: Vec<Image> = wanted.candidates(&call).await?;
    let accounts: BTreeMap<String, String> =
        all.iter().map(|image| (image.project_id.clone(), call.account(&image.project_id))).collect();
    let own = call.project();
    let account = |image: &Image| accounts.get(&image.project_id).map_or("", String::as_str);
    let is_owned = |image: &Image| {
        let is_it = |owner: &String| match owner.as_str() {
            "self" => image.project_id == own,
            number => account(image) == number,
        };
        owners.is_empty() || owners.iter().any(is_it)
    };
    // Those that somebody may use who has them from their owners.
    let is_given =
        |image: &Image| users.is_empty() || (image.is_public && users.iter().any(|user| user == "all"));
    all.retain(|image| is_owned(image) && is_given(image));
    let (found, next) = wanted.of(all)?;
    let images = found.iter().map(|image| shown(image, account(image)));
    Ok(Xml::default().list("imagesSet", images).said("nextToken", &next))
}

fn shown(image: &Image, account: &str) -> Xml {
    let ebs = Xml::default().text("volumeSize", gib(image.disk_bytes)).text("deleteOnTermination", true);
    // A kernel makes no disk.
    let disks = (image.disk_bytes > 0).then(|| {
        Xml::default().text("deviceName", ROOT_DEVICE).part("ebs", ebs.text("volumeType", "standard"))
    });
    Xml::default()
        .text("imageId", ids::shown(ids::IMAGE, &image.id))
        .text("imageLocation", &image.name)
        .text("imageState", "available")
        .text("imageOwnerId", account)
        .text("creationDate", ids::time(image.created_unix_ms))
        .text("isPublic", image.is_public)
        .text("architecture", "x86_64")
        .text("imageType", "machine")
        .text("name", &image.name)
        .said("description", &image.description)
        .text("rootDeviceType", "ebs")
        .text("rootDeviceName", ROOT_DEVICE)
        .list("blockDeviceMapping", disks)
        .text("virtualizationType", "hvm")
        .list("tagSet", tags::shown(&image.tags))
}

pub(super) async fn deregister(mut call: Call) -> Result<Xml, Fault> {
    let image = ids::named(ids::IMAGE, &call.form.needed("ImageId")?);
    call.begin(Action::Write)?;
    let request = DeleteImageRequest { image, ..DeleteImageRequest::default() };
    call.api().delete_image(call.request(request)).await?;
    Ok(Xml::default().text("return", true))
}
