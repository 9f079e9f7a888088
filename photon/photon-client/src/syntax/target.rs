//! The command-line syntax for members: an address, a host name, a guest or a bucket.

use std::{fmt, net::SocketAddr};

use fiberlb_proto::v1::{Member, MemberGroup, MemberHost, MemberSpec, PoolSpec};

use super::port;
use crate::failure::Misuse;

/// A member, or a group of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// An address that the nodes reach by their own routes.
    Address(SocketAddr),
    /// An address in a subnet of PrismNET.
    InSubnet(SocketAddr, String),
    /// An instance's first port.
    Instance(String, u16),
    /// A port of PrismNET.
    Port(String, u16),
    /// The instances of a placement group.
    Group(String, u16),
    /// The addresses of a host name.
    Host(String, u16),
    /// The objects of a bucket.
    Bucket(String),
}

impl Target {
    /// Reads `ADDRESS:PORT`, `HOST:PORT`, `ADDRESS:PORT@SUBNET`, `instance:NAME:PORT`, `port:NAME:PORT`,
    /// `group:NAME:PORT` or `bucket:NAME`. `app:NAME:PORT` is that application's instance.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (kind, rest) = text.split_once(':').unwrap_or_default();
        let variant = match (kind.to_ascii_lowercase().as_str(), text.split_once('@')) {
            ("instance", _) => Self::Instance,
            // With only a port, it is the host of that name.
            ("app", _) if rest.contains(':') => Self::Instance,
            ("port", _) => Self::Port,
            ("group", _) => Self::Group,
            ("bucket", _) if rest.is_empty() || rest.contains([':', '/']) => {
                return Err("expected only the name of a bucket, such as bucket:www");
            }
            // With a port, it is the host of that name.
            ("bucket", _) if rest.parse::<u16>().is_err() => {
                return Ok(Self::Bucket(rest.to_ascii_lowercase()));
            }
            (_, Some((_, ""))) => return Err("the subnet is missing, as in 10.0.0.5:8080@shop"),
            (_, Some((address, subnet))) => {
                return Ok(Self::InSubnet(port::member(address)?, subnet.to_owned()));
            }
            (_, None) if port::is_host_name(text.rsplit_once(':').map_or(text, |(host, _)| host)) => {
                let port =
                    rest.parse().ok().filter(|port| *port > 0).ok_or(
                        "expected a host name and a port from 1 to 65535, such as app.example.org:8080",
                    )?;
                return Ok(Self::Host(kind.trim_end_matches('.').to_ascii_lowercase(), port));
            }
            (_, None) => return port::member(text).map(Self::Address),
        };
        match rest.rsplit_once(':').map(|(name, port)| (name, port.parse())) {
            Some((name, Ok(port @ 1..))) if !name.is_empty() => Ok(variant(name.to_owned(), port)),
            _ => Err("expected a name and a port from 1 to 65535, such as instance:web-1:80 or group:web:80"),
        }
    }

    /// Returns the member spec, or `None` for a group, host name or bucket.
    pub fn member(&self) -> Option<MemberSpec> {
        let with_port = |port: u16| MemberSpec { protocol_port: Some(port.into()), ..MemberSpec::default() };
        let with_address = |address: SocketAddr| MemberSpec {
            address: Some(address.ip().to_string()),
            ..with_port(address.port())
        };
        Some(match self.clone() {
            Self::Address(address) => with_address(address),
            Self::InSubnet(address, subnet) => MemberSpec { subnet, ..with_address(address) },
            Self::Instance(instance, number) => MemberSpec { instance, ..with_port(number) },
            Self::Port(port, number) => MemberSpec { port, ..with_port(number) },
            Self::Group(..) | Self::Host(..) | Self::Bucket(_) => return None,
        })
    }

    /// Returns the API message if this is a group.
    pub fn group(&self) -> Option<MemberGroup> {
        let Self::Group(group, port) = self.clone() else { return None };
        Some(MemberGroup { group, protocol_port: port.into() })
    }

    /// Returns the API message if this is a host name.
    pub fn host(&self) -> Option<MemberHost> {
        let Self::Host(host, port) = self.clone() else { return None };
        Some(MemberHost { host, protocol_port: port.into() })
    }

    /// Returns the name if this is a bucket.
    pub fn bucket(&self) -> Option<&str> {
        let Self::Bucket(name) = self else { return None };
        Some(name)
    }

    /// Whether this is the guest or host name that a member was added as.
    pub fn matches(&self, member: &Member) -> bool {
        if let Self::Host(name, port) = self {
            return member.host == *name && member.protocol_port == u32::from(*port);
        }
        let (Self::Instance(name, port) | Self::Port(name, port)) = self else { return false };
        let names = [&member.name, &member.port_id, &member.instance_name, &member.instance_id];
        names.contains(&name) && member.protocol_port == u32::from(*port)
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => write!(f, "{address}"),
            Self::InSubnet(address, subnet) => write!(f, "{address}@{subnet}"),
            Self::Instance(name, port) => write!(f, "instance:{name}:{port}"),
            Self::Port(name, port) => write!(f, "port:{name}:{port}"),
            Self::Host(name, port) => write!(f, "{name}:{port}"),
            Self::Group(name, port) => write!(f, "group:{name}:{port}"),
            Self::Bucket(name) => write!(f, "bucket:{name}"),
        }
    }
}

/// Fails if a member is repeated, or if a bucket is not the only one.
pub fn ensure_compatible(targets: &[Target]) -> anyhow::Result<()> {
    port::ensure_unique(targets)?;
    match targets.iter().find(|target| target.bucket().is_some()) {
        Some(bucket) if targets.len() > 1 => Err(Misuse(format!("{bucket} must be the only member")).into()),
        _ => Ok(()),
    }
}

/// A pool with these members, and nothing else set.
pub fn pool(targets: &[Target]) -> PoolSpec {
    PoolSpec {
        members: targets.iter().filter_map(Target::member).collect(),
        add_hosts: targets.iter().filter_map(Target::host).collect(),
        add_groups: targets.iter().filter_map(Target::group).collect(),
        bucket: targets.iter().find_map(Target::bucket).unwrap_or_default().to_owned(),
        ..PoolSpec::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn app_is_an_instance_unless_it_is_a_host_name() {
        assert_eq!(Target::parse("app:blog:80"), Ok(Target::Instance("blog".to_owned(), 80)));
        assert_eq!(Target::parse("app:80"), Ok(Target::Host("app".to_owned(), 80)));
    }

    #[test]
    fn all_forms_round_trip() {
        for text in [
            "10.0.0.5:80",
            "[fd00::5]:80",
            "10.0.0.5:80@shop",
            "app.example:80",
            "instance:web:80",
            "port:a:b@c:1",
            "group:web:65535",
        ] {
            assert_eq!(Target::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(Target::parse("Group:Web:80"), Ok(Target::Group("Web".to_owned(), 80)));
    }

    #[test]
    fn incomplete_targets_are_rejected() {
        for text in [
            "",
            "web",
            "web:0",
            "group:web",
            "group::80",
            "port:web:0",
            "instance:web:65536",
            "10.0.0.5:80@",
            "10.0.0.5@shop",
        ] {
            assert!(Target::parse(text).is_err(), "{text}");
        }
    }
}
