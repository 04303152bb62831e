//! [`check`]: a test that compares services with the checked-in `.proto` files.

use std::{env, path::PathBuf};

use blixard_rpc::schema::ServiceDescriptor;

use crate::golden::Golden;

/// Compares the `.proto` files in `folder` with `services`, and panics if they differ. Call this function in a test:
///
/// ```
/// # use blixard_rpc::{Result, iroh_service};
/// # #[iroh_service(package = "demo.v1")]
/// # trait Greeter { async fn greet(&self, name: String) -> Result<String>; }
/// #[test]
/// # fn never() {}
/// fn the_schema_is_what_was_agreed() {
///     blixard_rpc_schema::check(concat!(env!("CARGO_MANIFEST_DIR"), "/proto"), &[GreeterService::descriptor()]);
/// }
/// ```
///
/// Check the folder in, and keep no other `.proto` files in it. After a change of a service, the panic message lists the breaking changes for
/// running programs, for users of JSON, and for code that is generated again. If the environment variable `UPDATE_PROTO` is `1`, the function
/// updates the files after compatible changes. If the variable is `breaking`, the function updates the files after any change.
///
/// # Panics
/// Panics if the files differ from the services, or cannot be read or written.
#[allow(
    clippy::test_attr_in_doctest,
    reason = "it is what the reader is to write"
)]
#[track_caller]
pub fn check(folder: impl Into<PathBuf>, services: &[&ServiceDescriptor]) {
    let update = env::var(UPDATE).ok();
    if let Err(message) = judge(folder.into(), services, update.as_deref()) {
        panic!("\n{message}");
    }
}

/// Compares and updates the files. The error describes the differences and how to resolve them.
fn judge(
    folder: PathBuf,
    services: &[&ServiceDescriptor],
    update: Option<&str>,
) -> Result<(), String> {
    let golden = Golden::compare(folder, services).map_err(|error| {
        format!("The schema cannot be compared with the checked-in files.\n{error}")
    })?;
    let may = match update {
        None => golden.is_current(),
        Some("breaking") => true,
        Some("1") => golden.breaks().is_empty(),
        Some(other) => {
            return Err(format!(
                "{UPDATE} is `{other}`: use `1` to accept compatible changes, or `breaking` to accept all changes."
            ));
        }
    };
    if may {
        return golden.write().map_err(|error| error.to_string());
    }
    let advice = if golden.breaks().is_empty() {
        format!(
            "This change is compatible: programs with the old and the new schema understand each other. To accept the change, run the test \
             again with {UPDATE}=1, and commit the files."
        )
    } else {
        format!(
            "Undo the change, follow the advice after `Instead`, or add a new version of the package and serve both versions. If no other \
             program uses the old schema yet, run the test again with {UPDATE}=breaking, and commit the files."
        )
    };
    Err(format!("{golden}\n{advice}"))
}

const UPDATE: &str = "UPDATE_PROTO";

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::fixture::{Folder, breaking, compatible, first};

    struct Checked(Folder);

    impl Checked {
        #[track_caller]
        fn passes(&self, service: &ServiceDescriptor, update: Option<&str>) {
            let judged = judge(self.0.to_path_buf(), &[service], update);
            assert_eq!(judged, Ok(()));
            assert_eq!(self.0.text(), Some(service.proto().unwrap()));
        }

        /// Checks that the comparison fails, that the message contains `parts`, and that the file does not change.
        #[track_caller]
        fn fails(&self, services: &[&ServiceDescriptor], update: Option<&str>, parts: &[&str]) {
            let before = self.0.text();
            let message = judge(self.0.to_path_buf(), services, update).unwrap_err();
            for part in parts {
                assert!(message.contains(part), "`{part}` is not in\n{message}");
            }
            assert_eq!(self.0.text(), before);
        }
    }

    #[test]
    fn from_the_first_version_to_the_last() {
        let checked = Checked(Folder::new("check"));
        let new = [
            "demo/v1/demo.proto does not exist yet.",
            "This change is compatible",
            "UPDATE_PROTO=1",
        ];
        checked.fails(&[first()], None, &new);
        checked.passes(first(), Some("1"));
        checked.passes(first(), None);
        checked.passes(first(), Some("1"));
        let compatible_change = [
            "demo/v1/demo.proto differs from the services:\n",
            "\n+   rpc Leave(GreeterLeaveRequest) returns (GreeterLeaveResponse);\n",
            "This change is compatible",
            "UPDATE_PROTO=1",
        ];
        checked.fails(&[compatible()], None, &compatible_change);
        checked.passes(compatible(), Some("1"));
        let breaking_change = [
            "-   string name = 1;\n",
            "This breaks running clients and servers:\n",
            "  - demo.v1.Greeter.Leave: it was removed\n",
            "  - demo.v1.GreeterGreetRequest.name (field 1): it was removed, and `polite` now has its number\n",
            "\n      Instead: use another number for `polite`, and write `#[reserved(1, \"name\")]` before the type\n",
            "UPDATE_PROTO=breaking",
        ];
        checked.fails(&[breaking()], None, &breaking_change);
        checked.fails(&[breaking()], Some("1"), &breaking_change);
        checked.passes(breaking(), Some("breaking"));
        checked.fails(&[breaking()], Some("yes"), &["UPDATE_PROTO is `yes`"]);
        let removed = [
            "demo/v1/demo.proto does not describe any current service.",
            "  - service demo.v1.Greeter: it was removed\n",
        ];
        checked.fails(&[], None, &removed);
        assert_eq!(
            judge(checked.0.to_path_buf(), &[], Some("breaking")),
            Ok(())
        );
        assert_eq!(checked.0.text(), None);
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        let checked = Checked(Folder::new("unreadable"));
        checked.passes(first(), Some("1"));
        fs::write(checked.0.file(), "syntax = \"proto3\";\n<<<<<<< ours\n").unwrap();
        let parts = ["cannot be compared", "demo/v1/demo.proto: "];
        checked.fails(&[first()], None, &parts);
    }

    #[test]
    #[should_panic(expected = "demo.proto does not exist yet")]
    fn a_test_fails_with_the_message() {
        check(Folder::new("panic").to_path_buf(), &[first()]);
    }
}
