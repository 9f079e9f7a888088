//! The parameters of `RunInstances`. Pure.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use plasmavmc_proto::v1::{
    CreateInstanceRequest, InterfaceSpec, Tags, UpdateVolumeRequest, create_instance_request::Source,
};

use crate::api::ec2::{
    fault::{Code, Fault},
    form::Form,
    ids,
    instances::ROOT_DEVICE,
    tags, types,
    volumes::bytes,
};

/// More would take longer than a request may.
const COUNT_MAX: u32 = 100;
/// What clients call the disk that an instance boots from.
const ROOT_DEVICES: [&str; 4] = [ROOT_DEVICE, "/dev/sda1", "/dev/xvda", "/dev/sda"];

/// Instances that are wanted.
pub(super) struct LaunchSpec {
    /// What each of them is to be.
    pub(super) request: CreateInstanceRequest,
    /// There have to be so many, or none.
    pub(super) least: u32,
    /// There may be so many.
    pub(super) most: u32,
    /// By what the client knows its request again.
    pub(super) client_token: String,
    /// The labels of their boot disks.
    pub(super) volume: UpdateVolumeRequest,
}

impl LaunchSpec {
    pub(super) fn read(form: &mut Form) -> Result<Self, Fault> {
        let [least, most] = ["MinCount", "MaxCount"].map(|name| form.number::<u32>(name));
        let least = least?.ok_or_else(|| form.missing("MinCount"))?;
        let most = most?.ok_or_else(|| form.missing("MaxCount"))?;
        if !(1..=most).contains(&least) || most > COUNT_MAX {
            let accepted = format!("1 to {COUNT_MAX}, and MaxCount is not less than MinCount");
            return Err(form.refused("MinCount", &least.to_string(), &accepted));
        }
        let client_token = form.text("ClientToken");
        let [tags, of_volume] = tags::specified_for(form, ["instance", "volume"])?;
        let volume = UpdateVolumeRequest {
            tags: (!of_volume.is_empty()).then_some(Tags { tags: of_volume }),
            volume_type: form.take("BlockDeviceMapping.1.Ebs.VolumeType"),
            ..UpdateVolumeRequest::default()
        };
        Ok(Self {
            request: CreateInstanceRequest { tags, ..request(form)? },
            volume,
            least,
            most,
            client_token,
        })
    }
}

fn request(form: &mut Form) -> Result<CreateInstanceRequest, Fault> {
    let (cpus, memory_mib) = match form.text("InstanceType").as_str() {
        // What the image needs.
        "" => (0, 0),
        name => types::size(name)?,
    };
    let mut placement = form.part("Placement");
    placement.only("Tenancy", &["default"])?;
    let group = [placement.text("GroupId"), placement.text("GroupName")].concat();
    let (zone, machine) = (placement.text("AvailabilityZone"), placement.text("HostId"));
    placement.end()?;
    for (option, value) in
        [("HttpEndpoint", "enabled"), ("HttpTokens", "optional"), ("HttpProtocolIpv6", "disabled")]
    {
        form.only(&format!("MetadataOptions.{option}"), &[value])?;
    }
    // Nothing is metered.
    form.text("CreditSpecification.CpuCredits");
    form.only("InstanceInitiatedShutdownBehavior", &["stop"])?;
    Ok(CreateInstanceRequest {
        source: Some(Source::Image(ids::named(ids::IMAGE, &form.needed("ImageId")?))),
        cpus,
        memory_mib,
        disk_bytes: disk_bytes(form)?,
        interfaces: interfaces(form)?,
        key_pairs: form.take("KeyName").into_iter().collect(),
        user_data: user_data(form)?,
        group: ids::named(ids::GROUP, &group),
        zone,
        machine,
        ..CreateInstanceRequest::default()
    })
}

fn user_data(form: &mut Form) -> Result<Vec<u8>, Fault> {
    let decoded = STANDARD.decode(form.text("UserData"));
    // It may have secrets, and is not shown.
    decoded.map_err(|_none| form.refused("UserData", "a text", "Base64"))
}

