//! A persistent map: cloning is free, and a change copies only what it touches.
//!
//! They lie in sheets, in the order of their ids. Who changes one of them copies its sheet and the list of all sheets, and shares the others with
//! whoever has the things as they were. So what is new among thousands is found by a look at a few pointers.

use std::{cmp::Ordering, fmt, mem, ops::Index, slice, sync::Arc};

use uuid::Uuid;

// Released names.
#[doc(hidden)]
pub use self::{Chunk as Sheet, PersistentMap as Many};

/// Most things of a sheet.
const SHEET_MAX: usize = 64;

/// Things that follow each other, with their ids.
pub type Chunk<T> = Arc<Vec<(Uuid, Arc<T>)>>;

/// A thing that is not as it was: its id, as it was, and as it is.
pub type Change<'a, T> = (Uuid, Option<&'a Arc<T>>, Option<&'a Arc<T>>);

/// Things by their ids. Clones share them until one of them changes.
pub struct PersistentMap<T> {
    /// None of them is empty.
    sheets: Arc<Vec<Chunk<T>>>,
    count: usize,
}

/// Goes through things with their ids.
#[derive(Debug)]
pub struct Iter<'a, T> {
    sheets: slice::Iter<'a, Chunk<T>>,
    /// Of the sheet that was begun.
    things: slice::Iter<'a, (Uuid, Arc<T>)>,
}

/// The same, but for sheets that are passed over.
struct Walk<'a, T> {
    sheets: &'a [Chunk<T>],
    /// The next one's place in the first sheet.
    place: usize,
}

impl<T> PersistentMap<T> {
    /// How many there are.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there is nothing.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether nothing has changed from one to the other, as far as that is known without looking at the things.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.sheets, &other.sheets) || (self.is_empty() && other.is_empty())
    }

    /// All things, a sheet at a time. One in which nothing has changed is the same object.
    pub fn sheets(&self) -> &[Chunk<T>] {
        &self.sheets
    }

    /// The sheet that has an id, or would have it.
    fn place(&self, id: &Uuid) -> usize {
        let begins_before = |sheet: &Chunk<T>| sheet.first().is_some_and(|(first, _)| first <= id);
        self.sheets.partition_point(begins_before).saturating_sub(1)
    }

    /// The sheet that has an id, and the place in it.
    fn find(&self, id: &Uuid) -> Option<(usize, usize)> {
        let place = self.place(id);
        let found = self.sheets.get(place)?.binary_search_by_key(id, |(id, _)| *id);
        Some((place, found.ok()?))
    }

    /// What has this id.
    pub fn get(&self, id: &Uuid) -> Option<&Arc<T>> {
        let (sheet, place) = self.find(id)?;
        self.sheets.get(sheet)?.get(place).map(|(_, thing)| thing)
    }

    /// The same, to be replaced.
    pub fn get_mut(&mut self, id: &Uuid) -> Option<&mut Arc<T>> {
        let (sheet, place) = self.find(id)?;
        let sheet = Arc::make_mut(&mut self.sheets).get_mut(sheet)?;
        Arc::make_mut(sheet).get_mut(place).map(|(_, thing)| thing)
    }

    /// Whether anything has this id.
    pub fn contains_key(&self, id: &Uuid) -> bool {
        self.find(id).is_some()
    }

    /// Adds something, in place of what had the id before.
    pub fn insert(&mut self, id: Uuid, thing: Arc<T>) -> Option<Arc<T>> {
        if let Some(known) = self.get_mut(&id) {
            return Some(mem::replace(known, thing));
        }
        self.count += 1;
        let place = self.place(&id);
        let sheets = Arc::make_mut(&mut self.sheets);
        let Some(sheet) = sheets.get_mut(place) else {
            sheets.push(Arc::new(vec![(id, thing)]));
            return None;
        };
        let at = sheet.partition_point(|(other, _)| *other < id);
        if at == SHEET_MAX {
            // Ids that were made later are larger, so most things come behind all others. What is full stays as it is.
            sheets.insert(place + 1, Arc::new(vec![(id, thing)]));
            return None;
        }
        let things = Arc::make_mut(sheet);
        things.insert(at, (id, thing));
        if things.len() > SHEET_MAX {
            let rest = things.split_off(SHEET_MAX / 2);
            sheets.insert(place + 1, Arc::new(rest));
        }
        None
    }

    /// Takes something away.
    pub fn remove(&mut self, id: &Uuid) -> Option<Arc<T>> {
        let (sheet, place) = self.find(id)?;
        self.count -= 1;
        let sheets = Arc::make_mut(&mut self.sheets);
        let things = Arc::make_mut(sheets.get_mut(sheet)?);
        let (_, thing) = things.remove(place);
        if things.is_empty() {
            drop(sheets.remove(sheet));
        }
        Some(thing)
    }

    /// All things with their ids, in the order of these.
    pub fn iter(&self) -> Iter<'_, T> {
        Iter { sheets: self.sheets.iter(), things: slice::Iter::default() }
    }

    /// All ids, in order.
    pub fn keys(&self) -> impl Iterator<Item = &Uuid> {
        self.iter().map(|(id, _)| id)
    }

    /// All things, in the order of their ids.
    pub fn values(&self) -> impl Iterator<Item = &Arc<T>> {
        self.iter().map(|(_, thing)| thing)
    }

    /// What is new, gone or another object `now`.
    pub fn changes<'a>(&'a self, now: &'a Self) -> Vec<Change<'a, T>> {
        let mut changes = Vec::new();
        let [mut before, mut now] = [self, now].map(|many| Walk { sheets: &many.sheets, place: 0 });
        loop {
            if let (Some(old), Some(new)) = (before.sheet(), now.sheet())
                && Arc::ptr_eq(old, new)
            {
                before.pass();
                now.pass();
                continue;
            }
            let order = match (before.peek(), now.peek()) {
                (Some((old, _)), Some((new, _))) => old.cmp(new),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return changes,
            };
            let old = if order.is_le() { before.step() } else { None };
            let new = if order.is_ge() { now.step() } else { None };
            match (old, new) {
                (Some((_, old)), Some((_, new))) if Arc::ptr_eq(old, new) => {}
                _ => changes.extend(
                    old.or(new)
                        .map(|(id, _)| (*id, old.map(|(_, thing)| thing), new.map(|(_, thing)| thing))),
                ),
            }
        }
    }
}

