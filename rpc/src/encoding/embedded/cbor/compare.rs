//! Finds what one encoded value has and another one lacks, in linear time.
//!
//! A set or a map writes its parts in another order each time, so parts cannot be paired. Instead, each value is taken as a multiset of
//! [`Fact`]s, one for each item: the nearest key, and what JSON would show of the item without its parts. Something is lost exactly if a
//! fact occurs less often in the second value. That does not depend on any order. Places then serve only to tell which occurrences of
//! such a fact are the lost ones.
//!
//! A default that the second value has gained in one map can stand in for the same field that another map has lost. [`is_same`] therefore
//! also compares each map as a whole, and [`misplaced`] names the fields for which that may have happened.
//!
//! Facts are compared by hashes of 64 bits with fixed keys. A sender who builds a collision hides only the loss of its own data.

use std::hash::BuildHasher as _;

use foldhash::{HashMap, HashSet};
use rustc_hash::FxBuildHasher;

use super::{
    super::meter::charge_bytes,
    head::{DEFAULT, SOME, is_blank, is_widened},
    scan::{Item, MAX_LEVELS, Result, Scanner, deeper},
    view::{BYTE_STRINGS, Extras, SCALAR_KEYS, SOMES},
};

/// A part of the first value that the second one lacks.
pub(super) enum Loss<'a> {
    /// The second value has no such field.
    Missing(Field<'a>),
    /// The second value has something else, in this field if there is one.
    Changed(Option<Field<'a>>),
    /// An extra has become what it is in JSON, or has gone. This is also reported where other losses are excused.
    Extra(Extra<'a>),
}

pub(super) struct Extra<'a> {
    pub(super) kind: Extras,
    pub(super) at: usize,
    pub(super) scope: Scope<'a>,
}

/// What lies around an item.
#[derive(Clone, Copy, Default)]
pub(super) struct Scope<'a> {
    /// The innermost field.
    pub(super) field: Option<Field<'a>>,
    /// The outermost field that is missing.
    pub(super) missing: Option<Field<'a>>,
    /// Whether the item is part of a field that may be skipped, or of an item that was reported as changed.
    pub(super) is_excused: bool,
}

/// An entry of a map whose key JSON can have.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    key: Scanner<'a>,
    pub(super) value: Scanner<'a>,
    /// Hashes of the place of the map, of the key, and of the value without its parts.
    pub(super) parent: u64,
    pub(super) name: u64,
    pub(super) content: u64,
    /// Hash of what selects the variant of an enum: the key of the map, and the text of its first entry.
    pub(super) context: u64,
}

impl Field<'_> {
    pub(super) fn key_text(mut self) -> String {
        let key = self.key.item().ok();
        let text = key.as_ref().and_then(Item::text);
        format!("{:.60}", text.unwrap_or_default())
    }

    /// Returns whether the writer of a stored value has marked the field as having its default.
    pub(super) fn is_default(self) -> bool {
        self.key.rest.starts_with(&DEFAULT)
    }

    /// Returns the kind of the value in JSON, or `None` for `null`, which can stand for any kind.
    pub(super) fn kind(mut self) -> Option<u8> {
        Some(match self.value.item().ok()? {
            Item::Null | Item::Some => return None,
            Item::Bool(_) => b'b',
            Item::Text(_) => b't',
            Item::Bytes(_) | Item::List(_) => b'l',
            Item::Map(_) => b'm',
            _ => b'n',
        })
    }

    pub(super) fn is_unset(mut self) -> bool {
        self.value.peek().is_ok() && is_blank(self.value.rest) && !is_widened(self.key.rest)
    }
}

/// Returns whether two values have the same facts. Needs no memory.
pub(super) fn is_same(one: &[u8], other: &[u8]) -> Result<bool> {
    if one == other {
        return Ok(true);
    }
    // Most values differ only in their marks.
    let (mut ones, mut others) = (Scanner::new(one), Scanner::new(other));
    while matches!((ones.item(), others.item()), (Ok(one), Ok(other)) if one == other) {
        if ones.at() + others.at() == 0 {
            return Ok(true);
        }
    }
    Ok(balance(one, other, true)? == [0; GROUPS])
}

