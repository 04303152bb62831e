//! Roles of nodes that only another member has named.

use std::{env, fs, process};

use blixard_node::cluster::{
    admission::{Admission, Record},
    gate::Gate,
};
use blixard_services::auth::Policy;

fn key(byte: u8) -> String {
    format!("{byte:02x}").repeat(32)
}

#[test]
fn introduced_nodes_keep_their_role_only_as_members() {
    let file = env::temp_dir().join(format!("blixard-gate-{}.toml", process::id()));
    let admin = format!("[peers.ada]\nkey = '{}'\nroles = ['admin']", key(1));
    fs::write(&file, admin).unwrap();
    let gate = Gate::open(&file, Policy::new()).unwrap();
    fs::remove_file(file).unwrap();
    let known = || {
        let text = gate.text().unwrap();
        [4, 5].map(|it| text.contains(&key(it)))
    };
    gate.introduce(4, &key(4)).unwrap();
    gate.introduce(5, &key(5)).unwrap();
    assert_eq!((known(), gate.has_introduced()), ([true, true], true));
    assert_eq!(gate.retain(|id, _| id == 4).unwrap(), [5]);
    assert_eq!((known(), gate.has_introduced()), ([true, false], true));

    // From now on, the node has its role from the cluster, which can also remove it.
    let mut admission = Admission::default();
    let node = Record::new(&key(4)).with("id", 4);
    admission.set_peer(node.with("role", "node"));
    gate.set_admission(admission).unwrap();
    assert!(gate.retain(|_, _| true).unwrap().is_empty());
    assert_eq!((known(), gate.has_introduced()), ([true, false], false));
    gate.set_admission(Admission::default()).unwrap();
    assert_eq!(known(), [false, false]);
}
