//! The machines of the cloud, and the tokens that let new ones in.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use metadata_store::{StoreError, Version};

use super::{ATTEMPTS_MAX, Change, Editor, unix_ms};
use crate::{
    EditError, JoinError, Machine, MachineKeys, Newcomer, Ticket, name,
    records::{self, CountRecord, JoinTokenRecord, MachineRecord},
};

/// So many machines hold the data of FlareDB and ChainFire as soon as they join. Later ones stand by.
const VOTERS: usize = 3;
/// How many do at most. More would make every write slower, and none safer.
const VOTERS_MAX: usize = 5;
/// Keys of one machine: those of its processes, and what people have issued there.
const KEYS_MAX: usize = 1_000;
/// For so long it is told that a token has expired; then it is forgotten.
const TOLD_FOR: Duration = Duration::from_secs(24 * 3_600);
/// Tokens that are forgotten at once.
const FORGOTTEN_MAX: usize = 100;

impl Editor {
    /// All machines, in the order in which they came.
    ///
    /// # Errors
    /// [`EditError::Store`]
    pub async fn machines(&self) -> Result<Vec<Machine>, EditError> {
        let records = self.machine_records().await?.into_iter();
        Ok(records.map(|(number, record)| Machine::new(number, record)).collect())
    }

    /// What changes whenever a machine comes, goes or changes.
    ///
    /// # Errors
    /// [`EditError::Store`]
    pub async fn machines_version(&self) -> Result<Version, EditError> {
        Ok(self.read::<CountRecord>(records::JOINED).await?.unwrap_or_default().0)
    }

