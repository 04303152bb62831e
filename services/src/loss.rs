//! [`losses`]: tells what an action would lose. No I/O.
//!
//! The owners of data only describe what they have, as [`Asset`]s. Each command and each automatic
//! action passes those here, and continues only if nothing is lost or its user has agreed.

use blixard_rpc::{Result, message};

/// An action on one node that can lose data.
#[message]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Ends the process of the machine with this name, in order to stop or restart it.
    EndGuest(String),
    /// Moves the machine with this name while it runs.
    MoveGuest(String),
    /// Deletes the machine with this name.
    DeleteMachine(String),
    /// Removes the image with this name.
    RemoveImage(String),
    /// Takes the node out of its cluster.
    Leave,
    /// Returns the machine with this name to a snapshot.
    RestoreSnapshot(String),
}

impl Action {
    /// Returns whether the action affects the machine with this name.
    #[must_use]
    pub fn affects_machine(&self, name: &str) -> bool {
        match self {
            Self::EndGuest(it)
            | Self::MoveGuest(it)
            | Self::DeleteMachine(it)
            | Self::RestoreSnapshot(it) => it == name,
            Self::RemoveImage(_) => false,
            Self::Leave => true,
        }
    }

    /// Returns whether the action affects the image with this name.
    #[must_use]
    pub fn affects_image(&self, name: &str) -> bool {
        matches!(self, Self::Leave) || matches!(self, Self::RemoveImage(it) if it == name)
    }
}

/// Something that a node has.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Asset {
    /// A machine, with or without a record.
    Machine {
        /// Name of the machine.
        machine: String,
    },
    /// The memory of a running guest.
    Guest {
        /// Name of the machine.
        machine: String,
    },
    /// The changes of a machine to its base images, with their snapshots.
    Overlays {
        /// Name of the machine.
        machine: String,
    },
    /// The snapshots in one disk of a machine.
    Snapshots {
        /// Name of the machine.
        machine: String,
        /// Names of the snapshots, or the reason why they cannot be read.
        names: Result<Vec<String>, String>,
    },
    /// A file that a guest uses, although the file was deleted, renamed or replaced.
    DisplacedFile {
        /// Name of the machine.
        machine: String,
        /// Former path of the file.
        path: String,
    },
    /// The content of an image.
    Image {
        /// Names of the image on this node.
        names: Vec<String>,
        /// Whether another node has just verified its own copy.
        has_copy: bool,
    },
    /// An item in the trash that no user has given up.
    SetAside {
        /// Id of the item.
        id: String,
    },
}

/// Describes everything that an action would lose. If the assets are unknown, for example because
/// their node does not answer, that counts as a loss.
#[must_use]
pub fn losses(action: &Action, assets: Result<Vec<Asset>>) -> Vec<String> {
    match assets {
        Ok(assets) => assets.iter().filter_map(|it| loss(action, it)).collect(),
        Err(status) => vec![format!("data that cannot be listed ({})", status.message())],
    }
}

fn loss(action: &Action, asset: &Asset) -> Option<String> {
    Some(match (action, asset) {
        (Action::Leave, Asset::Machine { machine }) => format!("the machine {machine}"),
        (Action::Leave, Asset::SetAside { id }) => format!("the item {id} in the trash"),
        (
            Action::Leave,
            Asset::Image {
                names,
                has_copy: false,
            },
        ) => only_copy(names),
        // The content stays while another name refers to it.
        (
            Action::RemoveImage(name),
            Asset::Image {
                names,
                has_copy: false,
            },
        ) if names.iter().all(|it| it == name) => only_copy(names),
        (Action::DeleteMachine(name) | Action::RestoreSnapshot(name), Asset::Guest { machine })
            if name == machine =>
        {
            format!("the running guest of {machine}")
        }
        (Action::DeleteMachine(name), Asset::Overlays { machine }) if name == machine => {
            format!("the disks and snapshots of {machine}")
        }
        // QEMU copies only the current content of a disk that is in use.
        (Action::MoveGuest(name), Asset::Snapshots { machine, names }) if name == machine => {
            match names {
                Ok(names) if names.is_empty() => return None,
                Ok(names) => format!("the snapshots {} of {machine}", names.join(", ")),
                Err(why) => format!("any snapshots of {machine} ({why})"),
            }
        }
        (_, Asset::DisplacedFile { machine, path }) if action.affects_machine(machine) => {
            format!("the file {path} of {machine}, which was deleted or replaced")
        }
        _ => return None,
    })
}

fn only_copy(names: &[String]) -> String {
    format!("the only copy of the image {}", names.join(" and "))
}

#[cfg(test)]
mod tests {
    use blixard_rpc::Status;

    use super::*;

    #[test]
    fn each_action_loses_only_what_it_affects() {
        let web = || "web".to_owned();
        let image = |names: &[&str], has_copy| Asset::Image {
            names: names.iter().map(|it| (*it).to_owned()).collect(),
            has_copy,
        };
        let snapshots = |names| Asset::Snapshots {
            machine: web(),
            names,
        };
        let actions = [
            Action::EndGuest(web()),
            Action::MoveGuest(web()),
            Action::DeleteMachine(web()),
            Action::RemoveImage("a".into()),
            Action::Leave,
            Action::RestoreSnapshot(web()),
        ];
        for (asset, expected) in [
            (Asset::Machine { machine: web() }, "....x."),
            (Asset::Guest { machine: web() }, "..x..x"),
            (Asset::Overlays { machine: web() }, "..x..."),
            (
                Asset::Overlays {
                    machine: "db".into(),
                },
                "......",
            ),
            (snapshots(Ok(Vec::new())), "......"),
            (snapshots(Ok(vec!["monday".into()])), ".x...."),
            (snapshots(Err("damaged".into())), ".x...."),
            (
                Asset::DisplacedFile {
                    machine: web(),
                    path: "d.raw".into(),
                },
                "xxx.xx",
            ),
            (image(&["a"], false), "...xx."),
            (image(&["a", "b"], false), "....x."),
            (image(&["a"], true), "......"),
            (Asset::SetAside { id: "1".into() }, "....x."),
        ] {
            let found = actions.iter().map(|it| {
                if losses(it, Ok(vec![asset.clone()])).is_empty() {
                    '.'
                } else {
                    'x'
                }
            });
            assert_eq!(String::from_iter(found), expected, "{asset:?}");
        }
        assert!(
            actions
                .iter()
                .all(|it| losses(it, Err(Status::unavailable("silent"))).len() == 1)
        );
    }
}
