//! EC2 instance metadata, consistent with what the API shows to owners. Pure.

use plasmavmc_proto::v1::Ec2Guest;
use uuid::Uuid;

use super::{ids, types, zones};
use crate::{api::wire, config::Config, plan::Instance};

/// The zone and region of this node's instances.
#[derive(Debug, Clone, Default)]
pub(crate) struct InstanceLocation {
    zone: String,
    region: String,
}

impl InstanceLocation {
    /// The region is empty if the EC2 API is disabled.
    pub(crate) fn new(config: &Config) -> Self {
        let zone = config.node.as_ref().map_or("", |node| node.zone.as_str());
        let region = config.ec2.as_ref().map(|ec2| ec2.region.clone());
        Self { zone: zones::ec2_name(zone).to_owned(), region: region.unwrap_or_default() }
    }

    /// Returns the EC2 metadata of a local instance owned by `account`.
    pub(in crate::api) fn metadata(&self, instance: &Instance, account: String) -> Ec2Guest {
        let record = instance.record();
        let ec2_id = |kind, id: Uuid| ids::to_ec2(kind, &id.to_string());
        Ec2Guest {
            // Under another ID, a guest that reads only this service would run its user data again.
            instance_id: ec2_id(ids::INSTANCE, record.first_boot.id_in_guest(instance.id)),
            reservation_id: ec2_id(ids::RESERVATION, instance.id),
            image_id: record.image.map(|image| ec2_id(ids::IMAGE, image)).unwrap_or_default(),
            instance_type: types::name(record.cpus, record.memory_mib),
            availability_zone: self.zone.clone(),
            region: self.region.clone(),
            account_id: account,
            launch_time: ids::timestamp(wire::to_i64(record.stamp.created_unix_ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        config::{Ec2Config, NodeConfig},
        metadata::{
            keys::Kind,
            records::{InstanceRecord, Stamp},
        },
        plan::examples::{self, PlanFixture},
    };

    #[test]
    fn metadata_uses_same_ids_as_api() {
        let mut cloud = PlanFixture::new();
        let id = Uuid::from_u128(0x0193_f2b4);
        let stamp = Stamp { created_unix_ms: 1_500, ..Stamp::default() };
        let record =
            InstanceRecord { image: Some(id), memory_mib: 512, stamp, ..examples::instance(&[], &[]) };
        cloud.put(Kind::Instance, id, &record);
        let config = Config {
            node: Some(NodeConfig::default()),
            ec2: Some(Ec2Config::default()),
            ..Config::default()
        };
        let metadata =
            InstanceLocation::new(&config).metadata(&cloud.instance(id), "100000000001".to_owned());
        let expected = Ec2Guest {
            instance_id: "i-0000000000000000000000000193f2b4".to_owned(),
            reservation_id: "r-0000000000000000000000000193f2b4".to_owned(),
            image_id: "ami-0000000000000000000000000193f2b4".to_owned(),
            instance_type: "t2.nano".to_owned(),
            availability_zone: "default".to_owned(),
            region: "us-east-1".to_owned(),
            account_id: "100000000001".to_owned(),
            launch_time: "1970-01-01T00:00:01.000Z".to_owned(),
        };
        assert_eq!(metadata, expected);
        assert_eq!(InstanceLocation::new(&Config::default()).region, "");
    }
}
