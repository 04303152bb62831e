//! [`Address`]: a target that is not a saved name.

use blixard_rpc::transport::{
    grpc::GrpcPeer,
    iroh::{self, EndpointId, IrohPeer, RelayUrl},
};

use crate::{
    error::{Error, Result},
    text::pasted,
};

#[derive(Clone, Debug)]
pub(crate) enum Address {
    Iroh(IrohPeer),
    Grpc(GrpcPeer),
}

impl Address {
    /// Returns the server that a command line starts. The line has the quotes of a shell, but no shell runs it.
    pub(super) fn child(line: &str) -> Result<Self> {
        // A backslash separates folders there.
        let line = if cfg!(windows) {
            &line.replace('\\', r"\\")
        } else {
            line
        };
        let words = shlex::split(line)
            .ok_or_else(|| Error::usage("the command of --exec has a quote that is not closed"))?;
        let [program, arguments @ ..] = &words[..] else {
            return Err(Error::usage(
                "--exec needs a command, such as 'ssh host ./agent'",
            ));
        };
        let mut command = std::process::Command::new(program);
        command.args(arguments);
        Ok(Self::Grpc(GrpcPeer::child(program, command)))
    }

    pub(crate) fn parse(text: &str) -> Result<Self> {
        let text = pasted(text);
        if has_scheme(text) {
            return text.parse().map(Self::Grpc).map_err(Error::rejected);
        }
        // Mail and chat programs break long lines.
        let joined = text
            .split_whitespace()
            .collect::<String>()
            .to_ascii_lowercase();
        joined.parse().map(Self::Iroh).map_err(|_| {
            let text = blixard_rpc::status::without_secrets(text);
            let text = text.trim_start_matches("...@");
            Error::usage(if text.contains(':') {
                format!("`{text}` has no scheme; write http://{text}, or https://{text} for TLS; a server on iroh needs its ticket")
            } else if joined.starts_with("endpoint") {
                "the ticket is incomplete or was changed; copy the whole line that the server prints".to_owned()
            } else if text.is_empty() {
                "the target is empty; pass a ticket, a key, an address or a saved name".to_owned()
            } else if text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                NOT_A_KEY.to_owned()
            } else {
                format!("`{text}` is not a ticket, a key, or an address such as http://localhost:50051 or unix:/run/server.sock")
            })
        })
    }
}

pub(super) fn has_scheme(text: &str) -> bool {
    text.contains("://")
        || matches!(
            text.split_once(':'),
            Some(("unix" | "unix-abstract" | "local" | "dns", _))
        )
}

pub(crate) fn parse_key(text: &str) -> Result<EndpointId, &'static str> {
    pasted(text)
        .to_ascii_lowercase()
        .parse()
        .map_err(|_| NOT_A_KEY)
}

pub(crate) fn parse_relay(text: &str) -> Result<RelayUrl, String> {
    iroh::parse_relay(pasted(text)).map_err(|status| status.message().to_owned())
}

const NOT_A_KEY: &str =
    "this is not a public key; copy all 64 hexadecimal digits that `blixard key show` prints";
