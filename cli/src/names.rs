//! Finds the name that a user means, and suggests similar names.

use crate::error::{Error, Result};

/// Returns the name that equals `typed`, or the only name that ends with it after a `.` or a `/`. Case and `_` count only if they decide.
pub(crate) fn find<'a>(typed: &str, names: &'a [String]) -> Result<Option<&'a str>> {
    if let Some(exact) = names
        .iter()
        .find(|name| name.replace('/', ".") == typed.replace('/', "."))
    {
        return Ok(Some(exact));
    }
    let end = normalized(typed);
    let found: Vec<&str> = names
        .iter()
        .map(String::as_str)
        .filter(|name| normalized(name).ends_with(&end))
        .collect();
    if found.len() > 1 {
        return Err(Error::usage(format!(
            "`{typed}` is ambiguous; write one of {}",
            found.join(", ")
        )));
    }
    Ok(found.first().copied())
}

/// Returns the error for an unknown name. `advice` is used if no name is similar.
pub(crate) fn unknown(kind: &str, typed: &str, names: &[String], advice: &str) -> Error {
    let wanted = normalized(typed);
    let parts = wanted.matches('.').count();
    let distance = |name: &String| {
        let name = normalized(name);
        let start = name
            .rmatch_indices('.')
            .nth(parts - 1)
            .map_or(0, |(at, _)| at);
        strsim::osa_distance(&name[start..], &wanted)
    };
    let least = names
        .iter()
        .map(distance)
        .min()
        .filter(|least| *least <= (wanted.len() / 3).clamp(1, 3));
    let similar: Vec<&str> = names
        .iter()
        .filter(|name| Some(distance(name)) == least)
        .map(String::as_str)
        .take(3)
        .collect();
    Error::usage(if similar.is_empty() {
        format!("there is no {kind} `{typed}`; {advice}")
    } else {
        format!(
            "there is no {kind} `{typed}`; did you mean {}?",
            similar.join(" or ")
        )
    })
}

fn normalized(name: &str) -> String {
    format!(".{name}")
        .replace('/', ".")
        .replace('_', "")
        .to_lowercase()
}
