//! Images, SSH keys, placement groups and volumes.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{DESCRIPTION, Kind, app, kind};
use crate::{
    field::{Content, Shape, extra, field},
    json::Json as _,
    plan::Action,
    resource::Id,
    state::{Listing, note},
    syntax::{self, DISK, MEMORY, Syntax},
    wire::Service::PlasmaVmc,
};

pub(crate) static IMAGE: Kind = Kind {
    create: "ImportImage",
    loses: "its data",
    fields: &[
        extra("file", Shape::Content(Content::Image), "Path or URL of the image.").noted().kept().fixed(),
        extra("initrd", Shape::Content(Content::Image), "Path or URL of a kernel's initrd.").noted().fixed(),
        field("format", "format").noted().fixed(),
        field("member", "member").noted().fixed(),
        field("sha256", "sha256").syntax(&DIGEST).assigned().fixed(),
        field("kernel-arguments", "kernel_arguments").fixed(),
        field("memory", "memory_mib_min").syntax(&MEMORY).or("0").fixed(),
        field("public", "is_public").fixed(),
        field("tag", "tags").fixed(),
        DESCRIPTION.fixed(),
    ],
    calls: |job| {
        let mut call = job.standard_call()?;
        ensure!(job.step.action != Action::Create || job.sets("file"), "a new image needs the key file");
        if job.sets("initrd") && !job.sets("format") {
            call.request["spec"]["format"] = "kernel".into();
        }
        Ok(vec![call])
    },
    ..kind("image", PlasmaVmc, "Image", "image")
};

const DIGEST: Syntax =
    Syntax { example: "", parse: |text| Ok(text.into()), format: |value| value.text().to_ascii_lowercase() };

pub(crate) static SSH_KEY: Kind = Kind {
    create: "ImportKeyPair",
    spec: "",
    fields: &[
        field("file", "public_key").content(Content::Public).syntax(&PUBLIC_KEY).kept().fixed(),
        field("tag", "tags").fixed(),
    ],
    ..kind("ssh-key", PlasmaVmc, "KeyPair", "key_pair")
};

/// The note of a key pair that reaches the instances which have an earlier key with its name. Release 0.4 left them
/// alone, so its key pairs plan no change.
pub(crate) const ROTATES: &str = "rotates";

const PUBLIC_KEY: Syntax = Syntax {
    example: "",
    parse: |text| {
        // This also keeps a private key from being sent.
        ensure!(text.trim().lines().count() == 1, "expected one line, as in ~/.ssh/id_ed25519.pub");
        Ok(text.into())
    },
    format: |value| value.text().trim().replace('\t', " "),
};

pub(crate) static PLACEMENT_GROUP: Kind = Kind {
    spec: "",
    declared_as: "placement_group",
    is_used_elsewhere: true,
    fields: &[
        field("rule", "rule").or("apart").always_sent().fixed(),
        field("place", "place").or("node").always_sent().fixed(),
        field("soft", "is_soft").fixed(),
    ],
    ..kind("placement-group", PlasmaVmc, "Group", "group")
};

pub(crate) static VOLUME: Kind = Kind {
    spec: "",
    loses: "its data",
    fields: &[
        field("size", "size_bytes").syntax(&DISK).kept(),
        field("image", "image").names("image", "").noted().fixed(),
        field("pool", "pool").or("default").fixed(),
        field("deletion-protection", "deletion_protection"),
        field("tag", "tags"),
        DESCRIPTION,
    ],
    rows: volume_rows,
    calls: |job| {
        let mut call = job.standard_call()?;
        // As a value of the file, this default would shrink a volume that a command has grown.
        let instance = job.plan.file.resources.get(&Id::new("instance", job.name()));
        let is_for_app = instance.is_some_and(|instance| instance.values["tag"].get(app::TAG).is_some());
        if job.step.action == Action::Create && is_for_app && !job.sets("size") {
            call.request["size_bytes"] = app::VOLUME_BYTES.into();
        }
        Ok(vec![call])
    },
    ..kind("volume", PlasmaVmc, "Volume", "volume")
};

fn volume_rows(rows: &mut Vec<Value>, listing: &Listing) -> Result<()> {
    // An instance owns its firmware's volume too, which it does not list.
    rows.retain(|row| {
        let disks = listing.get(&row["instance_id"])["volumes"].items();
        let outlives = |disk: &Value| disk["volume_id"] == row["id"] && disk["ends_with_instance"] != true;
        row["instance_id"].text().is_empty()
            || !row["declared"]["file"].text().is_empty()
            || disks.iter().any(outlives)
    });
    for row in rows {
        let image = listing.get(&row["image_id"]);
        row["defaults"]["size"] = image["disk_bytes"].as_u64().map(syntax::size).into();
        if note(row, "image").is_null() {
            row["extra"]["image"] = if row["image_id"] == "" { "".into() } else { image["name"].clone() };
        }
    }
    Ok(())
}

pub(crate) static ATTACHMENT: Kind = Kind {
    parent: "instance",
    key: "volume",
    is_part: true,
    is_exclusive: true,
    create: "AttachVolume",
    references: |attachment| vec![("", Id::new("volume", &attachment.id.name))],
    rows: |rows, listing| {
        for instance in listing.of_kind("instance") {
            let disks = instance["volumes"].items().iter().skip(usize::from(boots_volume(instance)));
            for disk in disks.filter(|disk| disk["ends_with_instance"] != true) {
                let id = &disk["volume_id"];
                rows.push(json!({ "id": id, "name": listing.name(id), "parent_id": instance["id"] }));
            }
        }
        Ok(())
    },
    calls: |job| {
        Ok(vec![match job.step.action {
            Action::Delete => job.call("DetachVolume", job.selectors()),
            _ => job.call("AttachVolume", json!({ "instance": job.parent(), "volume": job.name() })),
        }])
    },
    ..kind("attachment", PlasmaVmc, "", "volume")
};

pub(super) fn boots_volume(instance: &Value) -> bool {
    instance["image_id"] == "" && instance["volumes"][0]["ends_with_instance"] == false
}