impl<'a, T> Walk<'a, T> {
    /// The next sheet, if it was not begun.
    fn sheet(&self) -> Option<&'a Chunk<T>> {
        self.sheets.first().filter(|_| self.place == 0)
    }

    fn pass(&mut self) {
        *self = Self { sheets: self.sheets.get(1..).unwrap_or_default(), place: 0 };
    }

    fn peek(&self) -> Option<&'a (Uuid, Arc<T>)> {
        self.sheets.first()?.get(self.place)
    }

    fn step(&mut self) -> Option<&'a (Uuid, Arc<T>)> {
        let next = self.peek();
        self.place += 1;
        if self.peek().is_none() {
            self.pass();
        }
        next
    }
}

impl<T> Clone for PersistentMap<T> {
    fn clone(&self) -> Self {
        Self { sheets: Arc::clone(&self.sheets), count: self.count }
    }
}

impl<T> Default for PersistentMap<T> {
    fn default() -> Self {
        Self { sheets: Arc::default(), count: 0 }
    }
}

impl<T: fmt::Debug> fmt::Debug for PersistentMap<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<T: PartialEq> PartialEq for PersistentMap<T> {
    fn eq(&self, other: &Self) -> bool {
        self.count == other.count && self.changes(other).iter().all(|(_, one, other)| one == other)
    }
}

impl<T: Eq> Eq for PersistentMap<T> {}

impl<'a, T> Iterator for Iter<'a, T> {
    type Item = (&'a Uuid, &'a Arc<T>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((id, thing)) = self.things.next() {
                return Some((id, thing));
            }
            self.things = self.sheets.next()?.iter();
        }
    }
}

impl<'a, T> IntoIterator for &'a PersistentMap<T> {
    type Item = (&'a Uuid, &'a Arc<T>);
    type IntoIter = Iter<'a, T>;

    fn into_iter(self) -> Iter<'a, T> {
        self.iter()
    }
}

impl<T> FromIterator<(Uuid, Arc<T>)> for PersistentMap<T> {
    fn from_iter<I: IntoIterator<Item = (Uuid, Arc<T>)>>(things: I) -> Self {
        let mut many = Self::default();
        things.into_iter().for_each(|(id, thing)| drop(many.insert(id, thing)));
        many
    }
}

impl<T> Index<&Uuid> for PersistentMap<T> {
    type Output = Arc<T>;

    #[expect(clippy::expect_used, reason = "whoever may be wrong asks by `get`, as with maps")]
    fn index(&self, id: &Uuid) -> &Arc<T> {
        self.get(id).expect("nothing has the id")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn many_things_are_a_map_that_knows_what_has_changed() {
        let mut dice = StdRng::seed_from_u64(17);
        let (mut many, mut map) = (PersistentMap::default(), BTreeMap::new());
        for round in 0..300 {
            let before = (many.clone(), map.clone());
            for _ in 0..dice.random_range(0..20) {
                let id = Uuid::from_u128(dice.random_range(0..900));
                if dice.random_range(0..3) == 0 {
                    assert_eq!(many.remove(&id), map.remove(&id));
                } else {
                    let thing = Arc::new(dice.random_range(0..3_u8));
                    assert_eq!(many.insert(id, Arc::clone(&thing)), map.insert(id, thing));
                }
            }
            assert!(many.iter().eq(&map) && many.len() == map.len(), "{round}");
            assert!((0..900).map(Uuid::from_u128).all(|id| many.get(&id) == map.get(&id)), "{round}");
            let changes = before.0.changes(&many);
            let is_same = |id: &Uuid| match (before.1.get(id), map.get(id)) {
                (Some(old), Some(new)) => Arc::ptr_eq(old, new),
                (old, new) => old.is_none() && new.is_none(),
            };
            let expected = (0..900).map(Uuid::from_u128).filter(|id| !is_same(id));
            assert!(changes.iter().map(|(id, _, _)| *id).eq(expected), "{round}");
            assert!(changes.iter().all(|(id, old, new)| (*old, *new) == (before.1.get(id), map.get(id))));
            assert_eq!(before.0 == many, before.1 == map, "{round}");
        }
        assert!(many.sheets().len() > 3);
    }

    #[test]
    fn change_of_one_leaves_the_sheets_of_the_others_as_they_are() {
        let mut many: PersistentMap<u128> =
            (0..1_000).map(|id| (Uuid::from_u128(id), Arc::new(id))).collect();
        assert_eq!(many.sheets().len(), 16);
        let before = many.clone();
        assert!(many.is(&before));
        many.insert(Uuid::from_u128(500), Arc::new(0));
        many.insert(Uuid::from_u128(1_000), Arc::new(0));
        let changed = many.sheets().iter().zip(before.sheets()).filter(|(new, old)| !Arc::ptr_eq(new, old));
        assert_eq!(changed.count(), 2);
        assert!(!many.is(&before) && *before[&Uuid::from_u128(500)] == 500);
    }
}
