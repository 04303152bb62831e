//! Prints a version of a service as a module, with the code that draws values and describes their meaning.

mod declarations;
mod fields;

use crate::model::{Declaration, Kind, Member, Service, Streams, Type};
use fields::{attributes, record};

pub(crate) fn module(
    name: &str,
    seed: u64,
    service: &Service,
    streams: Streams,
    has_package: bool,
) -> String {
    let printer = Printer {
        service,
        package: has_package.then(|| format!("pair{seed}")),
    };
    let arguments = &service.declarations[0];
    let [mut declared, mut plain, mut names, mut taken, mut drawn] = [const { String::new() }; 5];
    let members = arguments
        .members
        .iter()
        .flat_map(|it| Some((Some(it), it.data.as_ref()?)));
    let mut has_serde = service.has_serde || service.result.is_foreign();
    for (member, of) in members.chain(service.items.iter().map(|it| (None, it))) {
        let name = member.map_or_else(|| "item".to_owned(), |it| format!("f{}", it.name));
        let owned = printer.name(of);
        drawn += &format!("let {name}: {owned} = Sample::draw(&mut random);");
        has_serde |= of.is_foreign();
        let (passed, value) = match member.filter(|_| !streams.request) {
            Some(member) => {
                declared += &attributes(member, arguments.is_tagged, 'f');
                if !of.is_item() {
                    declared += "#[convert(serde)]";
                }
                if member.is_borrowed {
                    (printer.borrowed(of), format!("&{name},"))
                } else {
                    (owned, format!("{name},"))
                }
            }
            None => {
                taken += &format!("let {name} = only(Ok({name})).await?;");
                (
                    format!("Streaming<{owned}>"),
                    format!("stream(Ok({name})),"),
                )
            }
        };
        declared += &format!("{name}: {passed},");
        plain += &format!("{name}: {passed},");
        names += &value;
    }
    let settings = if has_serde { ", serde" } else { "" };
    let meaning = match arguments
        .members
        .first()
        .and_then(|it| printer.declaration(it, Kind::Bundle))
    {
        Some(_) => format!("f{}.meaning()", arguments.members[0].name),
        None => record(arguments),
    };
    let meaning = match service.items {
        None => meaning,
        Some(_) if arguments.members.is_empty() => {
            "Meaning::Record(vec![(ITEM, item.meaning())])".to_owned()
        }
        Some(_) => format!("Meaning::Record(vec![(ARGUMENTS, {meaning}), (ITEM, item.meaning())])"),
    };
    let proto_names = list(service.used().map(proto_names));
    let (own_error, mut answer) = match service.error {
        Some(_) => (
            "Error",
            format!("self.0.answer_or_fail::<_, Error>({meaning}).map_err(Into::into)"),
        ),
        None => ("Status", format!("self.0.answer({meaning})")),
    };
    // The `.proto` file lacks the errors of a stream's items.
    let describes_error = service.declares_error && has_package && !streams.response;
    let error = if service.declares_error {
        own_error
    } else {
        "Status"
    };
    let mut result = format!("{}, {error}", printer.name(&service.result));
    let mut call = format!("ApiClient::new(channel).call({names}).await");
    if streams.response {
        result = format!("Streaming<{result}>");
        answer = format!("Ok(stream({answer}))");
        call = format!("only({call}).await");
    }
    let types = list(service.indexes().map(|it| printer.item(it)));
    let variants = service
        .used()
        .filter(|it| matches!(it.kind, Kind::Enum | Kind::Error));
    let variants = list(
        variants
            .flat_map(Declaration::compiled)
            .map(|it| format!("{},", it.identity)),
    );
    let fields = |test: fn(&Member) -> bool| {
        list(
            service
                .fields()
                .filter(|it| test(it))
                .map(|it| format!("{},", it.identity)),
        )
    };
    let (defaulted, ignorable) = (
        fields(|it| it.may_be_missing),
        fields(|it| it.may_be_ignored),
    );
    let has_prost = service.has_prost();
    format!(
        "mod {name} {{
    use super::*;
{types}
    #[iroh_service(package = \"pair{seed}\"{settings})]
    trait Api {{ async fn call(&self, {declared}) -> Result<{result}>; }}
    struct Handler(Log);
    impl Api for Handler {{
        async fn call(&self, {plain}) -> Result<{result}> {{ {taken} {answer} }}
    }}
    pub(super) const SIDE: Side = Side {{
        variants: &[{variants}],
        defaulted: &[{defaulted} REMARK, SHELF],
        ignorable: &[{ignorable} SHELF],
        has_prost: {has_prost},
        names: &[{proto_names}],
        describes_error: {describes_error},
        descriptor: ApiService::descriptor,
        serve: |router, log| router.add(ApiServer::new(Handler(log))),
        call: |channel, mut random| Box::pin(async move {{
            {drawn}
            let sent = {meaning};
            (sent, received({call}.map_err({own_error}::from)))
        }}),
    }};
}}
"
    )
}

struct Printer<'a> {
    service: &'a Service,
    /// The package of the error enum.
    package: Option<String>,
}

impl Printer<'_> {
    fn name(&self, of: &Type) -> String {
        match of {
            Type::Scalar(name) | Type::Serde(name) => (*name).to_owned(),
            Type::Declared(index) => {
                let declaration = &self.service.declarations[*index];
                let argument = self
                    .argument(declaration)
                    .map(|it| format!("<{}>", self.name(it)));
                format!("T{}{}", declaration.name, list(argument))
            }
            Type::Within("Slice", inner) => format!("Box<[{}]>", self.name(inner)),
            Type::Within(outer, inner) => format!("{outer}<{}>", self.name(inner)),
            Type::Map(key, value) => format!("BTreeMap<{}, {}>", self.name(key), self.name(value)),
            Type::Result(value, error) => {
                format!("Result<{}, {}>", self.name(value), self.name(error))
            }
            Type::Tuple(parts) => format!("({})", list(parts.iter().map(|it| self.name(it) + ","))),
        }
    }

    fn borrowed(&self, of: &Type) -> String {
        match of {
            Type::Scalar("String") => "&str".to_owned(),
            Type::Scalar("Vec<u8>") => "&[u8]".to_owned(),
            Type::Serde("Vec<Note>") => "&[Note]".to_owned(),
            Type::Within("Vec", inner) => format!("&[{}]", self.name(inner)),
            _ => format!("&{}", self.name(of)),
        }
    }

    /// Returns the type for which the parameter of a generic declaration stands.
    fn argument<'a>(&self, declaration: &'a Declaration) -> Option<&'a Type> {
        let first = declaration.compiled().next().filter(|it| !it.is_local)?;
        let is_value = self.declaration(first, Kind::Fields).is_none()
            && !matches!(first.data, Some(Type::Serde(_)));
        first
            .data
            .as_ref()
            .filter(|_| declaration.is_generic && is_value)
    }
}

/// Lists the identity of each member with the name that the `.proto` file must have for it.
fn proto_names(declaration: &Declaration) -> String {
    list(declaration.compiled().enumerate().map(|(at, it)| {
        let (prefix, number) = match (declaration.is_positional, declaration.is_enum()) {
            (true, _) => ("field", at),
            (_, true) => ("v", it.name),
            _ => ("f", it.name),
        };
        format!("({}, \"{prefix}{number}\"),", it.identity)
    }))
}

fn list(parts: impl IntoIterator<Item = String>) -> String {
    parts.into_iter().collect()
}