/// Reports the fields of `first` that the map at the same place in `second` lacks. That includes innocent ones within a set.
pub(super) fn misplaced<'a>(
    first: &'a [u8],
    second: &[u8],
    report: &mut dyn FnMut(Field<'a>),
) -> Result<()> {
    // A field that holds something else than a map has changed, and has not lost its fields.
    let as_map = |place| mix(12, place);
    let mut places = HashSet::default();
    each(second, |fact| {
        let is_map = fact.content == content(&Item::Map(None));
        for place in [
            fact.field.map(|_| fact.place),
            is_map.then(|| as_map(fact.place)),
        ]
        .into_iter()
        .flatten()
        {
            charge_bytes(2 * size_of::<u64>())?;
            places.insert(place);
        }
        Ok(())
    })?;
    each(first, |fact| {
        let is_absent =
            |it: &Field<'_>| places.contains(&as_map(it.parent)) && !places.contains(&fact.place);
        fact.field
            .filter(is_absent)
            .into_iter()
            .for_each(&mut *report);
        Ok(())
    })
}

/// Reports what `second` lacks of `first`, except for the fields that `may_skip` excuses. Empty bytes are a value without facts.
pub(super) fn losses<'a>(
    first: &'a [u8],
    second: &[u8],
    may_skip: &dyn Fn(Field<'a>) -> bool,
    report: &mut dyn FnMut(Loss<'a>) -> Result<()>,
) -> Result<()> {
    // How much more often each fact occurs in `first`. Only groups that differ take memory.
    let (balance, mut deficits) = (
        balance(first, second, false)?,
        HashMap::<u64, usize>::default(),
    );
    each(first, |fact| {
        if balance[fact.group()] != 0 {
            *entry(&mut deficits, fact.id())? += fact.count;
        }
        Ok(())
    })?;
    each(second, |fact| {
        reduce(&mut deficits, fact);
        Ok(())
    })?;
    deficits.retain(|_, deficit| *deficit > 0);
    if deficits.is_empty() {
        return Ok(());
    }

    // What `second` has in the places of those facts.
    let mut places = HashMap::<u64, Option<u64>>::default();
    each(first, |fact| {
        if deficits.contains_key(&fact.id()) {
            entry(&mut places, fact.place)?;
        }
        Ok(())
    })?;
    each(second, |fact| {
        if let Some(found) = places.get_mut(&fact.place) {
            *found = Some(fact.signature());
        }
        Ok(())
    })?;

    // The first pass subtracts the excused losses, and the second one reports the facts that still have a deficit.
    for is_reporting in [false, true] {
        walk(first, &mut |fact, outer| {
            let field = fact.field.or(outer.field);
            let mut inner = Scope { field, ..outer };
            let found = places.get(&fact.place).copied().flatten();
            let deficit = deficits.get(&fact.id()).copied();
            let Some(deficit) = deficit.filter(|_| found != Some(fact.signature())) else {
                return Ok(inner);
            };
            let missing = fact.field.filter(|_| found.is_none());
            let is_excused = outer.is_excused || missing.is_some_and(may_skip);
            inner.missing = outer.missing.or(missing);
            inner.is_excused = is_excused || found.is_some();
            match fact.extra {
                _ if !is_reporting && is_excused => reduce(&mut deficits, fact),
                _ if !is_reporting => {}
                Some((kind, at)) => {
                    let is_excused = is_excused || deficit == 0;
                    let scope = Scope {
                        is_excused,
                        ..outer
                    };
                    report(Loss::Extra(Extra { kind, at, scope }))?;
                }
                None if is_excused || deficit == 0 => {}
                None => report(missing.map_or(Loss::Changed(field), Loss::Missing))?,
            }
            Ok(inner)
        })?;
    }
    Ok(())
}

/// One item, or the occurrences of one byte in a string of bytes.
struct Fact<'a> {
    /// Hash of the nearest key. For an extra it is the kind, so that an extra is also found under an alias.
    name: u64,
    content: u64,
    count: usize,
    /// Hash of all keys and indexes that lead to the item.
    place: u64,
    field: Option<Field<'a>>,
    /// The kind and the position, if the fact says that an item is an extra.
    extra: Option<(Extras, usize)>,
}

impl Fact<'_> {
    const fn new(name: u64, content: u64, place: u64) -> Self {
        Self {
            name,
            content,
            count: 1,
            place,
            field: None,
            extra: None,
        }
    }

    const fn id(&self) -> u64 {
        mix(self.name, self.content)
    }

    const fn signature(&self) -> u64 {
        self.id().wrapping_mul(self.count as u64)
    }

    const fn group(&self) -> usize {
        self.name as usize % GROUPS
    }
}

