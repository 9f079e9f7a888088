//! Instances with all that they have, from the first request to the last answer.

use uuid::Uuid;

use super::*;
use crate::{
    editor::{CreateImage, ForgetInstance},
    spec::examples::image,
};

const RUN: &str = "Action=RunInstances&ImageId=debian&InstanceType=t2.micro&ClientToken=1&TagSpecification.1.ResourceType=instance\
                   &TagSpecification.1.Tag.1.Key=Name&TagSpecification.1.Tag.1.Value=web";

/// An instance's own id, which is behind the one that clients know.
fn own(id: &str) -> Uuid {
    id.strip_prefix("i-").unwrap().parse().unwrap()
}

impl Site {
    async fn image(&self) {
        self.node.edit(&CreateImage { id: Uuid::now_v7(), record: image("debian") }).await;
    }

    /// The machine says that it has made all orders to an instance real so far, and some more.
    async fn runs(&self, id: &str) {
        self.node.tell(&own(id).to_string(), (9, GuestState::Running), "").await;
        self.until(id, "running").await;
    }

    /// Waits until an instance is described like this.
    async fn until(&self, id: &str, condition: &str) {
        let described = async {
            let body = format!("Action=DescribeInstances&InstanceId.1={id}");
            while text(&self.send(("PKvic", &secret("PKvic")), &body).await.1, "name") != condition {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TIMEOUT, described).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_are_described_beyond_their_end() {
    let site = Site::start().await;
    site.image().await;
    let made = site.call("PKeve", &format!("{RUN}&MinCount=1&MaxCount=2")).await;
    let ids = all(&made, "instanceId");
    assert_eq!((ids.len(), all(&made, "privateDnsName")), (2, vec!["web-1".to_owned(), "web-2".to_owned()]));
    assert_eq!((text(&made, "ownerId").as_str(), text(&made, "name").as_str()), ("100000000001", "pending"));
    // The answer was lost, and the client asks again.
    let again = site.call("PKeve", &format!("{RUN}&MinCount=1&MaxCount=2")).await;
    assert_eq!(all(&again, "instanceId"), ids);

    let [first, second] = &ids[..] else { panic!("there are not two: {ids:?}") };
    site.runs(first).await;
    let status = site.call("PKvic", "Action=DescribeInstanceStatus").await;
    assert_eq!(all(&status, "instanceId"), [first.as_str()]);
    let named = "Action=DescribeInstances&Filter.1.Name=tag:Name&Filter.1.Value.1=w*&Filter.2.Name=instance-state-name";
    let found = site.call("PKvic", &format!("{named}&Filter.2.Value.1=pending")).await;
    assert_eq!(all(&found, "instanceId"), [second.as_str()]);
    assert_eq!(text(&found, "instanceType"), "t2.micro");

    let both = format!("InstanceId.1={first}&InstanceId.2={second}");
    let terminated = site.call("PKeve", &format!("Action=TerminateInstances&{both}")).await;
    assert_eq!(all(&terminated, "name"), ["shutting-down", "running", "shutting-down", "pending"]);
    // Their machine has nothing of them left.
    for id in &ids {
        site.node.edit(&ForgetInstance { id: own(id) }).await;
        site.until(id, "terminated").await;
    }
    let again = site.call("PKeve", &format!("Action=TerminateInstances&{both}")).await;
    assert_eq!(all(&again, "name"), ["terminated"; 4]);
    let start = format!("Action=StartInstances&{both}");
    assert_eq!(site.refused("PKeve", &start).await, "IncorrectInstanceState");
    assert_eq!(site.refused("PKmax", &start).await, "InvalidInstanceID.NotFound");
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn there_are_as_many_as_there_have_to_be_or_none() {
    let site = Site::start().await;
    site.image().await;
    // The machine has four processors.
    assert_eq!(
        site.refused("PKeve", &format!("{RUN}&MinCount=5&MaxCount=5")).await,
        "InsufficientInstanceCapacity"
    );
    let left = site.call("PKeve", "Action=DescribeInstances").await;
    assert_eq!(all(&left, "name"), ["shutting-down"; 4]);
    for id in all(&left, "instanceId") {
        site.node.edit(&ForgetInstance { id: own(&id) }).await;
    }
    let made = site.call("PKeve", &format!("{RUN}&MinCount=1&MaxCount=5")).await;
    assert_eq!(all(&made, "name"), ["pending"; 4]);
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_come_and_go_while_an_instance_runs() {
    let site = Site::start().await;
    site.image().await;
    let create = |gib: u8| format!("Action=CreateVolume&AvailabilityZone=default&Size={gib}&ClientToken=2");
    let volume = text(&site.call("PKeve", &create(3)).await, "volumeId");
    assert_eq!(text(&site.call("PKeve", &create(3)).await, "volumeId"), volume);
    assert_eq!(site.refused("PKeve", &create(4)).await, "IdempotentParameterMismatch");
    let tag = format!("Action=CreateTags&ResourceId.1={volume}&Tag.1.Key=team&Tag.1.Value=shop");
    site.call("PKeve", &tag).await;

    let instance = text(&site.call("PKeve", &format!("{RUN}&MinCount=1&MaxCount=1")).await, "instanceId");
    site.runs(&instance).await;
    let of = format!("VolumeId={volume}&InstanceId={instance}");
    site.call("PKeve", &format!("Action=AttachVolume&{of}&Device=/dev/sdf")).await;
    let listed = "Action=DescribeVolumes&Filter.1.Name=tag:team&Filter.1.Value.1=shop";
    let found = site.call("PKvic", listed).await;
    assert_eq!(all(&found, "status"), ["in-use", "attached"]);
    assert_eq!((text(&found, "device"), text(&found, "size")), ("/dev/sdf".to_owned(), "3".to_owned()));
    assert_eq!(site.refused("PKeve", &format!("Action=DeleteVolume&VolumeId={volume}")).await, "VolumeInUse");
    let detached = site.call("PKeve", &format!("Action=DetachVolume&{of}")).await;
    assert_eq!(text(&detached, "status"), "detached");

    let tags = site.call("PKvic", "Action=DescribeTags&Filter.1.Name=key&Filter.1.Value.1=*e*").await;
    assert_eq!(all(&tags, "resourceId"), [instance, volume.clone()]);
    site.call("PKeve", &format!("Action=DeleteTags&ResourceId.1={volume}&Tag.1.Key=team&Tag.1.Value=lab"))
        .await;
    assert_eq!(all(&site.call("PKvic", listed).await, "volumeId"), [volume.as_str()]);
    site.call("PKeve", &format!("Action=DeleteTags&ResourceId.1={volume}&Tag.1.Key=team")).await;
    assert!(all(&site.call("PKvic", listed).await, "volumeId").is_empty());
    site.call("PKeve", &format!("Action=DeleteVolume&VolumeId={volume}")).await;
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn private_key_is_told_once() {
    let site = Site::start().await;
    let create = "Action=CreateKeyPair&KeyName=ada";
    let made = site.call("PKeve", create).await;
    assert!(text(&made, "keyMaterial").starts_with("-----BEGIN OPENSSH PRIVATE KEY-----"), "{made}");
    assert_eq!(site.refused("PKeve", create).await, "InvalidKeyPair.Duplicate");
    assert_eq!(site.refused("PKeve", &format!("{create}&KeyType=rsa")).await, "InvalidParameterValue");
    let found = site.call("PKvic", "Action=DescribeKeyPairs&KeyName.1=ada&IncludePublicKey=true").await;
    assert_eq!(text(&found, "keyFingerprint"), text(&made, "keyFingerprint"));
    assert_eq!(text(&found, "keyType"), "ed25519");
    assert!(!found.contains("PRIVATE") && text(&found, "publicKey").ends_with(" ada"), "{found}");

    let import = "Action=ImportKeyPair&KeyName=eve&PublicKeyMaterial=YQ%3D%3D";
    assert_eq!(site.refused("PKeve", import).await, "InvalidKey.Format");
    for _ in 0..2 {
        site.call("PKeve", "Action=DeleteKeyPair&KeyName=ada").await;
    }
    assert_eq!(
        site.refused("PKvic", "Action=DescribeKeyPairs&KeyName.1=ada").await,
        "InvalidKeyPair.NotFound"
    );
    site.stop().await;
}