/// The size of the disk that an instance boots from; 0: that of the image.
fn disk_bytes(form: &mut Form) -> Result<u64, Fault> {
    let mut size = 0;
    for mut mapping in form.list("BlockDeviceMapping")? {
        let device = mapping.text("DeviceName");
        if !ROOT_DEVICES.contains(&device.as_str()) {
            let accepted = format!("{ROOT_DEVICE} alone; other disks are volumes, which can be attached");
            return Err(mapping.refused("DeviceName", &device, &accepted));
        }
        let mut ebs = mapping.part("Ebs");
        ebs.only("DeleteOnTermination", &["true"])?;
        // There is one kind.
        ebs.text("VolumeType");
        size = ebs.number("VolumeSize")?.map_or(size, bytes);
        ebs.end()?;
        mapping.end()?;
    }
    Ok(size)
}

/// None: one in the project's only network.
fn interfaces(form: &mut Form) -> Result<Vec<InterfaceSpec>, Fault> {
    let own = interface(form)?;
    let listed = form.list("NetworkInterface")?.into_iter().map(numbered);
    let mut listed = listed.collect::<Result<Vec<_>, Fault>>()?;
    listed.sort_by_key(|(index, _)| *index);
    let listed: Vec<_> = listed.into_iter().map(|(_, spec)| spec).collect();
    match (own == InterfaceSpec::default(), listed.is_empty()) {
        (true, _) => Ok(listed),
        (false, true) => Ok(vec![own]),
        (false, false) => {
            let words = "Specify subnets and security groups for the instance or for its network interfaces, not for both";
            Err(Fault::new(Code::InvalidParameterCombination, words))
        }
    }
}

fn interface(form: &mut Form) -> Result<InterfaceSpec, Fault> {
    let groups = [form.texts("SecurityGroupId")?, form.texts("SecurityGroup")?].concat();
    Ok(InterfaceSpec {
        network: ids::named(ids::NETWORK, &form.text("SubnetId")),
        port: String::new(),
        address: form.text("PrivateIpAddress"),
        security_groups: groups.iter().map(|group| ids::named(ids::SECURITY_GROUP, group)).collect(),
    })
}

