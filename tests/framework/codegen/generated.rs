//! Declarations that another macro generates, and types with their own traits of serde.

use blixard_rpc::{Memory, Result, RpcError, Status, Streaming, iroh_service, message};

macro_rules! declare {
    ($vis:vis $id:ident($inner:ty), $kind:ident { $($variant:ident = $number:expr),* }, $status:ty, $tag:literal $field:ident,
        $service:ident { $($method:ident($($argument:ident: $type:ty),*) -> $output:ty;)* }) => {
        #[message(without_serde)]
        #[derive(Debug, PartialEq)]
        $vis struct $id($inner);

        #[message]
        #[derive(Debug, PartialEq)]
        $vis enum $kind { $($variant = $number),* }

        #[derive(Debug, RpcError)]
        $vis enum Failure {
            #[rpc(message = "refused")]
            Refused { #[tag($tag)] $field: $kind },
            #[rpc(status)]
            Other($status),
        }

        #[iroh_service]
        $vis trait $service {
            $(async fn $method(&self, $($argument: $type),*) -> $output;)*
        }
    };
}

declare! {
    Id(u64), Kind { Small = -1, Large = 2 + 3 }, Status, 4 kind,
    Generated {
        refuse(id: &Id, name: &str, kinds: Streaming<Kind>) -> Result<(), Failure>;
        count(ids: &[Id]) -> anyhow::Result<Id>;
    }
}

impl serde::Serialize for Id {
    fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(&format_args!("{:x}", self.0))
    }
}

impl Generated for () {
    async fn refuse(&self, _: &Id, _: &str, mut kinds: Streaming<Kind>) -> Result<(), Failure> {
        Err(Failure::Refused {
            kind: kinds.next().await.unwrap()?,
        })
    }

    async fn count(&self, ids: &[Id]) -> anyhow::Result<Id> {
        Ok(Id(ids.iter().map(|it| it.0).sum()))
    }
}

#[tokio::test]
async fn generated_declarations_work() {
    let client = GeneratedClient::new(Memory::new(GeneratedServer::new(())));
    let refused = client
        .refuse(&Id(1), "a", Streaming::from_iter([Kind::Large]))
        .await;
    assert!(matches!(
        refused,
        Err(Failure::Refused { kind: Kind::Large })
    ));
    let sum = client.count(&[Id(250), Id(5)]).await.unwrap();
    assert_eq!(serde_json::to_string(&sum).unwrap(), r#""ff""#);
}
