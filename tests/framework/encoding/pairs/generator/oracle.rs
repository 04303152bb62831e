//! Decides from the identities of the members what a pair of versions must do.

use crate::model::{Declaration, Kind, Member, Service, Streams, Type};

/// Returns the variant of `Expected` for a pair.
pub(crate) fn expected(old: &Service, new: &Service, streams: Streams) -> &'static str {
    let mut pairs = Vec::from_iter(old.declarations.iter().zip(&new.declarations));
    let bundle = new.declarations.iter().find(|it| it.kind == Kind::Bundle);
    if let Some(bundle) = bundle {
        pairs[0].1 = bundle;
    }
    // Beside a stream, the arguments have a message of their own if there are any, even a single struct.
    let keeps_arguments =
        bundle.is_none() && pairs[0].0.members.is_empty() == pairs[0].1.members.is_empty();
    let has_same_form = pairs
        .iter()
        .all(|(old, new)| old.is_plain() == new.is_plain())
        && old.is_message(&old.result) == new.is_message(&new.result)
        && (old.items.is_none() || keeps_arguments)
        && old.takes_message() == (new.takes_message() && bundle.is_none());
    let is_nested = |inner: &Service, outer: &Service| {
        let arguments = inner.only_argument().zip(outer.only_argument());
        let mut wholes = arguments
            .into_iter()
            .filter(|_| inner.items.is_none())
            .chain([(&inner.result, &outer.result)]);
        // Otherwise an edit has put the value there.
        let is_accident = |value, around| begins_with(value, around, outer) == Some(Kind::Struct);
        wholes.any(|(value, around)| !inner.is_message(value) && is_accident(value, around))
    };
    if pairs.iter().any(|(old, new)| looks_renamed(old, new))
        || replaces_request(old, new, streams)
        || looks_bundled(old, new)
        || is_nested(old, new)
        || is_nested(new, old)
    {
        "Anything"
    } else if has_same_form
        && !new.is_retyped
        && pairs.iter().enumerate().all(|(at, (before, after))| {
            keeps_length(before, after)
                && may_lack(old, at, before, after)
                && may_lack(new, at, after, before)
        })
        && pairs
            .iter()
            .all(|(old, new)| keeps_numbers(old, new) && keeps_names(old, new))
    {
        "Values"
    } else {
        "ValuesOrRefusal"
    }
}

/// Returns the variants that fail their call, because the other version has neither them nor `#[unknown]`.
pub(crate) fn fatal_variants(old: &Service, new: &Service) -> Vec<usize> {
    let pairs = old.declarations.iter().zip(&new.declarations);
    pairs
        .flat_map(|(old, new)| [(old, new), (new, old)])
        .filter(|(_, reader)| reader.is_closed)
        .flat_map(|(writer, reader)| surplus(writer, reader))
        .map(|it| it.identity)
        .collect()
}

/// Returns the fields that only one version has, and that fail a request in which they are set.
pub(crate) fn surplus_fields(old: &Service, new: &Service) -> Vec<usize> {
    let mut surplus = Vec::new();
    for (own, other) in [(old, new), (new, old)] {
        let fields = own
            .fields()
            .filter(|it| !it.may_be_ignored)
            .map(|it| it.identity);
        surplus.extend(fields.filter(|own| other.fields().all(|it| it.identity != *own)));
    }
    surplus
}

/// Returns the members that only `own` sends.
fn surplus<'a>(own: &'a Declaration, other: &'a Declaration) -> impl Iterator<Item = &'a Member> {
    let members = own.numbered().into_iter().map(|it| it.1);
    members.filter(|own| {
        other
            .numbered()
            .iter()
            .all(|it| it.1.identity != own.identity)
    })
}

/// Returns whether calls work without the members that only `own` has. In a map, two keys could become equal.
fn may_lack(service: &Service, index: usize, own: &Declaration, other: &Declaration) -> bool {
    surplus(own, other)
        .all(|it| !service.is_in_key(index) && (own.is_enum() || service.may_miss(it)))
}

/// Returns whether only their order identifies the fields.
fn is_positional(old: &Declaration, new: &Declaration) -> bool {
    (old.is_positional || new.is_positional) && !old.is_tagged
}

/// Returns `false` if the number of values in a tuple has changed.
fn keeps_length(old: &Declaration, new: &Declaration) -> bool {
    !is_positional(old, new) || old.numbered().len() == new.numbered().len()
}

