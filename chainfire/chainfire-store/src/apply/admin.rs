//! Applies alarm and member attribute commands.

use chainfire_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, alarm_request::AlarmAction,
};
use prost::Message as _;

use super::{ApplyContext, ApplyResult};
use crate::{
    internal::{Caller, MemberAttributes, outcome::Outcome},
    number::header,
    refusal::{REQUEST_TOO_LARGE, TOO_MANY_REQUESTS},
    rows,
};

/// Maximum number of member records, including those of removed members that have not been deleted.
pub(crate) const MEMBERS_MAX: usize = 1_000;
const ALARMS_MAX: usize = 2 * MEMBERS_MAX;
/// Maximum encoded size of a member's attributes.
const MEMBER_BYTES_MAX: usize = 16 << 10;

impl ApplyContext<'_, '_> {
    /// Nodes may raise alarms without a user. A user must be an administrator.
    pub(super) fn alarm(&mut self, caller: &Caller, request: &AlarmRequest) -> ApplyResult {
        if !caller.user.is_empty() {
            self.auth.may_administer(caller)?;
        }
        let alarm = AlarmMember { member_id: request.member_id, alarm: request.alarm };
        let alarms = match request.action() {
            AlarmAction::Get => self.active_alarms(request.alarm()),
            AlarmAction::Activate => self.activate_alarm(alarm)?,
            AlarmAction::Deactivate => self.deactivate_alarm(alarm),
        };
        Ok(Outcome::Alarm(AlarmResponse { header: header(self.revision()), alarms }))
    }

    fn active_alarms(&self, kind: AlarmType) -> Vec<AlarmMember> {
        let alarms = self.settings.alarms.iter().copied();
        alarms.filter(|alarm| kind == AlarmType::None || alarm.alarm() == kind).collect()
    }

    fn activate_alarm(&mut self, alarm: AlarmMember) -> Result<Vec<AlarmMember>, crate::StoreError> {
        if !self.settings.alarms.contains(&alarm) {
            if self.settings.alarms.len() >= ALARMS_MAX {
                return Err(TOO_MANY_REQUESTS.into());
            }
            self.settings.alarms.push(alarm);
            self.save_settings();
        }
        Ok(vec![alarm])
    }

    fn deactivate_alarm(&mut self, alarm: AlarmMember) -> Vec<AlarmMember> {
        let old_len = self.settings.alarms.len();
        self.settings.alarms.retain(|active| *active != alarm);
        if self.settings.alarms.len() == old_len {
            return Vec::new();
        }
        self.save_settings();
        vec![alarm]
    }

    pub(super) fn member(&mut self, member: &MemberAttributes) -> ApplyResult {
        let row = rows::member(member.id);
        let encoded = member.encode_to_vec();
        if encoded.len() > MEMBER_BYTES_MAX {
            return Err(REQUEST_TOO_LARGE.into());
        }
        if self.transaction.aux(self.keys, &row)?.is_none() {
            let (start, end) = rows::members();
            if self.transaction.aux_rows(self.keys, &start, &end, MEMBERS_MAX)?.len() >= MEMBERS_MAX {
                return Err(TOO_MANY_REQUESTS.into());
            }
        }
        self.transaction.put_aux(self.keys, &row, encoded);
        Ok(self.done())
    }

    /// Also clears the member's alarms, which would otherwise stay active forever.
    pub(super) fn forget_member(&mut self, id: u64) -> ApplyResult {
        self.transaction.delete_aux(self.keys, &rows::member(id));
        self.settings.alarms.retain(|alarm| alarm.member_id != id);
        self.save_settings();
        Ok(self.done())
    }
}
