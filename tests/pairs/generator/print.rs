//! Prints a version of a service as a module, with the code that draws values and describes their meaning.

use crate::model::{Declaration, Kind, Member, Service, Streams, Type};

pub(crate) fn module(
    name: &str,
    seed: u64,
    service: &Service,
    streams: Streams,
    has_package: bool,
) -> String {
    // A whole request or result cannot be in a `Box`.
    let mut service = service.clone();
    let arguments = service.declarations[0].members.iter_mut();
    for of in arguments
        .flat_map(|it| &mut it.data)
        .chain([&mut service.result])
    {
        if let Type::Within(outer @ "Box", _) = of {
            *outer = "Arc";
        }
    }
    let service = &service;
    let printer = Printer {
        service,
        has_package,
    };
    let arguments = &service.declarations[0];
    let each = |print: &dyn Fn(String, String) -> String| {
        list(
            arguments
                .compiled()
                .map(|it| print(format!("f{}", it.name), printer.of(it))),
        )
    };
    let (declared, plain, names, taken) = if streams.request {
        let declared = each(&|name, of| format!("{name}: Streaming<{of}>"));
        let names = each(&|name, _| format!("stream(Ok({name}))"));
        let taken = each(&|name, _| format!("let {name} = only(Ok({name})).await?;"));
        (declared.clone(), declared, names, taken)
    } else {
        let plain = each(&|name, of| format!("{name}: {of},"));
        (
            printer.fields(arguments),
            plain,
            each(&|name, _| name + ","),
            String::new(),
        )
    };
    let drawn = each(&|name, of| format!("let {name}: {of} = Sample::draw(&mut random);"));
    let meaning = match arguments
        .members
        .first()
        .and_then(|it| printer.declaration(it, Kind::Bundle))
    {
        Some(_) => format!("f{}.meaning()", arguments.members[0].name),
        None => record(arguments),
    };
    let (own_error, mut answer) = match service.error {
        Some(_) => (
            "Error",
            format!("self.0.answer_or_fail::<_, Error>({meaning}).map_err(Into::into)"),
        ),
        None => ("Status", format!("self.0.answer({meaning})")),
    };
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
    let types = list(service.used().map(|it| printer.item(it)));
    let variants = service
        .used()
        .filter(|it| matches!(it.kind, Kind::Enum | Kind::Error));
    let variants = list(
        variants
            .flat_map(Declaration::compiled)
            .map(|it| format!("{},", it.identity)),
    );
    format!(
        "mod {name} {{
    use super::*;
{types}
    #[iroh_service(package = \"pair{seed}\")]
    trait Api {{ async fn call(&self, {declared}) -> Result<{result}>; }}
    struct Handler(Log);
    impl Api for Handler {{
        async fn call(&self, {plain}) -> Result<{result}> {{ {taken} {answer} }}
    }}
    pub(super) const SIDE: Side = Side {{
        variants: &[{variants}],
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
    /// Whether the error enum has a package.
    has_package: bool,
}

impl Printer<'_> {
    fn item(&self, declaration: &Declaration) -> String {
        let (name, first) = (
            format!("T{}", declaration.name),
            declaration.members.first(),
        );
        let (item, name, draw, meaning) = match declaration.kind {
            Kind::Arguments | Kind::Fields => return String::new(),
            Kind::Newtype => (
                format!(
                    "#[message] struct {name}({});",
                    list(first.map(|it| self.of(it)))
                ),
                name,
                "Self(Sample::draw(random))".to_owned(),
                "self.0.meaning()".to_owned(),
            ),
            Kind::Struct | Kind::Bundle | Kind::Around => (
                format!(
                    "#[message] struct {name} {{ {} }}",
                    self.fields(declaration)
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
        format!(
            "    {item}
    impl Sample for {name} {{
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
                (Some(fields), _) => format!("{{ {} }}", self.fields(fields)),
                (None, Some(_)) => format!("({})", self.of(member)),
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
                attributes(member, declaration.is_tagged && !is_plain),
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
        let (head, name, last, other) = match (is_error, is_plain) {
            (true, _) => (
                if self.has_package {
                    "#[derive(RpcError)] #[rpc(package = \"errors\")]"
                } else {
                    "#[derive(RpcError)]"
                },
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
            format!("match self {{ {meanings} Self::Other{other} }}"),
        )
    }

    fn fields(&self, declaration: &Declaration) -> String {
        let field = |it: &Member| {
            format!(
                "{} f{}: {},",
                attributes(it, declaration.is_tagged),
                it.name,
                self.of(it)
            )
        };
        list(declaration.members.iter().map(field))
    }

    /// Returns the declaration of a member's data, if it has this kind.
    fn declaration(&self, member: &Member, kind: Kind) -> Option<&Declaration> {
        match member.data {
            Some(Type::Declared(index)) => {
                Some(&self.service.declarations[index]).filter(|it| it.kind == kind)
            }
            _ => None,
        }
    }

    fn of(&self, member: &Member) -> String {
        list(member.data.iter().map(|it| self.name(it)))
    }

    fn name(&self, of: &Type) -> String {
        match of {
            Type::Scalar(name) => (*name).to_owned(),
            Type::Declared(index) => format!("T{}", self.service.declarations[*index].name),
            Type::Within(outer, inner) => format!("{outer}<{}>", self.name(inner)),
            Type::Map(key, value) => format!("BTreeMap<{}, {}>", self.name(key), self.name(value)),
        }
    }
}

fn attributes(member: &Member, has_tag: bool) -> String {
    let gate = member.is_gated.then(|| "#[cfg(any())]".to_owned());
    list(
        gate.into_iter()
            .chain(has_tag.then(|| format!("#[tag({})]", member.tag))),
    )
}

fn drawn(fields: &Declaration) -> String {
    format!(
        "{{ {} }}",
        list(
            fields
                .compiled()
                .map(|it| format!("f{}: Sample::draw(random),", it.name))
        )
    )
}

fn pattern(fields: &Declaration) -> String {
    format!(
        "{{ {} }}",
        list(fields.compiled().map(|it| format!("f{},", it.name)))
    )
}

fn record(fields: &Declaration) -> String {
    let fields = fields
        .compiled()
        .map(|it| format!("({}, f{}.meaning()),", it.identity, it.name));
    format!("Meaning::Record(vec![{}])", list(fields))
}

fn list(parts: impl IntoIterator<Item = String>) -> String {
    parts.into_iter().collect()
}
