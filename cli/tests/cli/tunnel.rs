//! Stock clients and servers give the same results directly and through `proxy` and `expose`.

use blixard_harness::tools::find;

use crate::user::User;

async fn compare(case: &str) {
    if find("PYTHON_WITH_GRPC", "python/bin/python").is_some() {
        let user = User::new();
        user.write("tunnel.py", include_str!("tunnel.py"));
        user.ok(&format!("python tunnel.py {case}")).await;
    }
}

#[tokio::test]
async fn arrow_flight_passes_with_large_batches_and_long_headers() {
    compare("arrow").await;
}

#[tokio::test]
async fn all_encodings_and_long_statuses_pass() {
    compare("grpcio").await;
}

#[tokio::test]
async fn etcd_passes_with_a_large_answer_and_ten_thousand_watches() {
    if find("ETCD", "etcd/usr/bin/etcd").is_some() {
        compare("etcd").await;
    }
}
