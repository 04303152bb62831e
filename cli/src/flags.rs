//! Recognizes long flags that are written with one dash.

use std::ffi::OsString;

/// Accepts long flags in the spelling of grpcurl, such as `-max-time`. Arguments after `--` stay as they are.
pub(crate) fn with_two_dashes(arguments: &[OsString], is_long: fn(&str) -> bool) -> Vec<OsString> {
    let mut arguments = arguments.to_vec();
    for argument in arguments.iter_mut().take_while(|it| **it != "--") {
        if let Some(flag) = argument.to_str().and_then(|it| it.strip_prefix('-'))
            && flag.split('=').next().is_some_and(is_long)
        {
            *argument = format!("--{flag}").into();
        }
    }
    arguments
}

pub(crate) fn is_of_grpcurl(name: &str) -> bool {
    const FLAGS: &str = "allow-unknown-fields authority cacert cert connect-timeout emit-defaults format help import-path insecure key \
                         max-msg-sz max-time msg-template plaintext proto protoset protoset-out rpc-header servername unix user-agent";
    FLAGS.split(' ').any(|known| known == name)
}

pub(crate) fn is_word(name: &str) -> bool {
    name.len() > 2
        && !name.starts_with('-')
        && name.chars().all(|c| c.is_ascii_lowercase() || c == '-')
}
