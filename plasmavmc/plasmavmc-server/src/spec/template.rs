//! Validates requests for templates and for instances created from them.

use std::collections::BTreeMap;

use plasmavmc_proto::v1::{CreateInstanceRequest, CreateTemplateRequest};
use uuid::Uuid;

use super::{InvalidField, instance::new_instance, quoted, validate_required_name, validate_text};
use crate::metadata::records::{Format, ImageRecord, InstanceRecord, Stamp, TemplateRecord};

/// Builds the record of a new template, which no node has booted yet.
pub(crate) fn new_template(
    request: &CreateTemplateRequest,
    image: &ImageRecord,
) -> Result<TemplateRecord, InvalidField> {
    if image.format == Format::Iso {
        let accepted = "a bootable disk image or a kernel";
        return Err(InvalidField::new("image", quoted(&image.name), accepted));
    }
    let cpus = request.cpus;
    let memory_mib = request.memory_mib;
    let size_request = CreateInstanceRequest { cpus, memory_mib, ..CreateInstanceRequest::default() };
    let InstanceRecord { cpus, memory_mib, .. } = new_instance(&size_request, Some(image))?;
    Ok(TemplateRecord {
        name: validate_required_name(&request.name)?,
        description: validate_text("description", &request.description)?,
        image: Uuid::nil(),
        cpus,
        memory_mib,
        ready_text: validate_text("ready_text", &request.ready_text)?,
        copies: BTreeMap::new(),
        hardware: None,
        stamp: Stamp::default(),
    })
}

/// Gives a new instance its template's size and hardware. Rejects a request that conflicts with them.
pub(crate) fn apply_template(
    request: &CreateInstanceRequest,
    (id, template): (Uuid, &TemplateRecord),
    base: InstanceRecord,
) -> Result<InstanceRecord, InvalidField> {
    let TemplateRecord { cpus, memory_mib, .. } = *template;
    for (field, requested, inherited) in
        [("cpus", request.cpus, cpus), ("memory_mib", request.memory_mib, memory_mib)]
    {
        if requested != 0 && requested != inherited {
            let accepted = format!("{inherited}, as set by its template; it can be changed afterwards");
            return Err(InvalidField::new(field, requested, accepted));
        }
    }
    if request.disk_bytes != 0 {
        let accepted = "0: the disk comes from the template, and can be enlarged afterwards";
        return Err(InvalidField::new("disk_bytes", request.disk_bytes, accepted));
    }
    if request.hardware.is_some() {
        return Err(InvalidField::new(
            "hardware",
            "a value",
            "none: the hardware comes from the template, and can be changed afterwards",
        ));
    }
    Ok(InstanceRecord { template: Some(id), hardware: template.hardware.clone(), cpus, memory_mib, ..base })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::examples::{error_message, image};

    fn named(name: &str) -> CreateTemplateRequest {
        CreateTemplateRequest { name: name.to_owned(), ..CreateTemplateRequest::default() }
    }

    #[test]
    fn instance_inherits_template_size() {
        let id = Uuid::now_v7();
        let debian = ImageRecord { memory_mib_min: 512, ..image("debian") };
        let record = new_template(&CreateTemplateRequest { cpus: 2, ..named("web") }, &debian).unwrap();
        assert_eq!((record.cpus, record.memory_mib), (2, 512));
        let create = |request: &CreateInstanceRequest| {
            let base = new_instance(request, Some(&debian)).unwrap();
            apply_template(request, (id, &record), base)
        };
        let plain = CreateInstanceRequest::default();
        for request in [&plain, &CreateInstanceRequest { cpus: 2, memory_mib: 512, ..plain.clone() }] {
            let instance = create(request).unwrap();
            assert_eq!((instance.template, instance.cpus, instance.memory_mib), (Some(id), 2, 512));
        }
        let message = error_message(create(&CreateInstanceRequest { memory_mib: 1_024, ..plain.clone() }));
        assert!(message.starts_with("memory_mib: 1024 is not accepted; accepted: 512, as"), "{message}");
        let message = error_message(create(&CreateInstanceRequest { disk_bytes: 4 << 30, ..plain }));
        assert!(message.starts_with("disk_bytes: "), "{message}");
    }

    #[test]
    fn template_requires_name_and_bootable_image() {
        assert!(error_message(new_template(&named(""), &image("debian"))).starts_with("name: nothing "));
        let cd = ImageRecord { format: Format::Iso, ..image("cd") };
        assert!(error_message(new_template(&named("web"), &cd)).starts_with(r#"image: "cd" "#));
    }
}
