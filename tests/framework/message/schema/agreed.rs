//! Compares the services in `services/` with the checked-in schemas in `services/proto`, and reports breaking changes.

use blixard_harness::tools::root;

/// `UPDATE_PROTO=1 cargo test-framework --test framework agreed` accepts compatible changes.
#[test]
fn schemas_match_the_checked_in_files() {
    blixard_rpc_schema::check(
        root().join("services/proto"),
        &blixard_services::all_descriptors(),
    );
}

#[test]
fn every_service_is_in_the_list() {
    let mut declared = 0;
    let mut open = vec![root().join("services/src")];
    while let Some(path) = open.pop() {
        if path.is_dir() {
            open.extend(
                std::fs::read_dir(path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
            continue;
        }
        let source = std::fs::read_to_string(path).unwrap();
        let attributes = source
            .lines()
            .filter(|line| line.starts_with("#[iroh_service"));
        declared += attributes.count();
    }
    assert!(declared > 0);
    assert_eq!(
        declared,
        blixard_services::all_descriptors().len(),
        "a service in services/src is not in `blixard_services::all_descriptors()`, and so its schema is not kept"
    );
}
