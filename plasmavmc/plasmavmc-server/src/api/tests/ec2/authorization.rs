//! Authorization of EC2 requests by access key.

use super::*;

/// Actions with their minimal parameters, and whether they write.
const ACTIONS: [(&str, bool); 25] = [
    ("AttachVolume&VolumeId=a&InstanceId=b", true),
    ("CreateKeyPair&KeyName=a", true),
    ("CreateTags&ResourceId.1=i-1&Tag.1.Key=a", true),
    ("CreateVolume&Size=1&AvailabilityZone=default", true),
    ("DeleteKeyPair&KeyName=a", true),
    ("DeleteTags&ResourceId.1=i-1", true),
    ("DeleteVolume&VolumeId=a", true),
    ("DeregisterImage&ImageId=a", true),
    ("DescribeAvailabilityZones", false),
    ("DescribeImages", false),
    ("DescribeInstanceStatus", false),
    ("DescribeInstanceTypes", false),
    ("DescribeInstances", false),
    ("DescribeKeyPairs", false),
    ("DescribeRegions", false),
    ("DescribeTags", false),
    ("DescribeVolumes", false),
    ("DetachVolume&VolumeId=a", true),
    ("GetConsoleOutput&InstanceId=a", false),
    ("ImportKeyPair&KeyName=a&PublicKeyMaterial=YQ%3D%3D", true),
    ("RebootInstances&InstanceId.1=a", true),
    ("RunInstances&ImageId=a&MinCount=1&MaxCount=1", true),
    ("StartInstances&InstanceId.1=a", true),
    ("StopInstances&InstanceId.1=a", true),
    ("TerminateInstances&InstanceId.1=a", true),
];

#[tokio::test(flavor = "multi_thread")]
async fn rejects_bad_credentials_and_writes_with_read_only_key() {
    let fixture = Ec2Fixture::start().await;
    for (action, is_write) in ACTIONS {
        let body = format!("Action={action}&Version=2016-11-15");
        for bad_credentials in [("PKeve", "guessed"), ("PKnobody", "guessed")] {
            let (status, response) = fixture.send(bad_credentials, &body).await;
            assert_eq!((status, text(&response, "Code").as_str()), (StatusCode::UNAUTHORIZED, "AuthFailure"));
        }
        let dry_run = format!("{body}&DryRun=true");
        let expected = if is_write { "UnauthorizedOperation" } else { "DryRunOperation" };
        assert_eq!(fixture.error_code("PKvic", &dry_run).await, expected, "{action}");
        assert_eq!(fixture.error_code("PKeve", &dry_run).await, "DryRunOperation", "{action}");
    }
    let unsigned = http::Request::post("/").header("host", HOST).body(Body::from("Action=DescribeInstances"));
    let (status, response) = fixture.send_raw(unsigned.unwrap()).await;
    assert_eq!((status, text(&response, "Code").as_str()), (StatusCode::UNAUTHORIZED, "AuthFailure"));
    assert_eq!(fixture.error_code("PKeve", "Action=CreateVpc").await, "InvalidAction");
    assert_eq!(
        fixture.error_code("PKeve", "Action=DescribeRegions&Colour=red").await,
        "UnsupportedOperation"
    );
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_projects_volumes_are_not_found() {
    let fixture = Ec2Fixture::start().await;
    let volume = fixture.call("PKeve", "Action=CreateVolume&Size=1&AvailabilityZone=default").await;
    let volume = text(&volume, "volumeId");
    assert!(fixture.call("PKmax", "Action=DescribeVolumes").await.contains("<volumeSet></volumeSet>"));
    for action in ["DescribeVolumes&VolumeId.1", "DeleteVolume&VolumeId", "DetachVolume&VolumeId"] {
        assert_eq!(
            fixture.error_code("PKmax", &format!("Action={action}={volume}")).await,
            "InvalidVolume.NotFound"
        );
    }
    assert_eq!(text(&fixture.call("PKvic", "Action=DescribeVolumes").await, "volumeId"), volume);
    fixture.stop().await;
}
