//! Prints the fields of a struct or a variant: declared, drawn, matched and described.

use super::{Printer, list};
use crate::model::{Declaration, Kind, Member, Type};

impl Printer<'_> {
    /// Returns the declarations of the fields, in their brackets.
    pub(super) fn fields(&self, owner: &Declaration) -> String {
        let fields = list(owner.members.iter().map(|it| {
            let name = list((!owner.is_positional).then(|| format!("f{}: ", it.name)));
            // An error is never part of a request, so it has no `#[ignorable]`.
            let mut printed = it.clone();
            printed.may_be_ignored &= !self.is_in_error(owner);
            let attributes = attributes(&printed, owner.is_tagged, 'f') + conversion(it);
            format!("{attributes} {name}{},", self.of(owner, it))
        }));
        if owner.is_positional {
            format!("({fields})")
        } else {
            format!("{{ {fields} }}")
        }
    }

    /// Returns whether these are the fields of a variant of an error.
    fn is_in_error(&self, fields: &Declaration) -> bool {
        let errors = self.service.used().filter(|it| it.kind == Kind::Error);
        errors
            .flat_map(|it| &it.members)
            .filter_map(|it| self.declaration(it, Kind::Fields))
            .any(|it| std::ptr::eq(it, fields))
    }

    /// Returns the declaration of a member's data, if it has this kind.
    pub(super) fn declaration(&self, member: &Member, kind: Kind) -> Option<&Declaration> {
        self.service.declared(member.data.as_ref()?, kind)
    }

    /// Returns the type of a member as its owner spells it.
    pub(super) fn of(&self, owner: &Declaration, member: &Member) -> String {
        match &member.data {
            Some(of) if self.argument(owner) == Some(of) && !member.is_local => "P".to_owned(),
            data => list(data.iter().map(|it| self.name(it))),
        }
    }
}

/// Returns the attributes of a member, whose names begin with `prefix`.
pub(super) fn attributes(member: &Member, has_tag: bool, prefix: char) -> String {
    let renamed = member
        .former_names
        .iter()
        .map(|it| format!("#[renamed_from(\"{prefix}{it}\")]"));
    let all = [
        member.is_gated.then(|| "#[cfg(any())]".to_owned()),
        member.is_local.then(|| "#[not_sent]".to_owned()),
        has_tag.then(|| format!("#[tag({})]", member.tag)),
        member
            .may_be_missing
            .then(|| "#[empty_if_missing]".to_owned()),
        member.may_be_ignored.then(|| "#[ignorable]".to_owned()),
    ];
    list(all.into_iter().flatten().chain(renamed))
}

pub(super) fn conversion(member: &Member) -> &'static str {
    match member.data {
        Some(Type::Serde(_)) => "#[convert(serde)]",
        _ => "",
    }
}

pub(super) fn drawn(fields: &Declaration) -> String {
    if fields.is_positional {
        return format!(
            "({})",
            "Sample::draw(random),".repeat(fields.compiled().count())
        );
    }
    let values = fields
        .compiled()
        .map(|it| format!("f{}: Sample::draw(random),", it.name));
    format!("{{ {} }}", list(values))
}

pub(super) fn pattern(fields: &Declaration) -> String {
    let names = list(fields.compiled().map(|it| format!("f{},", it.name)));
    if fields.is_positional {
        format!("({names})")
    } else {
        format!("{{ {names} }}")
    }
}

pub(super) fn record(fields: &Declaration) -> String {
    let fields = fields.compiled().map(|it| {
        let local = if it.is_local { ".local()" } else { "" };
        format!("({}, f{}.meaning(){local}),", it.identity, it.name)
    });
    format!("Meaning::Record(vec![{}])", list(fields))
}