/// Returns whether equal numbers mean the same on both sides, and the reverse.
fn keeps_numbers(old: &Declaration, new: &Declaration) -> bool {
    crossed(old, new)
        .all(|(has_same_number, one, other)| has_same_number == (one.identity == other.identity))
}

/// Returns whether each member keeps its name, declares its former name, or states its number.
fn keeps_names(old: &Declaration, new: &Declaration) -> bool {
    let is_named_alike = |one: &Member, other: &Member| {
        old.is_positional || one.name == other.name || other.former_names.contains(&one.name)
    };
    // The variants of unrelated errors have the same tags.
    old.is_tagged && old.kind != Kind::Error
        || old.is_positional == new.is_positional
            && crossed(old, new)
                .all(|(has_same_number, one, other)| !has_same_number || is_named_alike(one, other))
}

/// Returns whether members mean something else now, although no names are compared: both versions
/// state the numbers, or have the same number of values without names.
fn looks_renamed(old: &Declaration, new: &Declaration) -> bool {
    let is_nameless = old.is_positional && new.is_positional && keeps_length(old, new);
    !keeps_numbers(old, new) && (old.is_tagged || is_nameless)
}

/// Returns whether each version takes another argument as its whole request, and no name shows that.
fn replaces_request(old: &Service, new: &Service, streams: Streams) -> bool {
    let [before, after] =
        [old, new].map(|it| it.declarations[0].members.first().map(|it| it.identity));
    let [one, other] = [old, new].map(|service| {
        let mut of = service.resolve(service.only_argument()?);
        while let Type::Within("Box", inner) = of {
            of = service.resolve(inner);
        }
        match of {
            Type::Declared(index) => Some(&service.declarations[*index]),
            _ => None,
        }
    });
    let shares_no_name = one.zip(other).is_some_and(|(one, other)| {
        !(one.is_tagged && other.is_tagged || one.is_positional && other.is_positional)
            && crossed(one, other).all(|it| it.1.identity != it.2.identity)
            && crossed(one, other).any(|it| it.0)
    });
    let is_whole = old.takes_message() && new.takes_message();
    before != after
        && other.is_none_or(|it| it.kind != Kind::Bundle)
        && if is_whole {
            !shares_no_name
        } else {
            streams.request
        }
}

/// Returns whether only a later argument remains, as a struct that begins like the first argument.
/// A struct of all arguments with the same tags would have the same source.
fn looks_bundled(old: &Service, new: &Service) -> bool {
    let ([first, _, ..], [only]) = (
        &old.declarations[0].members[..],
        &new.declarations[0].members[..],
    ) else {
        return false;
    };
    let types = first.data.as_ref().zip(only.data.as_ref());
    let kind = types.and_then(|(value, around)| begins_with(value, around, new));
    new.takes_message()
        && first.identity != only.identity
        && old.declarations[0].is_tagged
        && matches!(kind, Some(Kind::Struct | Kind::Around))
}

/// Returns the kind of `around` if its first field has a type like the other version's `value`.
fn begins_with(value: &Type, around: &Type, outer: &Service) -> Option<Kind> {
    let index = match outer.resolve(around) {
        Type::Declared(index) => *index,
        Type::Within("Box", inner) => return begins_with(value, inner, outer),
        _ => return None,
    };
    let outer = &outer.declarations[index];
    // The type may also have changed within its family. A tag accepts further changes, such as an `Option`.
    let family = |it: &Type| match it {
        Type::Scalar(name) if name.starts_with(['i', 'u']) || name.starts_with("NonZero") => {
            Type::Scalar("i64")
        }
        Type::Scalar(
            "Arc<str>" | "Cow<'static, str>" | "Box<[u8]>" | "Vec<u8>" | "PathBuf" | "Uuid"
            | "IpAddr",
        ) => Type::Scalar("String"),
        other => other.clone(),
    };
    let is_alike = |it: &Type| {
        outer.is_tagged && matches!(value, Type::Scalar(_)) || family(it) == family(value)
    };
    let first = outer.compiled().next()?.data.as_ref()?;
    is_alike(first).then_some(outer.kind)
}

/// Returns each combination of an old and a new member, and whether they have the same number.
fn crossed<'a>(
    old: &'a Declaration,
    new: &'a Declaration,
) -> impl Iterator<Item = (bool, &'a Member, &'a Member)> {
    let with_new = move |(number, one)| {
        new.numbered()
            .into_iter()
            .map(move |it| (it.0 == number, one, it.1))
    };
    old.numbered().into_iter().flat_map(with_new)
}