/// Returns, for each group of names, the sum of the facts of `first` less that of `second`.
fn balance(first: &[u8], second: &[u8], has_maps: bool) -> Result<[u64; GROUPS]> {
    let mut sums = [0_u64; GROUPS];
    for (bytes, sign) in [(first, 1), (second, u64::MAX)] {
        let maps = walk(bytes, &mut |fact, scope| {
            let sum = &mut sums[fact.group()];
            *sum = sum.wrapping_add(fact.signature().wrapping_mul(sign));
            Ok(scope)
        })?;
        if has_maps {
            sums[0] = sums[0].wrapping_add(maps.wrapping_mul(sign));
        }
    }
    Ok(sums)
}

fn entry<V: Default>(map: &mut HashMap<u64, V>, key: u64) -> Result<&mut V> {
    if !map.contains_key(&key) {
        // A table is at least half full.
        charge_bytes(2 * size_of::<(u64, V)>())?;
    }
    Ok(map.entry(key).or_default())
}

fn reduce(deficits: &mut HashMap<u64, usize>, fact: &Fact<'_>) {
    if let Some(deficit) = deficits.get_mut(&fact.id()) {
        *deficit = deficit.saturating_sub(fact.count);
    }
}

fn each<'a>(bytes: &'a [u8], mut visit: impl FnMut(&Fact<'a>) -> Result<()>) -> Result<()> {
    walk(bytes, &mut |fact, scope| visit(fact).map(|()| scope)).map(drop)
}

/// Gets a fact and its scope, and returns the scope of its parts.
type Visit<'v, 'a> = &'v mut dyn FnMut(&Fact<'a>, Scope<'a>) -> Result<Scope<'a>>;

/// Visits the facts of a value, each before those of its parts. Returns the sum of the hashes of its maps.
fn walk<'a>(bytes: &'a [u8], visit: Visit<'_, 'a>) -> Result<u64> {
    if bytes.is_empty() {
        return Ok(0);
    }
    let mut walk = Walk {
        input: Scanner::new(bytes),
        visit,
        maps: 0,
    };
    // A type can skip as many levels as it reads.
    walk.item(Fact::new(0, 0, 0), Scope::default(), 2 * MAX_LEVELS)?;
    Ok(walk.maps)
}

struct Walk<'v, 'a> {
    input: Scanner<'a>,
    visit: Visit<'v, 'a>,
    maps: u64,
}

