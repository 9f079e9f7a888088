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
    volumes::gib_to_bytes,
};

/// Launching more instances would exceed the request timeout.
const COUNT_MAX: u32 = 100;
/// Device names that clients use for the boot disk.
const ROOT_DEVICES: [&str; 4] = [ROOT_DEVICE, "/dev/sda1", "/dev/xvda", "/dev/sda"];

/// A parsed `RunInstances` request.
pub(super) struct LaunchSpec {
    /// The request used for each instance.
    pub(super) request: CreateInstanceRequest,
    /// The launch is rolled back if fewer instances can be created.
    pub(super) min_count: u32,
    pub(super) max_count: u32,
    /// The client's idempotency token.
    pub(super) client_token: String,
    /// The tags and volume type to set on each boot disk.
    pub(super) volume: UpdateVolumeRequest,
    /// Whether to turn on deletion protection. That is done last, because it prevents a rollback.
    pub(super) is_protected: bool,
}

impl LaunchSpec {
    pub(super) fn parse(form: &mut Form) -> Result<Self, Fault> {
        let min_count = form.number::<u32>("MinCount");
        let max_count = form.number::<u32>("MaxCount");
        let min_count = min_count?.ok_or_else(|| form.missing("MinCount"))?;
        let max_count = max_count?.ok_or_else(|| form.missing("MaxCount"))?;
        if !(1..=max_count).contains(&min_count) || max_count > COUNT_MAX {
            let accepted = format!("1 to {COUNT_MAX}, and MaxCount is not less than MinCount");
            return Err(form.invalid_value("MinCount", &min_count.to_string(), &accepted));
        }
        let client_token = form.text("ClientToken");
        let [tags, volume_tags] = tags::parse_specifications(form, ["instance", "volume"])?;
        let volume = UpdateVolumeRequest {
            tags: (!volume_tags.is_empty()).then_some(Tags { tags: volume_tags }),
            volume_type: form.take("BlockDeviceMapping.1.Ebs.VolumeType"),
            ..UpdateVolumeRequest::default()
        };
        Ok(Self {
            request: CreateInstanceRequest { tags, ..parse_request(form)? },
            volume,
            is_protected: form.flag("DisableApiTermination")?,
            min_count,
            max_count,
            client_token,
        })
    }
}

fn parse_request(form: &mut Form) -> Result<CreateInstanceRequest, Fault> {
    let (cpus, memory_mib) = match form.text("InstanceType").as_str() {
        // Zero selects the image's defaults.
        "" => (0, 0),
        name => types::size(name)?,
    };
    let mut placement = form.nested("Placement");
    placement.allow_only("Tenancy", &["default"])?;
    let group = [placement.text("GroupId"), placement.text("GroupName")].concat();
    let zone = placement.text("AvailabilityZone");
    let node = placement.text("HostId");
    placement.finish()?;
    for (option, value) in
        [("HttpEndpoint", "enabled"), ("HttpTokens", "optional"), ("HttpProtocolIpv6", "disabled")]
    {
        form.allow_only(&format!("MetadataOptions.{option}"), &[value])?;
    }
    // Ignored: CPU use is not metered.
    form.text("CreditSpecification.CpuCredits");
    form.allow_only("InstanceInitiatedShutdownBehavior", &["stop"])?;
    Ok(CreateInstanceRequest {
        source: Some(Source::Image(ids::from_ec2(ids::IMAGE, &form.required("ImageId")?))),
        cpus,
        memory_mib,
        disk_bytes: disk_bytes(form)?,
        interfaces: interfaces(form)?,
        key_pairs: form.take("KeyName").into_iter().collect(),
        user_data: user_data(form)?,
        group: ids::from_ec2(ids::GROUP, &group),
        zone,
        machine: node,
        ..CreateInstanceRequest::default()
    })
}

fn user_data(form: &mut Form) -> Result<Vec<u8>, Fault> {
    let decoded = STANDARD.decode(form.text("UserData"));
    // User data may contain secrets, so the error omits it.
    decoded.map_err(|_error| form.invalid_value("UserData", "a text", "Base64"))
}