    /// Notes the machine on which the cloud was made, if there is none yet.
    ///
    /// # Errors
    /// [`EditError`]
    pub async fn create_first_machine(&self, newcomer: &Newcomer) -> Result<(), EditError> {
        name::check("name", &newcomer.name)?;
        if self.read::<CountRecord>(records::JOINED).await?.is_some() {
            return Ok(());
        }
        let mut change = Change::default();
        change.create(records::machine(1), &record(newcomer, true, ""))?;
        change.create(records::JOINED.to_owned(), &CountRecord { count: 1 })?;
        match self.0.commit(change.into()).await {
            // Somebody else has noted one at this moment.
            Ok(_) | Err(StoreError::Conflict(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Lets machines in that know the secret of this SHA-256, and forgets tokens that have expired long ago.
    ///
    /// # Errors
    /// [`EditError::Store`]
    pub async fn create_join_token(&self, secret_sha256: &str, ticket: Ticket) -> Result<(), EditError> {
        let now_ms = unix_ms();
        let expires_unix_ms = now_ms.saturating_add(millis(ticket.lifetime));
        let record = JoinTokenRecord { uses: ticket.uses, expires_unix_ms, voter: ticket.voter };
        let mut change = Change::default();
        change.create(records::join_token(secret_sha256), &record)?;
        for found in self.all(records::JOIN_TOKENS).await?.into_iter().take(FORGOTTEN_MAX) {
            let old: JoinTokenRecord = found.decode()?;
            if old.expires_unix_ms.saturating_add(millis(TOLD_FOR)) < now_ms {
                change.delete_along(found.key);
            }
        }
        self.0.commit(change.into()).await?;
        Ok(())
    }

    /// The join tokens that still let machines in, by the SHA-256 of their secrets, with what is left of each.
    ///
    /// # Errors
    /// [`EditError::Store`]
    pub async fn join_tokens(&self) -> Result<BTreeMap<String, Ticket>, EditError> {
        let mut valid = BTreeMap::new();
        for found in self.all(records::JOIN_TOKENS).await? {
            let JoinTokenRecord { uses, expires_unix_ms, voter } = found.decode()?;
            let lifetime = Duration::from_millis(expires_unix_ms.saturating_sub(unix_ms()));
            if uses > 0 && !lifetime.is_zero() {
                valid.insert(
                    found.key[records::JOIN_TOKENS.len()..].to_owned(),
                    Ticket { uses, lifetime, voter },
                );
            }
        }
        Ok(valid)
    }

    /// Ends a join token.
    ///
    /// # Errors
    /// [`EditError::Missing`], [`EditError::Store`]
    pub async fn revoke_join_token(&self, secret_sha256: &str) -> Result<(), EditError> {
        if !self.join_tokens().await?.contains_key(secret_sha256) {
            return Err(EditError::Missing { what: "token", name: secret_sha256.to_owned() });
        }
        let mut change = Change::default();
        change.delete_along(records::join_token(secret_sha256));
        Ok(self.0.commit(change.into()).await.map(drop)?)
    }

    /// Lets a machine in that knows the secret of this SHA-256, and returns it with all others. It may ask again, as its answer may
    /// have been lost.
    ///
    /// # Errors
    /// [`JoinError`]; nothing has changed then, unless the database did not answer.
    pub async fn join(
        &self,
        secret_sha256: &str,
        newcomer: &Newcomer,
    ) -> Result<(Machine, Vec<Machine>), JoinError> {
        name::check("name", &newcomer.name)?;
        for _ in 1..ATTEMPTS_MAX {
            match self.let_in(secret_sha256, newcomer).await {
                Err(JoinError::Edit(EditError::Store(StoreError::Conflict(_)))) => {}
                decided => return decided,
            }
        }
        self.let_in(secret_sha256, newcomer).await
    }

    async fn let_in(
        &self,
        secret_sha256: &str,
        newcomer: &Newcomer,
    ) -> Result<(Machine, Vec<Machine>), JoinError> {
        // It is read first: whatever changes after it changes it too.
        let (joined, CountRecord { count }) = self.read(records::JOINED).await?.unwrap_or_default();
        let key = records::join_token(secret_sha256);
        let found = self.read::<JoinTokenRecord>(&key).await?;
        let (version, token) = found.ok_or(JoinError::Unknown)?;
        let mut machines = self.machine_records().await?;
        let is_same = |(_, known): &(u64, MachineRecord)| is_again(known, secret_sha256, newcomer);
        let own = match machines.iter().position(is_same) {
            Some(at) => machines.remove(at),
            None => {
                check(token.uses, token.expires_unix_ms, newcomer, &machines)?;
                let voters = machines.iter().filter(|(_, machine)| machine.voter).count();
                let (number, voter) = (count + 1, token.voter && voters < VOTERS);
                let machine = MachineRecord { voter, ..record(newcomer, token.voter, secret_sha256) };
                let mut change = Change::default();
                let left = JoinTokenRecord { uses: token.uses - 1, ..token };
                change.replace(key, version, &left)?;
                change.replace(records::JOINED.to_owned(), joined, &CountRecord { count: number })?;
                change.create(records::machine(number), &machine)?;
                self.0.commit(change.into()).await?;
                (number, machine)
            }
        };
        let others = machines.into_iter().map(|(number, record)| Machine::new(number, record));
        Ok((Machine::new(own.0, own.1), others.collect()))
    }

    /// Names these keys as those of a machine, in place of what it had.
    ///
    /// # Errors
    /// [`EditError`]
    pub async fn set_machine_keys(&self, number: u64, keys: &MachineKeys) -> Result<(), EditError> {
        if keys.len() > KEYS_MAX {
            return Err(EditError::Full { what: "key", most: KEYS_MAX as u64 });
        }
        let is_meant = |machine: &Machine| machine.number == number;
        let named = number.to_string();
        let set = self.edit_machine(&named, is_meant, |machine, _others| {
            Ok(Some(MachineRecord { keys: keys.clone(), ..machine }))
        });
        set.await
    }

    /// Notes a machine's new address.
    ///
    /// # Errors
    /// [`EditError`]
    pub async fn set_machine_address(&self, number: u64, address: IpAddr) -> Result<(), EditError> {
        let is_meant = |machine: &Machine| machine.number == number;
        self.edit_machine(&number.to_string(), is_meant, |machine, _others| {
            Ok(Some(MachineRecord { address, ..machine }))
        })
        .await
    }

    /// Has a machine that stands by hold the data of FlareDB and ChainFire. The machine itself sees to the rest.
    ///
    /// # Errors
    /// [`EditError::NoVoter`] if its token did not allow it, [`EditError::Full`] if five do.
    pub async fn promote_machine(&self, machine: &Machine) -> Result<(), EditError> {
        let is_meant = |other: &Machine| other.number == machine.number;
        let promoted = self.edit_machine(&machine.name, is_meant, |machine, others| {
            if !machine.may_vote {
                return Err(EditError::NoVoter { name: machine.name });
            }
            if others.iter().filter(|(_, other)| other.voter).count() >= VOTERS_MAX {
                return Err(EditError::Full { what: "voter", most: VOTERS_MAX as u64 });
            }
            Ok(Some(MachineRecord { voter: true, ..machine }))
        });
        promoted.await
    }

    /// Forgets a machine, which is given by name or number. Its name and address are free afterwards, its number is not. If it was a voter,
    /// `successor` is one in its place by the same commit, if that stands by.
    ///
    /// # Errors
    /// [`EditError`]
    pub async fn remove_machine(&self, named: &str, successor: Option<u64>) -> Result<(), EditError> {
        let is_meant = |machine: &Machine| machine.is_called(named);
        let removed = self.edit_machine(named, is_meant, |machine, others| {
            let follows = others.iter_mut().find(|(number, _)| Some(*number) == successor);
            if let Some((_, successor)) = follows.filter(|(_, other)| machine.voter && other.may_vote) {
                successor.voter = true;
            }
            Ok(None)
        });
        removed.await
    }

    /// Replaces or deletes a machine's record, and changes those of others, as one commit that no other change of machines comes between.
    async fn edit_machine(
        &self,
        named: &str,
        is_meant: impl Fn(&Machine) -> bool,
        edit: impl Fn(MachineRecord, &mut [(u64, MachineRecord)]) -> Result<Option<MachineRecord>, EditError>,
    ) -> Result<(), EditError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (joined, count) = self.read::<CountRecord>(records::JOINED).await?.unwrap_or_default();
            let mut others = self.machine_records().await?;
            let at = others.iter().position(|(number, it)| is_meant(&Machine::new(*number, it.clone())));
            let at = at.ok_or_else(|| EditError::Missing { what: "node", name: named.to_owned() })?;
            let (number, machine) = others.remove(at);
            let before = others.clone();
            let mut change = Change::default();
            change.replace(records::JOINED.to_owned(), joined, &count)?;
            match edit(machine, &mut others)? {
                Some(machine) => change.put_along(records::machine(number), &machine)?,
                None => change.delete_along(records::machine(number)),
            }
            for (number, other) in others.iter().filter(|other| !before.contains(other)) {
                change.put_along(records::machine(*number), other)?;
            }
            match self.0.commit(change.into()).await {
                Err(StoreError::Conflict(_)) if attempts < ATTEMPTS_MAX => {}
                done => return Ok(done.map(drop)?),
            }
        }
    }

    async fn machine_records(&self) -> Result<Vec<(u64, MachineRecord)>, StoreError> {
        let mut machines = Vec::new();
        for found in self.all(records::MACHINES).await? {
            // There are no others below this prefix.
            let number = found.key[records::MACHINES.len()..].parse().unwrap_or_default();
            machines.push((number, found.decode()?));
        }
        machines.sort_by_key(|(number, _)| *number);
        Ok(machines)
    }
}

/// Whether a machine that was let in asks once more.
fn is_again(known: &MachineRecord, secret_sha256: &str, newcomer: &Newcomer) -> bool {
    let is_same = known.name == newcomer.name && known.address == newcomer.address;
    is_same && known.token == secret_sha256 && known.keys == newcomer.keys
}

/// Pure but for the clock: whether a token lets a machine in beside these.
fn check(
    uses: u32,
    expires_unix_ms: u64,
    newcomer: &Newcomer,
    machines: &[(u64, MachineRecord)],
) -> Result<(), JoinError> {
    if uses == 0 {
        return Err(JoinError::Used);
    }
    if expires_unix_ms <= unix_ms() {
        return Err(JoinError::Expired);
    }
    let Newcomer { name, address, .. } = newcomer;
    match machines.iter().find(|(_, other)| other.name == *name || other.address == *address) {
        Some((_, other)) if other.name == *name => Err(JoinError::Name(name.clone())),
        Some((_, other)) => Err(JoinError::Address { name: other.name.clone(), address: *address }),
        None => Ok(()),
    }
}

fn record(newcomer: &Newcomer, may_vote: bool, token: &str) -> MachineRecord {
    MachineRecord {
        name: newcomer.name.clone(),
        address: newcomer.address,
        voter: may_vote,
        may_vote,
        joined_unix_ms: unix_ms(),
        token: token.to_owned(),
        keys: newcomer.keys.clone(),
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