/// One of several interfaces, and at which place it is.
fn numbered(mut form: Form) -> Result<(u32, InterfaceSpec), Fault> {
    let index = form.number("DeviceIndex")?.unwrap_or_default();
    let port = ids::named(ids::PORT, &form.text("NetworkInterfaceId"));
    // A new port goes with the instance, and one that was there stays.
    form.only("DeleteOnTermination", &[if port.is_empty() { "true" } else { "false" }])?;
    let spec = InterfaceSpec { port, ..interface(&mut form)? };
    form.end().map(|()| (index, spec))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAST: &str = "ImageId=debian&MinCount=1&MaxCount=1";

    fn read(body: &str) -> Result<CreateInstanceRequest, String> {
        let mut form = Form::read("", body).unwrap();
        let read = LaunchSpec::read(&mut form).and_then(|order| form.end().map(|()| order.request));
        read.map_err(|fault| fault.to_string())
    }

    /// As botocore 1.45 sends it.
    #[test]
    fn instance_is_what_boto3_asks_for() {
        let request = read(
            "ImageId=ami-0193f2b45c6d7e8f9a0b1c2d3e4f5a6b&MinCount=1&MaxCount=2&InstanceType=t3.micro&KeyName=ada\
             &UserData=IyEvYmluL3NoCmVjaG8gaGk%3D&SubnetId=office&SecurityGroupId.1=web&SecurityGroup.1=default\
             &BlockDeviceMapping.1.DeviceName=%2Fdev%2Fsda1&BlockDeviceMapping.1.Ebs.VolumeSize=8\
             &BlockDeviceMapping.1.Ebs.DeleteOnTermination=true&BlockDeviceMapping.1.Ebs.VolumeType=gp3\
             &TagSpecification.1.ResourceType=instance&TagSpecification.1.Tag.1.Key=Name&TagSpecification.1.Tag.1.Value=web\
             &Placement.AvailabilityZone=a&PrivateIpAddress=10.0.0.5&ClientToken=48010b25-4fde-472c-b115-1305594b7f95",
        );
        let interface = InterfaceSpec {
            network: "office".to_owned(),
            address: "10.0.0.5".to_owned(),
            security_groups: vec!["web".to_owned(), "default".to_owned()],
            ..InterfaceSpec::default()
        };
        let expected = CreateInstanceRequest {
            source: Some(Source::Image("0193f2b4-5c6d-7e8f-9a0b-1c2d3e4f5a6b".to_owned())),
            cpus: 2,
            memory_mib: 1_024,
            disk_bytes: 8 << 30,
            interfaces: vec![interface],
            key_pairs: vec!["ada".to_owned()],
            user_data: b"#!/bin/sh\necho hi".to_vec(),
            zone: "a".to_owned(),
            tags: [("Name".to_owned(), "web".to_owned())].into(),
            ..CreateInstanceRequest::default()
        };
        assert_eq!(request.unwrap(), expected);
    }

    #[test]
    fn interfaces_are_in_their_order() {
        let request = read(&format!(
            "{LEAST}&NetworkInterface.1.DeviceIndex=1&NetworkInterface.1.NetworkInterfaceId=till&NetworkInterface.2.DeviceIndex=0\
             &NetworkInterface.2.SubnetId=office&NetworkInterface.2.SecurityGroupId.1=web\
             &NetworkInterface.2.AssociatePublicIpAddress=false&NetworkInterface.2.DeleteOnTermination=true"
        ));
        let interfaces = request.unwrap().interfaces;
        assert_eq!((interfaces[0].network.as_str(), interfaces[1].port.as_str()), ("office", "till"));
        assert!(read(LEAST).unwrap().interfaces.is_empty());
    }

    #[test]
    fn what_would_be_otherwise_than_asked_for_is_refused() {
        for (wrong, refusal) in [
            (
                "BlockDeviceMapping.1.DeviceName=/dev/sdb",
                "InvalidParameterValue: BlockDeviceMapping.1.DeviceName",
            ),
            (
                "BlockDeviceMapping.1.DeviceName=/dev/vda&BlockDeviceMapping.1.Ebs.Iops=9",
                "UnsupportedOperation: The parameter BlockDeviceMapping.1.Ebs.Iops",
            ),
            (
                "NetworkInterface.1.DeleteOnTermination=false",
                "InvalidParameterValue: NetworkInterface.1.Delete",
            ),
            ("SubnetId=a&NetworkInterface.1.SubnetId=b", "InvalidParameterCombination: "),
            ("InstanceType=t9.huge", "InvalidInstanceType: "),
            ("UserData=%00", "InvalidParameterValue: UserData: \"a text\""),
            ("InstanceInitiatedShutdownBehavior=terminate", "InvalidParameterValue: InstanceInitiated"),
            (
                "TagSpecification.1.ResourceType=snapshot",
                "InvalidParameterValue: TagSpecification.1.ResourceType",
            ),
            ("IamInstanceProfile.Name=admin", "UnsupportedOperation: The parameter IamInstanceProfile.Name"),
        ] {
            let refused = read(&format!("{LEAST}&{wrong}")).unwrap_err();
            assert!(refused.starts_with(refusal), "{refused}");
        }
        for (counts, refusal) in [
            ("MinCount=1", "MissingParameter: The request must contain the parameter MaxCount"),
            ("MinCount=2&MaxCount=1", "InvalidParameterValue: MinCount"),
            ("MinCount=0&MaxCount=1", "InvalidParameterValue: MinCount"),
            ("MinCount=1&MaxCount=101", "InvalidParameterValue: MinCount"),
        ] {
            let refused = read(&format!("ImageId=debian&{counts}")).unwrap_err();
            assert!(refused.starts_with(refusal), "{refused}");
        }
    }
}
