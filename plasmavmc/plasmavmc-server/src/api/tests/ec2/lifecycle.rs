//! The lifecycle of instances, volumes and key pairs through the EC2 API.

use uuid::Uuid;

use super::*;
use crate::{
    editor::{CreateImage, PurgeInstance},
    spec::examples::image,
};

const RUN: &str = "Action=RunInstances&ImageId=debian&InstanceType=t2.micro&ClientToken=1&TagSpecification.1.ResourceType=instance\
                   &TagSpecification.1.Tag.1.Key=Name&TagSpecification.1.Tag.1.Value=web";

/// Extracts the UUID from an EC2 instance ID.
fn instance_uuid(id: &str) -> Uuid {
    id.strip_prefix("i-").unwrap().parse().unwrap()
}

impl Ec2Fixture {
    async fn create_image(&self) {
        self.server.edit(&CreateImage { id: Uuid::now_v7(), record: image("debian") }).await;
    }

    /// Reports the instance as running, at a generation high enough to cover later changes too.
    async fn report_running(&self, id: &str) {
        self.server.report(&instance_uuid(id).to_string(), (9, GuestState::Running), "").await;
        self.wait_for_state(id, "running").await;
    }

    /// Waits until `DescribeInstances` shows the given state.
    async fn wait_for_state(&self, id: &str, state: &str) {
        let poll = async {
            let body = format!("Action=DescribeInstances&InstanceId.1={id}");
            while text(&self.send(("PKvic", &secret("PKvic")), &body).await.1, "name") != state {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TIMEOUT, poll).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn terminated_instances_are_still_described() {
    let fixture = Ec2Fixture::start().await;
    fixture.create_image().await;
    let created = fixture.call("PKeve", &format!("{RUN}&MinCount=1&MaxCount=2")).await;
    let ids = all_texts(&created, "instanceId");
    assert_eq!(
        (ids.len(), all_texts(&created, "privateDnsName")),
        (2, vec!["web-1".to_owned(), "web-2".to_owned()])
    );
    assert_eq!(
        (text(&created, "ownerId").as_str(), text(&created, "name").as_str()),
        ("100000000001", "pending")
    );
    // The client retries after losing the response.
    let retry = fixture.call("PKeve", &format!("{RUN}&MinCount=1&MaxCount=2")).await;
    assert_eq!(all_texts(&retry, "instanceId"), ids);

    let [first, second] = &ids[..] else { panic!("expected two instances: {ids:?}") };
    fixture.report_running(first).await;
    let status = fixture.call("PKvic", "Action=DescribeInstanceStatus").await;
    assert_eq!(all_texts(&status, "instanceId"), [first.as_str()]);
    let query = "Action=DescribeInstances&Filter.1.Name=tag:Name&Filter.1.Value.1=w*&Filter.2.Name=instance-state-name";
    let response = fixture.call("PKvic", &format!("{query}&Filter.2.Value.1=pending")).await;
    assert_eq!(all_texts(&response, "instanceId"), [second.as_str()]);
    assert_eq!(text(&response, "instanceType"), "t2.micro");

    let both = format!("InstanceId.1={first}&InstanceId.2={second}");
    let terminated = fixture.call("PKeve", &format!("Action=TerminateInstances&{both}")).await;
    assert_eq!(all_texts(&terminated, "name"), ["shutting-down", "running", "shutting-down", "pending"]);
    // The node finishes deleting the instances.
    for id in &ids {
        fixture.server.edit(&PurgeInstance { id: instance_uuid(id) }).await;
        fixture.wait_for_state(id, "terminated").await;
    }
    let retry = fixture.call("PKeve", &format!("Action=TerminateInstances&{both}")).await;
    assert_eq!(all_texts(&retry, "name"), ["terminated"; 4]);
    let start = format!("Action=StartInstances&{both}");
    assert_eq!(fixture.error_code("PKeve", &start).await, "IncorrectInstanceState");
    assert_eq!(fixture.error_code("PKmax", &start).await, "InvalidInstanceID.NotFound");
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn launch_below_min_count_is_rolled_back() {
    let fixture = Ec2Fixture::start().await;
    fixture.create_image().await;
    // The node has four vCPUs.
    assert_eq!(
        fixture.error_code("PKeve", &format!("{RUN}&MinCount=5&MaxCount=5")).await,
        "InsufficientInstanceCapacity"
    );
    let remaining = fixture.call("PKeve", "Action=DescribeInstances").await;
    assert_eq!(all_texts(&remaining, "name"), ["shutting-down"; 4]);
    for id in all_texts(&remaining, "instanceId") {
        fixture.server.edit(&PurgeInstance { id: instance_uuid(&id) }).await;
    }
    let created = fixture.call("PKeve", &format!("{RUN}&MinCount=1&MaxCount=5")).await;
    assert_eq!(all_texts(&created, "name"), ["pending"; 4]);
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_attaches_to_and_detaches_from_running_instance() {
    let fixture = Ec2Fixture::start().await;
    fixture.create_image().await;
    let create = |gib: u8| format!("Action=CreateVolume&AvailabilityZone=default&Size={gib}&ClientToken=2");
    let volume = text(&fixture.call("PKeve", &create(3)).await, "volumeId");
    assert_eq!(text(&fixture.call("PKeve", &create(3)).await, "volumeId"), volume);
    assert_eq!(fixture.error_code("PKeve", &create(4)).await, "IdempotentParameterMismatch");
    let tag = format!("Action=CreateTags&ResourceId.1={volume}&Tag.1.Key=team&Tag.1.Value=shop");
    fixture.call("PKeve", &tag).await;

    let instance = text(&fixture.call("PKeve", &format!("{RUN}&MinCount=1&MaxCount=1")).await, "instanceId");
    fixture.report_running(&instance).await;
    let target = format!("VolumeId={volume}&InstanceId={instance}");
    fixture.call("PKeve", &format!("Action=AttachVolume&{target}&Device=/dev/sdf")).await;
    let list_query = "Action=DescribeVolumes&Filter.1.Name=tag:team&Filter.1.Value.1=shop";
    let response = fixture.call("PKvic", list_query).await;
    assert_eq!(all_texts(&response, "status"), ["in-use", "attached"]);
    assert_eq!((text(&response, "device"), text(&response, "size")), ("/dev/sdf".to_owned(), "3".to_owned()));
    assert_eq!(
        fixture.error_code("PKeve", &format!("Action=DeleteVolume&VolumeId={volume}")).await,
        "VolumeInUse"
    );
    let detached = fixture.call("PKeve", &format!("Action=DetachVolume&{target}")).await;
    assert_eq!(text(&detached, "status"), "detached");

    let tags = fixture.call("PKvic", "Action=DescribeTags&Filter.1.Name=key&Filter.1.Value.1=*e*").await;
    assert_eq!(all_texts(&tags, "resourceId"), [instance, volume.clone()]);
    fixture
        .call("PKeve", &format!("Action=DeleteTags&ResourceId.1={volume}&Tag.1.Key=team&Tag.1.Value=lab"))
        .await;
    assert_eq!(all_texts(&fixture.call("PKvic", list_query).await, "volumeId"), [volume.as_str()]);
    fixture.call("PKeve", &format!("Action=DeleteTags&ResourceId.1={volume}&Tag.1.Key=team")).await;
    assert!(all_texts(&fixture.call("PKvic", list_query).await, "volumeId").is_empty());
    fixture.call("PKeve", &format!("Action=DeleteVolume&VolumeId={volume}")).await;
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn private_key_is_returned_only_once() {
    let fixture = Ec2Fixture::start().await;
    let create = "Action=CreateKeyPair&KeyName=ada";
    let created = fixture.call("PKeve", create).await;
    assert!(text(&created, "keyMaterial").starts_with("-----BEGIN OPENSSH PRIVATE KEY-----"), "{created}");
    assert_eq!(fixture.error_code("PKeve", create).await, "InvalidKeyPair.Duplicate");
    assert_eq!(fixture.error_code("PKeve", &format!("{create}&KeyType=rsa")).await, "InvalidParameterValue");
    let response = fixture.call("PKvic", "Action=DescribeKeyPairs&KeyName.1=ada&IncludePublicKey=true").await;
    assert_eq!(text(&response, "keyFingerprint"), text(&created, "keyFingerprint"));
    assert_eq!(text(&response, "keyType"), "ed25519");
    assert!(!response.contains("PRIVATE") && text(&response, "publicKey").ends_with(" ada"), "{response}");

    let import = "Action=ImportKeyPair&KeyName=eve&PublicKeyMaterial=YQ%3D%3D";
    assert_eq!(fixture.error_code("PKeve", import).await, "InvalidKey.Format");
    for _ in 0..2 {
        fixture.call("PKeve", "Action=DeleteKeyPair&KeyName=ada").await;
    }
    assert_eq!(
        fixture.error_code("PKvic", "Action=DescribeKeyPairs&KeyName.1=ada").await,
        "InvalidKeyPair.NotFound"
    );
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn termination_attribute_is_deletion_protection() {
    let fixture = Ec2Fixture::start().await;
    fixture.create_image().await;
    let run = format!("{RUN}&MinCount=1&MaxCount=1&DisableApiTermination=true");
    let id = text(&fixture.call("PKeve", &run).await, "instanceId");
    let describe =
        format!("Action=DescribeInstanceAttribute&InstanceId={id}&Attribute=disableApiTermination");
    let terminate = format!("Action=TerminateInstances&InstanceId.1={id}");
    assert_eq!(text(&fixture.call("PKvic", &describe).await, "value"), "true");
    assert_eq!(fixture.error_code("PKeve", &terminate).await, "OperationNotPermitted");

    for value in ["false", "true", "false"] {
        let modify =
            format!("Action=ModifyInstanceAttribute&InstanceId={id}&DisableApiTermination.Value={value}");
        fixture.call("PKeve", &modify).await;
        assert_eq!(text(&fixture.call("PKvic", &describe).await, "value"), value);
    }

    fixture.call("PKeve", &terminate).await;
    fixture.stop().await;
}
