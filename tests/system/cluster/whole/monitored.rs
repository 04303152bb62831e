//! The dashboard and the alerts refer only to metrics that a node exports.

use std::{collections::BTreeSet, fs, time::Duration};

use blixard_harness::tools::root;

use super::{Cluster, patiently};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dashboard_and_alerts_use_existing_metrics() {
    let cluster = Cluster::start("monitored", 1).await;
    let text = cluster.metrics(1).await;
    assert!(text.starts_with("HTTP/1.1 200 OK"), "{text}");
    let kinds = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let mut counted = BTreeSet::new();
    for (name, kind) in kinds.filter_map(|line| line.split_once(' ')) {
        match kind {
            "histogram" => {
                counted.extend(["bucket", "sum", "count"].map(|end| format!("{name}_{end}")));
            }
            _ => drop(counted.insert(name.to_owned())),
        }
    }
    let folder = root().join("node/monitoring");
    let dashboard = fs::read_to_string(folder.join("dashboard.json")).unwrap();
    let parsed: serde_json::Value = serde_json::from_str(&dashboard).unwrap();
    assert!(parsed["panels"].as_array().unwrap().len() > 10);
    let alerts = fs::read_to_string(folder.join("alerts.yml")).unwrap();
    assert!(alerts.matches("- alert: ").count() > 5);
    for (file, text) in [("dashboard.json", dashboard), ("alerts.yml", alerts)] {
        let named = names(&text);
        assert!(named.len() > 5, "{file}: {named:?}");
        for name in named {
            assert!(
                counted.contains(&name),
                "{file} names {name}, of {counted:#?}"
            );
        }
    }

    // Other requests get an answer, and do not disturb the server.
    assert!(cluster.get(1, "/other").await.starts_with("HTTP/1.1 404"));
    let serves = async {
        while cluster.count(1, "blixard_node_serving ").await == 0 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    patiently(serves).await;
}

/// Returns all words that begin like a metric.
fn names(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let metrics = words.filter(|word| word.starts_with("blixard_") || word.starts_with("iroh_"));
    metrics.map(str::to_owned).collect()
}
