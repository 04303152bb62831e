//! [`Stamp`]: the format of a redb file and the data folder that it belongs to, in a table that is the same in all formats.
//!
//! Files of releases before this table have format 1. Those releases ignore the table, so they can still open the file.

use std::{io, path::Path};

use redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition, TableError};

/// Format of a file.
#[derive(Clone, Copy, Debug)]
pub struct Format {
    /// Number of the format, starting at 1.
    pub version: u32,
    /// First release that can read files with this format. Older releases name it when they refuse the file.
    pub release: &'static str,
}

/// The table of a file with its format and its owner.
#[derive(Clone, Copy, Debug)]
pub struct Stamp<'a>(pub &'a Database);

impl Stamp<'_> {
    /// Checks the format of a file, and that the file belongs to the data folder with the id `folder`. Then records both.
    ///
    /// A file without an id belongs to the folder in which it is found.
    ///
    /// # Errors
    ///
    /// Returns `InvalidData` with the path, the problem and the remedy if the file has a newer format or belongs to another folder. The content of
    /// the file is then unchanged.
    pub fn write(self, path: &Path, format: Format, folder: Option<&str>) -> io::Result<()> {
        let mut writing = self.0.begin_write().map_err(io::Error::other)?;
        // Without this, opening a large file after a crash takes long, until another transaction sets it.
        writing.set_quick_repair(true);
        let mut table = writing.open_table(TABLE).map_err(io::Error::other)?;
        let found = |key: &str| -> io::Result<Option<String>> {
            let value = table.get(key).map_err(io::Error::other)?;
            Ok(value.map(|value| value.value().to_owned()))
        };
        let (version, release, owner) = (found(VERSION)?, found(RELEASE)?, found(FOLDER)?);
        let path = path.display();
        if let Some(version) = &version
            && version
                .parse::<u32>()
                .map_or(true, |version| version > format.version)
        {
            return Err(refused(format!(
                "{path} has the format {version}, and this release reads formats up to {}: install release {} or later; nothing was changed",
                format.version,
                release
                    .as_deref()
                    .unwrap_or("of the node that wrote the file"),
            )));
        }
        if let (Some(owner), Some(folder)) = (&owner, folder)
            && owner != folder
        {
            return Err(refused(format!(
                "{path} belongs to the data folder {owner}, but is in the data folder {folder}: put the file of this node back; nothing was changed"
            )));
        }
        let current = format.version.to_string();
        let is_current =
            version.as_ref() == Some(&current) && (owner.is_some() || folder.is_none());
        if !is_current {
            let mut set = |key, value: &str| table.insert(key, value).map(drop);
            set(VERSION, &current).map_err(io::Error::other)?;
            set(RELEASE, format.release).map_err(io::Error::other)?;
            if let Some(folder) = folder {
                set(FOLDER, folder).map_err(io::Error::other)?;
            }
        }
        drop(table);
        if is_current {
            writing.abort().map_err(io::Error::other)
        } else {
            writing.commit().map_err(io::Error::other)
        }
    }

    /// Returns the id of the data folder that owns a file, if the file names one.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn owner(self) -> io::Result<Option<String>> {
        self.read(FOLDER)
    }

    /// Returns whether a file has the first format.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn has_first_format(self) -> io::Result<bool> {
        Ok(self.read(VERSION)?.is_none_or(|version| version == "1"))
    }

    fn read(self, key: &str) -> io::Result<Option<String>> {
        let reading = self.0.begin_read().map_err(io::Error::other)?;
        let table = match reading.open_table(TABLE) {
            Ok(table) => table,
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            Err(error) => return Err(io::Error::other(error)),
        };
        let value = table.get(key).map_err(io::Error::other)?;
        Ok(value.map(|value| value.value().to_owned()))
    }

    /// Removes the owner of a file, so that it belongs to the next data folder that opens it.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be written.
    pub fn disown(self) -> io::Result<()> {
        let writing = self.0.begin_write().map_err(io::Error::other)?;
        writing
            .open_table(TABLE)
            .map_err(io::Error::other)?
            .remove(FOLDER)
            .map_err(io::Error::other)?;
        writing.commit().map_err(io::Error::other)
    }
}

fn refused(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

const TABLE: TableDefinition<'_, &str, &str> = TableDefinition::new("blixard");
const VERSION: &str = "format";
const RELEASE: &str = "release";
const FOLDER: &str = "folder";

#[cfg(test)]
mod tests {
    use redb::backends::InMemoryBackend;

    use super::*;

    const FIRST: Format = Format {
        version: 1,
        release: "0.1.0",
    };

    #[test]
    fn newer_and_foreign_files_are_refused() {
        let file = Database::builder()
            .create_with_backend(InMemoryBackend::new())
            .unwrap();
        let open = |format, folder| {
            Stamp(&file)
                .write(Path::new("a.redb"), format, folder)
                .map_err(|e| e.to_string())
        };
        // The second call finds the format of the first one. A file without a folder belongs to the first folder that opens it.
        open(FIRST, None).unwrap();
        open(FIRST, None).unwrap();
        open(FIRST, Some("x")).unwrap();
        open(FIRST, Some("x")).unwrap();
        let error = open(FIRST, Some("y")).unwrap_err();
        assert!(
            error.starts_with("a.redb belongs to the data folder x"),
            "{error}"
        );
        assert_eq!(Stamp(&file).owner().unwrap().as_deref(), Some("x"));
        Stamp(&file).disown().unwrap();
        assert_eq!(Stamp(&file).owner().unwrap(), None);
        open(FIRST, Some("y")).unwrap();
        Stamp(&file).disown().unwrap();

        let second = Format {
            version: 2,
            release: "0.3.0",
        };
        open(second, Some("x")).unwrap();
        let error = open(FIRST, Some("x")).unwrap_err();
        assert!(error.contains("install release 0.3.0 or later"), "{error}");
    }
}
