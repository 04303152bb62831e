//! Prints structs, enums and aliases, with their implementations of `Sample`.

use super::{
    Printer,
    fields::{attributes, conversion, drawn, pattern, record},
    list,
};
use crate::model::{Declaration, Kind, Type};

impl Printer<'_> {
    pub(super) fn item(&self, index: usize) -> String {
        let declaration = &self.service.declarations[index];
        let parameter = self.argument(declaration).map_or("", |_| "<P>");
        let name = format!("T{}{parameter}", declaration.name);
        let first = declaration.members.first();
        let inner = list(first.map(|it| self.of(declaration, it)));
        let (item, name, draw, meaning) = match declaration.kind {
            Kind::Arguments | Kind::Fields => return String::new(),
            Kind::Alias => return format!("    type {name} = {inner};\n"),
            Kind::Newtype => (
                format!("#[message] struct {name}({inner});"),
                name,
                "Self(Sample::draw(random))".to_owned(),
                "self.0.meaning()".to_owned(),
            ),
            Kind::Struct | Kind::Bundle | Kind::Around => (
                format!(
                    "#[message] struct {name} {}{}",
                    self.fields(declaration),
                    if declaration.is_positional { ";" } else { "" }
                ),
                name,
                format!("Self {}", drawn(declaration)),
                match first.filter(|_| declaration.kind == Kind::Around) {
                    Some(first) => format!("self.f{}.meaning()", first.name),
                    None => format!(
                        "let Self {} = self; {}",
                        pattern(declaration),
                        record(declaration)
                    ),
                },
            ),
            Kind::Enum | Kind::Error => self.enumeration(declaration, name),
        };
        let used = match declaration.kind {
            Kind::Error => name.clone(),
            _ => self.name(&Type::Declared(index)),
        };
        let drop = declaration
            .has_drop
            .then(|| format!("impl{parameter} Drop for {name} {{ fn drop(&mut self) {{}} }}"));
        let order = self
            .service
            .is_in_key(index)
            .then(|| format!("ordered!({used});"));
        let more = list(drop.into_iter().chain(order));
        format!(
            "    {item} {more}
    impl Sample for {used} {{
        fn draw(random: &mut Random) -> Self {{ {draw} }}
        fn meaning(&self) -> Meaning {{ {meaning} }}
    }}
"
        )
    }

    fn enumeration(
        &self,
        declaration: &Declaration,
        name: String,
    ) -> (String, String, String, String) {
        let (is_error, is_plain) = (declaration.kind == Kind::Error, declaration.is_plain());
        let variants = list(declaration.members.iter().map(|member| {
            let data = match (self.declaration(member, Kind::Fields), &member.data) {
                (Some(fields), _) => self.fields(fields),
                (None, Some(_)) => {
                    format!("({}{})", conversion(member), self.of(declaration, member))
                }
                _ if is_plain && declaration.is_tagged => format!(" = {}", member.tag - 1),
                _ => String::new(),
            };
            let rpc = if is_error {
                format!("#[rpc(code = \"NOT_FOUND\", message = \"{name} failed\")]")
            } else {
                String::new()
            };
            format!(
                "{} {rpc} V{}{data},",
                attributes(member, declaration.is_tagged && !is_plain, 'V'),
                member.name
            )
        }));
        let (mut draws, mut meanings) = (String::new(), String::new());
        for (at, (number, member)) in declaration.numbered().into_iter().enumerate() {
            let (draw, pattern, data) = match (self.declaration(member, Kind::Fields), &member.data)
            {
                (Some(fields), _) => (drawn(fields), pattern(fields), record(fields)),
                (None, Some(_)) => (
                    "(Sample::draw(random))".into(),
                    "(it)".into(),
                    "Meaning::Record(vec![(0, it.meaning())])".into(),
                ),
                _ => (
                    String::new(),
                    String::new(),
                    "Meaning::Record(vec![])".to_owned(),
                ),
            };
            let (variant, is_zero) = (format!("Self::V{}", member.name), is_plain && number == 1);
            draws += &format!("{at} => {variant}{draw},");
            meanings += &format!(
                "{variant}{pattern} => Meaning::Variant({}, {is_zero}, Box::new({data})),",
                member.identity
            );
        }
        let package = self
            .package
            .iter()
            .map(|it| format!("#[rpc(package = \"{it}\")]"));
        let derive = format!("#[derive(RpcError)] {}", list(package));
        let (head, name, last, other) = match (is_error, is_plain) {
            (true, _) => (
                &*derive,
                "Error".to_owned(),
                "#[rpc(status)] Other(Status)",
                "(it) => it.meaning()",
            ),
            (_, true) if declaration.is_tagged => (
                "#[message]",
                name,
                "#[unknown] Other(i32) = 1000",
                "(_) => Meaning::Unknown",
            ),
            (_, true) => (
                "#[message]",
                name,
                "#[unknown] Other(i32)",
                "(_) => Meaning::Unknown",
            ),
            _ => (
                "#[message]",
                name,
                "#[unknown] Other",
                " => Meaning::Unknown",
            ),
        };
        let (last, other) = if declaration.is_closed {
            ("", String::new())
        } else {
            (last, format!("Self::Other{other}"))
        };
        let debug = if is_error {
            "impl std::fmt::Debug for Error { fn fmt(&self, _: &mut std::fmt::Formatter<'_>) -> std::fmt::Result { Ok(()) } }"
        } else {
            ""
        };
        (
            format!("{head} enum {name} {{ {variants} {last} }} {debug}"),
            name,
            format!(
                "match random.below({}) {{ {draws} _ => unreachable!() }}",
                declaration.compiled().count()
            ),
            format!("match self {{ {meanings} {other} }}"),
        )
    }
}
