//! EC2 instance metadata, consistent with what the API shows to owners. Pure.

use plasmavmc_proto::v1::Ec2Guest;
use uuid::Uuid;

use super::{ids, types, zones};
use crate::{api::wire, config::Config, plan::Instance};

/// Where the instances of this machine are.
#[derive(Debug, Clone, Default)]
pub(crate) struct InstanceLocation {
    zone: String,
    region: String,
}

impl InstanceLocation {
    /// Where EC2's API is not spoken, there is no region.
    pub(crate) fn new(config: &Config) -> Self {
        let zone = config.node.as_ref().map_or("", |node| node.zone.as_str());
        let region = config.ec2.as_ref().map(|ec2| ec2.region.clone());
        Self { zone: zones::called(zone).to_owned(), region: region.unwrap_or_default() }
    }

    /// An instance here, whose project has this number.
    pub(in crate::api) fn words(&self, instance: &Instance, account: String) -> Ec2Guest {
        let (record, shown) = (instance.record(), |kind, id: Uuid| ids::shown(kind, &id.to_string()));
        Ec2Guest {
            instance_id: shown(ids::INSTANCE, instance.id),
            reservation_id: shown(ids::RESERVATION, instance.id),
            image_id: record.image.map(|image| shown(ids::IMAGE, image)).unwrap_or_default(),
            instance_type: types::name(record.cpus, record.memory_mib),
            availability_zone: self.zone.clone(),
            region: self.region.clone(),
            account_id: account,
            launch_time: ids::time(wire::signed(record.stamp.created_unix_ms)),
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
        plan::examples::{self, Cloud},
    };

    #[test]
    fn guest_is_told_the_ids_by_which_its_owner_finds_it() {
        let (mut cloud, id) = (Cloud::new(), Uuid::from_u128(0x0193_f2b4));
        let stamp = Stamp { created_unix_ms: 1_500, ..Stamp::default() };
        let record =
            InstanceRecord { image: Some(id), memory_mib: 512, stamp, ..examples::instance(&[], &[]) };
        cloud.put(Kind::Instance, id, &record);
        let config = Config {
            node: Some(NodeConfig::default()),
            ec2: Some(Ec2Config::default()),
            ..Config::default()
        };
        let words = InstanceLocation::new(&config).words(&cloud.instance(id), "100000000001".to_owned());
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
        assert_eq!(words, expected);
        assert_eq!(InstanceLocation::new(&Config::default()).region, "");
    }
}
