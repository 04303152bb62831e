//! Names in protobuf for the types that have no name of their own in Rust.

/// Returns the name of one use of a generic type, such as `PageOfUser` for the Rust type `app::Page<app::User>`.
pub(super) fn of_instance(name: &str, rust: &str) -> String {
    let Some((_, arguments)) = rust.split_once(['<', '(']) else {
        return name.to_owned();
    };
    let mut words = format!("<{arguments}");
    for (sign, word) in [
        ("'_, ", ""),
        ("<'_>", ""),
        (",)", ""),
        ("()", " Unit "),
        ("(", " TupleOf "),
        ("[", " ListOf "),
        ("<", " Of "),
        (",", " And "),
        (";", " X "),
    ] {
        words = words.replace(sign, word);
    }
    let without_paths = words.split(' ').filter_map(|it| it.rsplit("::").next());
    name.to_owned() + &without_paths.map(joined).collect::<String>()
}

/// Returns the words of a text in camel case.
pub(super) fn joined(text: &str) -> String {
    let words = text
        .split(|it: char| !it.is_ascii_alphanumeric())
        .filter(|it| !it.is_empty());
    words
        .map(|it| it[..1].to_ascii_uppercase() + &it[1..])
        .collect()
}

#[cfg(test)]
mod tests {
    use std::{any::type_name, borrow::Cow};

    use super::of_instance;

    #[test]
    fn a_use_is_named_after_its_arguments() {
        for (rust, expected) in [
            (type_name::<(String, u64)>(), "XOfStringAndU64"),
            (type_name::<((),)>(), "XOfUnit"),
            (
                type_name::<Option<Vec<(u8, bool)>>>(),
                "XOfVecOfTupleOfU8AndBool",
            ),
            (
                type_name::<Result<[u8; 4], Cow<'static, str>>>(),
                "XOfListOfU8X4AndCowOfStr",
            ),
        ] {
            assert_eq!(of_instance("X", rust), expected);
        }
    }
}
