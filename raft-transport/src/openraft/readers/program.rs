//! The id of a program: members with the same id read the same commands.
//!
//! serde cannot describe what a type accepts, so the id is a hash of the executable file. Two builds of the same source may have different
//! ids, which costs a question and is never wrong.

use std::{
    any::{TypeId, type_name},
    env,
    fs::{self, File},
    io,
    path::PathBuf,
    sync::OnceLock,
};

use blixard_rpc::{Result, Status};

use super::outline::Outline;
use crate::{MemberId, openraft::with_store::Notes, random::random};

/// Id of a program. No program has the id 0, which stands for an unknown program in the tables that members store and send.
pub(super) type ProgramId = u64;

/// Returns the id of this program with the types `T`. One executable can contain several versions of a command.
pub(super) fn id<T: 'static>(outline: &Outline) -> ProgramId {
    let types = (type_name::<T>(), TypeId::of::<T>());
    hash(format!("{:?}", (executable(), types, outline)).as_bytes()).max(1)
}

/// Returns the notes of a member, if they state its program.
///
/// # Errors
/// Returns `FAILED_PRECONDITION` otherwise. The member then runs a release that can misread commands, and cannot be asked about them.
pub(crate) fn require_program(member: MemberId, notes: Option<Notes>) -> Result<Notes> {
    notes.filter(|notes| notes.program != 0).ok_or_else(|| {
        Status::failed_precondition(format!(
            "member {member} runs a release before 0.2.0: upgrade all members to 0.2.0 first, or stop them and upgrade them together"
        ))
    })
}

/// Returns a hash of the file that contains this code, or a random number if the file cannot be read. The first call reads the file.
pub(crate) fn executable() -> u64 {
    static HASH: OnceLock<u64> = OnceLock::new();
    let read = || {
        let mut hasher = blake3::Hasher::new();
        hasher.update_reader(File::open(path()?)?)?;
        io::Result::Ok(hash(hasher.finalize().as_bytes()))
    };
    *HASH.get_or_init(|| read().unwrap_or_else(|_| random()))
}

pub(super) fn hash(bytes: &[u8]) -> u64 {
    let mut first = [0; 8];
    first.copy_from_slice(&blake3::hash(bytes).as_bytes()[..8]);
    u64::from_le_bytes(first)
}

fn path() -> io::Result<PathBuf> {
    let program = env::current_exe()?;
    if !cfg!(target_os = "linux") {
        return Ok(program);
    }
    // The code may belong to a shared library, such as an extension of an interpreter.
    let code = (executable as fn() -> u64) as usize;
    let maps = fs::read_to_string("/proc/self/maps")?;
    let file = maps.lines().find_map(|line| {
        let (start, end) = line.split_once(' ')?.0.split_once('-')?;
        let [start, end] = [start, end].map(|it| usize::from_str_radix(it, 16).ok());
        let file = &line[line.find('/')?..];
        (start?..end?).contains(&code).then(|| PathBuf::from(file))
    });
    match file.ok_or(io::ErrorKind::NotFound)? {
        // This link leads to the running file also after an upgrade has replaced it.
        file if file == program => Ok("/proc/self/exe".into()),
        file => Ok(file),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_this_program_is_found() {
        let [found, own] = [path(), env::current_exe()].map(|it| it.unwrap().canonicalize());
        assert_eq!(found.unwrap(), own.unwrap());
    }
}
