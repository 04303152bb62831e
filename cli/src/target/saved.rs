//! [`Targets`]: the file `targets.toml`, which has a table for each saved name.

use std::{
    env,
    fmt::Display,
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    path::{Path, PathBuf, absolute},
};

use blixard_rpc::status::without_secrets;
use toml_edit::{DocumentMut, Table, TomlError, value};

use super::{address::Address, credentials::Credentials, folder::folder};
use crate::{
    error::{Error, Result},
    names, text,
};

/// A target and the credentials for it.
#[derive(Debug)]
pub(crate) struct Saved {
    pub(crate) target: String,
    pub(crate) credentials: Credentials,
}

impl Saved {
    /// Looks up a name. Any other text is the target itself.
    pub(crate) fn resolve(text: &str) -> Result<Self> {
        let text = text::pasted(text);
        if is_name(text) {
            return Targets::read()?.get(text);
        }
        Ok(Self {
            target: text.to_owned(),
            credentials: Credentials::default(),
        })
    }
}

/// Content of the file. Changes keep its comments and the other targets.
#[derive(Debug)]
pub(crate) struct Targets {
    path: PathBuf,
    document: DocumentMut,
}

impl Targets {
    pub(crate) fn read() -> Result<Self> {
        let path = folder()?.join("targets.toml");
        let text = match text::read_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => {
                String::new()
            }
            text => text.map_err(|error| Error::file("read", &path, error))?,
        };
        let document = text.parse().map_err(|error: TomlError| {
            let before = text
                .get(..error.span().map_or(0, |span| span.start))
                .unwrap_or_default();
            Error::file(
                "read",
                &path,
                format!(
                    "line {}: {}{}; correct this line",
                    before.split('\n').count(),
                    error.message(),
                    blixard_rpc::internal::small_file::pasted_characters(&text, before.len())
                ),
            )
        })?;
        Ok(Self { path, document })
    }

    /// Changes the file. Concurrent changes wait for each other, and a crash leaves the old or the new content.
    pub(crate) fn change(change: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let folder = folder()?;
        let lock = fs::create_dir_all(&folder).and_then(|()| File::create(folder.join(".lock")));
        let _lock = lock
            .and_then(|lock| lock.lock().map(|()| lock))
            .map_err(|error| Error::file("write into", &folder, error))?;
        let mut targets = Self::read()?;
        change(&mut targets)?;
        targets
            .write()
            .map_err(|error| Error::file("write", &targets.path, error))
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.document
            .iter()
            .map(|(name, _)| name.to_owned())
            .collect()
    }

    pub(crate) fn get(&self, name: &str) -> Result<Saved> {
        let wrong = |why: &dyn Display| Error::file(&format!("read [{name}] in"), &self.path, why);
        let incomplete =
            || wrong(&"expected a table with a line such as target = \"http://localhost:50051\"");
        let table = self.document.get(name).ok_or_else(|| self.unknown(name))?;
        let (mut target, mut credentials) = (None, Credentials::default());
        for (key, item) in table.as_table_like().ok_or_else(incomplete)?.iter() {
            if key == "internet" {
                let is_set = item.as_bool();
                credentials.internet =
                    is_set.ok_or_else(|| wrong(&"write `internet = true`, without quotes"))?;
                continue;
            }
            let list = item
                .as_array()
                .filter(|_| key == "relay_token_for")
                .and_then(|it| {
                    Some(
                        it.iter()
                            .map(|it| it.as_str())
                            .collect::<Option<Vec<_>>>()?
                            .join(","),
                    )
                });
            let text = item
                .as_str()
                .or(list.as_deref())
                .ok_or_else(|| wrong(&format!("write the value of `{key}` in quotes")))?;
            let file = credentials
                .files()
                .into_iter()
                .find(|(known, _)| *known == key);
            match (key, file) {
                ("target", _) => target = Some(text.to_owned()),
                ("servername", _) => credentials.servername = Some(text.to_owned()),
                ("relay_token_for", _) => {
                    let relays: Result<_, _> =
                        text.split(',').map(super::address::parse_relay).collect();
                    credentials.relay_token_for =
                        relays.map_err(|why| wrong(&format!("`{key}`: {why}")))?;
                }
                (_, Some((_, file))) => *file = Some(self.file(text)),
                _ => {
                    return Err(wrong(&format!(
                        "`{key}` is unknown; allowed are target, key_file, cacert, cert, cert_key, servername, relay_ca, relay_token_file, relay_token_for and internet"
                    )));
                }
            }
        }
        let target = target.ok_or_else(incomplete)?;
        Address::parse(&target).map_err(|error| wrong(&error.message))?;
        Ok(Saved {
            target,
            credentials,
        })
    }

    pub(crate) fn insert(&mut self, name: &str, mut saved: Saved) -> Result<()> {
        if !is_name(name) {
            return Err(Error::usage(format!(
                "a name has at most {MAX_NAME_CHARS} letters, digits, `-`, `_` and `.`; write `blixard target add NAME TARGET`"
            )));
        }
        let mut table = Table::new();
        table["target"] = value(match Address::parse(&saved.target)? {
            Address::Grpc(peer) => match peer.unix_path() {
                // The folder of a name depends on the user, and can change with a login.
                Some(_)
                    if saved.target.starts_with("local:")
                        && !saved.target.contains(std::path::is_separator) =>
                {
                    saved.target.clone()
                }
                Some(_) if cfg!(windows) => peer.to_string(),
                Some(path) if path.is_absolute() => peer.to_string(),
                Some(path) if saved.target.starts_with("local:") => {
                    let owner = saved
                        .target
                        .rfind("?owner=")
                        .map_or("", |at| &saved.target[at..]);
                    format!("local:{}{owner}", absolute_text(path)?)
                }
                Some(path) => format!("unix:{}", absolute_text(path)?.replace('%', "%25")),
                None if saved.target.starts_with("dns:") => saved.target.clone(),
                None => peer.to_string(),
            },
            Address::Iroh(_) => saved.target.split_whitespace().collect(),
        });
        for (key, path) in saved.credentials.files() {
            if let Some(path) = path {
                path.metadata()
                    .map_err(|error| Error::file("read", path, error))?;
                table[key] = value(absolute_text(path)?);
            }
        }
        saved.credentials.network()?;
        let relays: Vec<_> = saved
            .credentials
            .relay_token_for
            .iter()
            .map(|it| it.as_str())
            .collect();
        if !relays.is_empty() {
            table["relay_token_for"] = value(relays.join(","));
        }
        if saved.credentials.internet {
            table["internet"] = value(true);
        }
        table.extend(
            saved
                .credentials
                .servername
                .map(|name| ("servername", name)),
        );
        if let Some(old) = self.document.get(name).and_then(|old| old.as_table()) {
            *table.decor_mut() = old.decor().clone();
        }
        self.document[name] = table.into();
        Ok(())
    }

    pub(crate) fn remove(&mut self, name: &str) -> Result<()> {
        self.document
            .remove(name)
            .map(drop)
            .ok_or_else(|| self.unknown(name))
    }

    fn unknown(&self, name: &str) -> Error {
        if Path::new(name).is_file() {
            return Error::usage(format!(
                "`{name}` is a file, not a saved target; if it contains a ticket, pass its content"
            ));
        }
        let advice = "a target is a whole ticket, a key, an address such as http://localhost:50051, or a name in `blixard target ls`";
        names::unknown(
            "saved target",
            &without_secrets(name),
            &self.names(),
            advice,
        )
    }

    /// Resolves a path that is relative to the file or to the home folder.
    fn file(&self, text: &str) -> PathBuf {
        match text.strip_prefix("~/").zip(env::home_dir()) {
            Some((rest, home)) => home.join(rest),
            None => self.path.with_file_name("").join(text),
        }
    }

    fn write(&self) -> io::Result<()> {
        // The file may be a link into a repository of configuration files.
        let path = self
            .path
            .canonicalize()
            .unwrap_or_else(|_| self.path.clone());
        let draft = path.with_added_extension("new");
        let mut options = File::options();
        // A ticket is the permission to call a server without a rule.
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = options
            .write(true)
            .create(true)
            .truncate(true)
            .open(&draft)?;
        file.write_all(self.document.to_string().as_bytes())?;
        file.sync_all()?;
        fs::rename(draft, path)
    }
}

fn absolute_text(path: &Path) -> Result<String> {
    let absolute = absolute(path).map_err(|error| Error::file("save", path, error))?;
    absolute
        .into_os_string()
        .into_string()
        .map_err(|_| Error::file("save", path, "its name is not UTF-8"))
}

fn is_name(text: &str) -> bool {
    text.starts_with(char::is_alphanumeric)
        && text.chars().count() <= MAX_NAME_CHARS
        && text
            .chars()
            .all(|c| c.is_alphanumeric() || "-_.".contains(c))
}

/// Shorter than all keys and tickets.
const MAX_NAME_CHARS: usize = 40;
