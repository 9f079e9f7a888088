//! The times at which a schedule with a time of day is due.

use jiff::{Timestamp, ToSpan as _, civil::Time, tz::TimeZone};
use photon_join_proto::cloud::BackupSchedule;
use photon_runtime::advice::invalid_request;
use tonic::Status;

const DAY_S: u64 = 86_400;

/// A local time that recurs after a number of days.
#[derive(Debug)]
#[non_exhaustive]
pub struct TimeOfDay {
    time: Time,
    zone: TimeZone,
    days: i64,
}

impl TimeOfDay {
    /// Returns `None` for a schedule without a time of day.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the time, the zone or the interval is not accepted.
    pub fn parse(schedule: &BackupSchedule) -> Result<Option<Self>, Status> {
        let BackupSchedule { at, time_zone, every_s, .. } = schedule;
        if at.is_empty() && time_zone.is_empty() {
            return Ok(None);
        }
        let time = Time::strptime("%H:%M", at).ok().filter(|_| at.len() <= 5);
        let time = time.ok_or_else(|| invalid_request("at", "the time of day must be 00:00 to 23:59"))?;
        if !every_s.is_multiple_of(DAY_S) {
            return Err(invalid_request("every_s", "a time of day needs an interval of whole days"));
        }
        let unknown = "the time zone must be a name in this node's tzdata, such as Europe/Berlin";
        let zone = match time_zone.as_str() {
            "" | "UTC" => TimeZone::UTC,
            name => TimeZone::get(name).map_err(|_unknown| invalid_request("time_zone", unknown))?,
        };
        Ok(Some(Self { time, zone, days: (every_s / DAY_S).cast_signed() }))
    }

    /// Returns when the backup after one that finished at `unix_ms` is due.
    ///
    /// When daylight saving time skips the time, it moves by the length of the gap. A repeated time counts once.
    pub fn next_unix_ms(&self, unix_ms: u64) -> Option<u64> {
        let finished = Timestamp::from_millisecond(unix_ms.try_into().ok()?).ok()?;
        let date = self.zone.to_datetime(finished).date();
        let after_days = |days: i64| {
            let date = date.checked_add(days.days()).ok()?;
            self.zone.to_timestamp(date.to_datetime(self.time)).ok()
        };
        let is_early = finished < after_days(0)?;
        after_days(self.days - i64::from(is_early))?.as_millisecond().try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_day_has_one_backup_across_daylight_saving_time() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let unix_ms = |text: &str| text.parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned();
        for (days, finished, next) in [
            (1, "2027-01-05T01:00+01", "2027-01-05T02:30+01"),
            (1, "2027-01-05T02:30+01", "2027-01-06T02:30+01"),
            (7, "2027-01-05T09:00+01", "2027-01-12T02:30+01"),
            (7, "2027-01-06T01:00+01", "2027-01-12T02:30+01"),
            (1, "2027-03-27T02:31+01", "2027-03-28T03:30+02"),
            (1, "2027-03-28T03:31+02", "2027-03-29T02:30+02"),
            (1, "2027-10-30T02:31+02", "2027-10-31T02:30+02"),
            (1, "2027-10-31T02:10+01", "2027-11-01T02:30+01"),
        ] {
            let time = TimeOfDay { time: Time::constant(2, 30, 0, 0), zone: zone.clone(), days };
            assert_eq!(time.next_unix_ms(unix_ms(finished)), Some(unix_ms(next)), "{finished}");
        }
    }

    #[test]
    fn invalid_time_zone_or_interval_is_rejected() {
        for (at, time_zone, every_s, is_valid) in [
            ("2:30", "", DAY_S, true),
            ("24:00", "", DAY_S, false),
            ("", "UTC", DAY_S, false),
            ("02:30", "../../etc/localtime", DAY_S, false),
            ("02:30", "UTC", 3_600, false),
        ] {
            let schedule =
                BackupSchedule { at: at.into(), time_zone: time_zone.into(), every_s, ..Default::default() };
            assert_eq!(TimeOfDay::parse(&schedule).is_ok(), is_valid, "{schedule:?}");
        }
    }
}
