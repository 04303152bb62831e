//! Generates the traits of etcd and Pub/Sub.

use std::path::Path;

fn main() -> Result<(), blixard_rpc_build::Error> {
    let packages = Path::new(env!("PACKAGES"));
    let go = packages.join("usr/share/gocode/src");
    let includes = [
        go.join("go.etcd.io"),
        go.join("github.com/gogo/protobuf"),
        packages.join("package"),
    ];
    // etcd 3.5 has moved its schema.
    let etcd = [
        "etcd/api/etcdserverpb/rpc.proto",
        "etcd/etcdserver/etcdserverpb/rpc.proto",
    ];
    let etcd = etcd.into_iter().filter(|it| includes[0].join(it).exists());
    let files = etcd.chain(["google/pubsub/v1/pubsub.proto"]);
    blixard_rpc_build::Builder::new()
        .default_bodies(true)
        .compile(files, &includes)
}