/// Returns the boot disk's size, or 0 to use the image's size.
fn disk_bytes(form: &mut Form) -> Result<u64, Fault> {
    let mut size = 0;
    for mut mapping in form.list("BlockDeviceMapping")? {
        let device = mapping.text("DeviceName");
        if !ROOT_DEVICES.contains(&device.as_str()) {
            let accepted = format!("only {ROOT_DEVICE}; attach other disks as volumes");
            return Err(mapping.invalid_value("DeviceName", &device, &accepted));
        }
        let mut ebs = mapping.nested("Ebs");
        ebs.allow_only("DeleteOnTermination", &["true"])?;
        // There is only one volume type.
        ebs.text("VolumeType");
        size = ebs.number("VolumeSize")?.map_or(size, gib_to_bytes);
        ebs.finish()?;
        mapping.finish()?;
    }
    Ok(size)
}

/// Parses the interfaces. An empty result requests one interface in the project's only network.
fn interfaces(form: &mut Form) -> Result<Vec<InterfaceSpec>, Fault> {
    let top_level = interface(form)?;
    let explicit = form.list("NetworkInterface")?.into_iter().map(indexed_interface);
    let mut explicit = explicit.collect::<Result<Vec<_>, Fault>>()?;
    explicit.sort_by_key(|(index, _)| *index);
    let explicit: Vec<_> = explicit.into_iter().map(|(_, spec)| spec).collect();
    match (top_level == InterfaceSpec::default(), explicit.is_empty()) {
        (true, _) => Ok(explicit),
        (false, true) => Ok(vec![top_level]),
        (false, false) => {
            let message = "Specify subnets and security groups for the instance or for its network interfaces, not for both";
            Err(Fault::new(Code::InvalidParameterCombination, message))
        }
    }
}

fn interface(form: &mut Form) -> Result<InterfaceSpec, Fault> {
    let groups = [form.string_list("SecurityGroupId")?, form.string_list("SecurityGroup")?].concat();
    Ok(InterfaceSpec {
        network: ids::from_ec2(ids::NETWORK, &form.text("SubnetId")),
        port: String::new(),
        mac_address: String::new(),
        address: form.text("PrivateIpAddress"),
        security_groups: groups.iter().map(|group| ids::from_ec2(ids::SECURITY_GROUP, group)).collect(),
    })
}

/// Parses an element of `NetworkInterface` and its device index.
fn indexed_interface(mut form: Form) -> Result<(u32, InterfaceSpec), Fault> {
    let index = form.number("DeviceIndex")?.unwrap_or_default();
    let port = ids::from_ec2(ids::PORT, &form.text("NetworkInterfaceId"));
    // A new port is deleted with the instance, and an existing one is kept.
    form.allow_only("DeleteOnTermination", &[if port.is_empty() { "true" } else { "false" }])?;
    let spec = InterfaceSpec { port, ..interface(&mut form)? };
    form.finish().map(|()| (index, spec))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINIMAL_REQUEST: &str = "ImageId=debian&MinCount=1&MaxCount=1";

    fn parse(body: &str) -> Result<CreateInstanceRequest, String> {
        let mut form = Form::parse("", body).unwrap();
        let result = LaunchSpec::parse(&mut form).and_then(|spec| form.finish().map(|()| spec.request));
        result.map_err(|fault| fault.to_string())
    }

    /// The body is in the form that botocore 1.45 sends.
    #[test]
    fn parses_boto3_request() {
        let request = parse(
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
    fn interfaces_are_sorted_by_device_index() {
        let request = parse(&format!(
            "{MINIMAL_REQUEST}&NetworkInterface.1.DeviceIndex=1&NetworkInterface.1.NetworkInterfaceId=till&NetworkInterface.2.DeviceIndex=0\
             &NetworkInterface.2.SubnetId=office&NetworkInterface.2.SecurityGroupId.1=web\
             &NetworkInterface.2.AssociatePublicIpAddress=false&NetworkInterface.2.DeleteOnTermination=true"
        ));
        let interfaces = request.unwrap().interfaces;
        assert_eq!((interfaces[0].network.as_str(), interfaces[1].port.as_str()), ("office", "till"));
        assert!(parse(MINIMAL_REQUEST).unwrap().interfaces.is_empty());
    }

    #[test]
    fn rejects_unsupported_parameters() {
        for (parameters, expected) in [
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
            let error = parse(&format!("{MINIMAL_REQUEST}&{parameters}")).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
        for (counts, expected) in [
            ("MinCount=1", "MissingParameter: The request must contain the parameter MaxCount"),
            ("MinCount=2&MaxCount=1", "InvalidParameterValue: MinCount"),
            ("MinCount=0&MaxCount=1", "InvalidParameterValue: MinCount"),
            ("MinCount=1&MaxCount=101", "InvalidParameterValue: MinCount"),
        ] {
            let error = parse(&format!("ImageId=debian&{counts}")).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
