//! Templates, as people ask for them, and what instances have of theirs.

use std::collections::BTreeMap;

use plasmavmc_proto::v1::{CreateInstanceRequest, CreateTemplateRequest};
use uuid::Uuid;

use super::{Invalid, instance::new_instance, needed_name, quoted, text};
use crate::metadata::records::{Format, ImageRecord, InstanceRecord, Stamp, TemplateRecord};

/// A new template of an image, which nobody has booted yet.
pub(crate) fn template(
    request: &CreateTemplateRequest,
    image: &ImageRecord,
) -> Result<TemplateRecord, Invalid> {
    if image.format == Format::Iso {
        let accepted = "one that boots by itself: a disk with a system, or a kernel";
        return Err(Invalid::new("image", quoted(&image.name), accepted));
    }
    let (cpus, memory_mib) = (request.cpus, request.memory_mib);
    let sized = CreateInstanceRequest { cpus, memory_mib, ..CreateInstanceRequest::default() };
    let InstanceRecord { cpus, memory_mib, .. } = new_instance(&sized, Some(image))?;
    Ok(TemplateRecord {
        name: needed_name(&request.name)?,
        description: text("description", &request.description)?,
        image: Uuid::nil(),
        cpus,
        memory_mib,
        ready_text: text("ready_text", &request.ready_text)?,
        copies: BTreeMap::new(),
        hardware: None,
        stamp: Stamp::default(),
    })
}

/// An instance that goes on from a template, and so is as large as that.
pub(crate) fn of_template(
    request: &CreateInstanceRequest,
    (id, template): (Uuid, &TemplateRecord),
    new: InstanceRecord,
) -> Result<InstanceRecord, Invalid> {
    let TemplateRecord { cpus, memory_mib, .. } = *template;
    for (field, wanted, has) in [("cpus", request.cpus, cpus), ("memory_mib", request.memory_mib, memory_mib)]
    {
        if wanted != 0 && wanted != has {
            let accepted = format!("{has}, as its template has; it can be changed afterwards");
            return Err(Invalid::new(field, wanted, accepted));
        }
    }
    if request.disk_bytes != 0 {
        let accepted = "0: it has the disk of its template, which can be made larger afterwards";
        return Err(Invalid::new("disk_bytes", request.disk_bytes, accepted));
    }
    if request.hardware.is_some() {
        return Err(Invalid::new(
            "hardware",
            "a choice",
            "none: it has that of its template, which can be changed afterwards",
        ));
    }
    Ok(InstanceRecord { template: Some(id), hardware: template.hardware.clone(), cpus, memory_mib, ..new })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::examples::{image, refusal};

    fn named(name: &str) -> CreateTemplateRequest {
        CreateTemplateRequest { name: name.to_owned(), ..CreateTemplateRequest::default() }
    }

    #[test]
    fn instance_is_as_large_as_its_template() {
        let (id, debian) = (Uuid::now_v7(), ImageRecord { memory_mib_min: 512, ..image("debian") });
        let made = template(&CreateTemplateRequest { cpus: 2, ..named("web") }, &debian).unwrap();
        assert_eq!((made.cpus, made.memory_mib), (2, 512));
        let of = |request: &CreateInstanceRequest| {
            let new = new_instance(request, Some(&debian)).unwrap();
            of_template(request, (id, &made), new)
        };
        let plain = CreateInstanceRequest::default();
        for request in [&plain, &CreateInstanceRequest { cpus: 2, memory_mib: 512, ..plain.clone() }] {
            let instance = of(request).unwrap();
            assert_eq!((instance.template, instance.cpus, instance.memory_mib), (Some(id), 2, 512));
        }
        let refused = refusal(of(&CreateInstanceRequest { memory_mib: 1_024, ..plain.clone() }));
        assert!(refused.starts_with("memory_mib: 1024 is not accepted; accepted: 512, as"), "{refused}");
        let refused = refusal(of(&CreateInstanceRequest { disk_bytes: 4 << 30, ..plain }));
        assert!(refused.starts_with("disk_bytes: "), "{refused}");
    }

    #[test]
    fn template_has_a_name_and_something_that_boots() {
        assert!(refusal(template(&named(""), &image("debian"))).starts_with("name: nothing "));
        let cd = ImageRecord { format: Format::Iso, ..image("cd") };
        assert!(refusal(template(&named("web"), &cd)).starts_with(r#"image: "cd" "#));
    }
}
