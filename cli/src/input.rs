//! [`Input`]: the requests of a call as JSON, from an argument, a file or standard input.

use std::{
    cell::Cell,
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::PathBuf,
    thread,
};

use blixard_rpc::{SizeLimits, transcode::MAX_JSON_BYTES};
use serde_json::{Deserializer, value::RawValue};
use tokio::sync::mpsc;

use crate::{
    error::{Error, Result},
    text::{self, NOT_TEXT},
};

#[derive(Debug)]
pub(crate) enum Input {
    Argument(String),
    File(PathBuf),
    Stdin,
}

/// JSON values, which end after the first error.
pub(crate) type Values = mpsc::Receiver<Result<Box<RawValue>>>;

impl Input {
    pub(crate) fn of(argument: &str) -> Self {
        match argument.strip_prefix('@') {
            Some("" | "-") => Self::Stdin,
            Some(path) => Self::File(path.into()),
            None if argument == "-" => Self::Stdin,
            None => Self::Argument(argument.to_owned()),
        }
    }

    /// Reads the values on a thread of their own, so that a call can end while its input is still open.
    pub(crate) fn values(self, sizes: SizeLimits) -> Values {
        let max_bytes = MAX_JSON_BYTES.max(2 * sizes.message_bytes());
        let (sender, values) = mpsc::channel(4);
        thread::spawn(move || {
            if let Err(error) =
                self.read(max_bytes, |value| sender.blocking_send(Ok(value)).is_ok())
            {
                let _ = sender.blocking_send(Err(self.explain(&error)));
            }
        });
        values
    }

    fn read(
        &self,
        max_bytes: usize,
        mut send: impl FnMut(Box<RawValue>) -> bool,
    ) -> serde_json::Result<()> {
        let left_bytes = Cell::new(max_bytes);
        let reader = BufReader::new(Limited(
            self.open().map_err(serde_json::Error::io)?,
            &left_bytes,
            max_bytes,
        ));
        for value in Deserializer::from_reader(reader).into_iter() {
            left_bytes.set(max_bytes);
            if !send(value?) {
                break;
            }
        }
        Ok(())
    }

    /// Returns the input as UTF-8 without a byte order mark.
    fn open(&self) -> io::Result<Box<dyn BufRead + '_>> {
        let mut reader: Box<dyn BufRead> = match self {
            Self::Argument(json) => Box::new(json.as_bytes()),
            Self::File(path) => Box::new(BufReader::new(File::open(path)?)),
            Self::Stdin => Box::new(io::stdin().lock()),
        };
        match reader.fill_buf()? {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
                return Ok(Box::new(io::Cursor::new(text::read(reader)?)));
            }
            [0xef, 0xbb, 0xbf, ..] => reader.consume(3),
            start if is_binary(start) => return Err(io::Error::other(NOT_TEXT)),
            _ => {}
        }
        Ok(reader)
    }

    fn explain(&self, error: &serde_json::Error) -> Error {
        let name = match self {
            Self::Argument(_) => "the request".to_owned(),
            Self::File(path) => path.display().to_string(),
            Self::Stdin => "standard input".to_owned(),
        };
        Error::usage(match self {
            _ if error.is_io() => format!("cannot read JSON from {name}: {error}"),
            Self::Argument(path) if path.ends_with(".json") || PathBuf::from(path).is_file() => {
                format!("the request is not JSON; to send this file, write @{path}")
            }
            _ => format!(
                r#"{name} is not valid JSON: {error}; write a message like {{"name": "Ada"}}, with straight double quotes"#
            ),
        })
    }
}

fn is_binary(start: &[u8]) -> bool {
    start.iter().any(|byte| *byte < b'\t')
        || str::from_utf8(start).is_err_and(|error| error.error_len().is_some())
}

/// Fails when the remaining bytes of a value are used up.
struct Limited<'a, R>(R, &'a Cell<usize>, usize);

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(buffer)?;
        let left = self.1.get().checked_sub(read).ok_or_else(|| {
            io::Error::other(format!("a message is over the limit of {} bytes of JSON; send it in parts, as a stream, or raise --max-message-bytes", self.2))
        })?;
        self.1.set(left);
        Ok(read)
    }
}
