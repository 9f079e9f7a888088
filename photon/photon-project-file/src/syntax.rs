//! The commands' syntaxes for values that several kinds have. Each pairs a command's parser with its inverse.

use std::net::IpAddr;

use anyhow::{Error, Result, ensure};
use ipnet::IpNet;
use photon_client::{
    size::parse_size,
    syntax::{duration, instance, network},
};
use serde_json::Value;

use crate::json::Json as _;

#[derive(Debug)]
pub(crate) struct Syntax {
    /// A value in its canonical spelling.
    pub(crate) example: &'static str,
    /// Returns the API's value.
    pub(crate) parse: fn(&str) -> Result<Value>,
    pub(crate) format: fn(&Value) -> String,
}

pub(crate) const MEMORY: Syntax = Syntax {
    example: "512M",
    parse: |text| Ok(instance::memory(text).map_err(Error::msg)?.into()),
    format: |mib| size(mib.number() << 20),
};

pub(crate) const DISK: Syntax = Syntax {
    example: "20G",
    parse: |text| Ok(instance::disk(text).map_err(Error::msg)?.into()),
    format: |bytes| size(bytes.number()),
};

pub(crate) const SIZE: Syntax = Syntax {
    example: "64M",
    parse: |text| Ok(parse_size(text)?.into()),
    format: |bytes| size(bytes.number()),
};

pub(crate) const MILLISECONDS: Syntax = Syntax {
    example: "30s",
    parse: |text| Ok(duration::milliseconds(with_unit(text)?).map_err(Error::msg)?.into()),
    format: |ms| time(ms.number()),
};

pub(crate) const SECONDS: Syntax = Syntax {
    example: "10m",
    parse: |text| Ok(duration::seconds::<u32>(with_unit(text)?).map_err(Error::msg)?.into()),
    format: |seconds| time(seconds.number().saturating_mul(1_000)),
};

pub(crate) const DAYS: Syntax = Syntax {
    example: "30d",
    parse: |text| Ok(duration::days(with_unit(text)?).map_err(Error::msg)?.into()),
    format: |days| format!("{days}d"),
};

pub(crate) const ADDRESS: Syntax = Syntax {
    example: "10.0.0.5",
    parse: |text| Ok(network::address(text).map_err(Error::msg)?.into()),
    format: |value| address(value.text()),
};

pub(crate) const CIDR: Syntax = Syntax {
    example: "10.0.0.0/24",
    parse: |text| Ok(network::cidr(text).map_err(Error::msg)?.into()),
    format: |value| address(value.text()),
};

pub(crate) const HOST: Syntax =
    Syntax { example: "shop.example.org", parse: |text| Ok(text.into()), format: |value| host(value.text()) };

fn with_unit(text: &str) -> Result<&str> {
    ensure!(
        !text.parse::<u64>().is_ok_and(|count| count > 0),
        "{text} has no unit; expected ms, s, m, h or d"
    );
    Ok(text)
}

pub(crate) fn size(bytes: u64) -> String {
    in_largest_unit(bytes, &[(1 << 40, "T"), (1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K"), (1, "B")])
}

pub(crate) fn time(ms: u64) -> String {
    in_largest_unit(ms, &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s"), (1, "ms")])
}

fn in_largest_unit(amount: u64, units: &[(u64, &str)]) -> String {
    let unit = units.iter().find(|(size, _)| amount > 0 && amount.is_multiple_of(*size));
    unit.map_or_else(|| "0".to_owned(), |(size, suffix)| format!("{}{suffix}", amount / size))
}

/// Returns the canonical spelling of an address or a prefix. Other text is unchanged.
pub(crate) fn address(text: &str) -> String {
    match (text.parse::<IpAddr>(), text.parse::<IpNet>()) {
        (Ok(address), _) => address.to_string(),
        (_, Ok(prefix)) => prefix.to_string(),
        _ => text.to_owned(),
    }
}

pub(crate) fn host(text: &str) -> String {
    text.trim_end_matches('.').to_ascii_lowercase()
}
