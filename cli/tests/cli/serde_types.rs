//! `call` reads and prints the values of serde types as JSON.

use blixard_rpc::{Result, iroh_service, serve};
use serde_json::{Value, json};

use crate::user::User;

#[iroh_service(serde)]
trait Documents {
    async fn repeat(&self, document: Value, times: u32) -> Result<Vec<Value>> {
        Ok(vec![document; times as usize])
    }
}

impl Documents for () {}

#[tokio::test]
async fn a_serde_type_is_plain_json() {
    let mut user = User::new();
    user.serve(serve(DocumentsServer::new(()))).await;
    let line =
        r#"blixard call $TICKET Documents/Repeat '{"document": {"a": [null, -1]}, "times": 1}'"#;
    assert_eq!(user.json(line).await, json!({"value": [{"a": [null, -1]}]}));
    let template = user
        .json("blixard call $TICKET Documents/Repeat --template")
        .await;
    assert_eq!(template, json!({"document": null, "times": 0}));
}