impl<'a> Walk<'_, 'a> {
    /// Visits the next item, whose `fact` lacks only its content. Returns the id of that fact.
    fn item(&mut self, mut fact: Fact<'a>, scope: Scope<'a>, depth: u32) -> Result<u64> {
        let (name, place, mut depth) = (fact.name, fact.place, deeper(depth)?);
        self.input.peek()?;
        let (at, mut somes) = (self.input.at(), 0);
        let item = loop {
            match self.input.marker() {
                Some(text) => break Item::Text(text.into()),
                None => match self.input.item()? {
                    Item::Some => (somes, depth) = (somes + 1, deeper(depth)?),
                    item => break item,
                },
            }
        };
        fact.content = content(&item);
        if let Some(field) = &mut fact.field {
            field.content = fact.content;
        }
        let inner = (self.visit)(&fact, scope)?;
        for index in 0..somes {
            let place = mix(place, index as u64);
            self.extra((SOMES, at - index * SOME.len()), somes as u64, place, inner)?;
        }
        match item {
            Item::Bytes(bytes) => self.bytes(&bytes, at, &fact, inner)?,
            Item::Tag(_) => self.input.skip()?,
            Item::List(mut left) => {
                let mut index = 0;
                while self.input.has_next(&mut left) {
                    index += 1;
                    self.item(Fact::new(name, 0, mix(place, index)), inner, depth)?;
                }
            }
            Item::Map(mut left) => {
                let (mut whole, mut context) = (name, None);
                while self.input.has_next(&mut left) {
                    let context = *context.get_or_insert_with(|| mix(name, self.leading_text()));
                    whole = whole.wrapping_add(self.entry([place, context], inner, depth)?);
                }
                self.maps = self.maps.wrapping_add(mix(0, whole));
            }
            _ => {}
        }
        Ok(fact.id())
    }

    /// Returns the hash of the value of the next entry if that is a text, as the tag of an enum is.
    fn leading_text(&self) -> u64 {
        let mut ahead = self.input;
        match (ahead.item(), ahead.item()) {
            (Ok(_), Ok(text @ Item::Text(_))) => content(&text),
            _ => 0,
        }
    }

    fn entry(&mut self, [parent, context]: [u64; 2], scope: Scope<'a>, depth: u32) -> Result<u64> {
        let key = self.input;
        self.input.peek()?;
        let (at, item) = (self.input.at(), self.input.item()?);
        let Some(text) = item.text() else {
            // JSON has no such key, so the entry counts as a pair.
            self.input = key;
            let place = mix(parent, at as u64);
            return [1, 2].into_iter().try_fold(0, |_, half| {
                self.item(Fact::new(mix(0, half), 0, mix(place, half)), scope, depth)
            });
        };
        let name = mix(0, FxBuildHasher.hash_one(&*text));
        let mut fact = Fact::new(name, 0, mix(parent, name));
        if !matches!(item, Item::Text(_)) {
            self.extra((SCALAR_KEYS, at), name, fact.place, scope)?;
        }
        fact.field = Some(Field {
            key,
            value: self.input,
            parent,
            name,
            content: 0,
            context,
        });
        self.item(fact, scope, depth)
    }

    /// Visits the bytes of a string as the numbers that they are in JSON.
    fn bytes(&mut self, bytes: &[u8], at: usize, of: &Fact<'a>, scope: Scope<'a>) -> Result<()> {
        let mut counts = [0; 256];
        for byte in bytes {
            counts[usize::from(*byte)] += 1;
        }
        let mut sum = 0_u64;
        for (byte, count) in (0..).zip(counts).filter(|(_, count)| *count > 0) {
            let content = content(&Item::Unsigned(byte));
            let fact = Fact {
                count,
                ..Fact::new(of.name, content, mix(of.place, content))
            };
            sum = sum.wrapping_add(content.wrapping_mul(count as u64));
            (self.visit)(&fact, scope)?;
        }
        self.extra((BYTE_STRINGS, at), sum, of.place, scope)
    }

    fn extra(
        &mut self,
        extra: (Extras, usize),
        content: u64,
        place: u64,
        scope: Scope<'a>,
    ) -> Result<()> {
        let name = mix(1, extra.0.into());
        let fact = Fact {
            extra: Some(extra),
            ..Fact::new(name, content, mix(place, name))
        };
        (self.visit)(&fact, scope).map(drop)
    }
}

/// Hashes what JSON would show of an item without its parts.
fn content(item: &Item<'_>) -> u64 {
    let wide = |number: u128| mix((number >> 64) as u64, number as u64);
    let float = |number: f64| {
        if number.is_nan() {
            u64::MAX
        } else {
            number.to_bits()
        }
    };
    match item {
        Item::Null => mix(2, 0),
        Item::Bool(value) => mix(3, (*value).into()),
        Item::Unsigned(number) => mix(4, wide(*number)),
        Item::Negative(number) => mix(5, wide(*number)),
        Item::Single(number) => mix(6, float((*number).into())),
        Item::Double(number) => mix(6, float(*number)),
        // The order does not count here either, because a type can write a set or a map into a string.
        Item::Text(text) => {
            let add = |sum: u64, byte| sum.wrapping_add(LETTERS[usize::from(byte)]);
            mix(7, text.bytes().fold(0, add))
        }
        Item::Bytes(_) | Item::List(_) => mix(8, 0),
        Item::Map(_) => mix(9, 0),
        Item::Some | Item::Tag(_) | Item::Unsupported => mix(10, 0),
    }
}

/// Hashes two numbers, with the finalizer of SplitMix64.
const fn mix(one: u64, other: u64) -> u64 {
    let mut hash = one
        .wrapping_add(1)
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .wrapping_add(other);
    hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ hash >> 31
}

/// The hash of each byte.
static LETTERS: [u64; 256] = {
    let (mut hashes, mut byte) = ([0; 256], 0);
    while byte < hashes.len() {
        hashes[byte] = mix(11, byte as u64);
        byte += 1;
    }
    hashes
};

/// Number of groups into which the names of facts fall.
const GROUPS: usize = 128;
