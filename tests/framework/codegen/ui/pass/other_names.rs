//! Types of the framework under other names, generated types under other names, and functions of the user with the names of generated ones.
#![deny(warnings)]

use blixard_rpc::{Channel, Context as Cx, Memory, Result as Outcome, Streaming as RpcStream, block_on, iroh_service};

#[iroh_service(prefix = "Machine")]
pub trait Vm {
    async fn echo(&self, cx: &Cx, lines: RpcStream<String>) -> Outcome<RpcStream<String>>;
    async fn add(&self, a: u32, b: u32) -> Outcome<Vec<u32>>;
}

#[iroh_service]
pub trait VmService {
    async fn connect(&self) -> Outcome<u32>;
}

pub struct VmAddRequest;

struct Mine;

impl Vm for Mine {
    async fn echo(&self, _: &Cx, lines: RpcStream<String>) -> Outcome<RpcStream<String>> {
        Ok(lines)
    }
    async fn add(&self, a: u32, b: u32) -> Outcome<Vec<u32>> {
        Ok(vec![a + b])
    }
}

impl VmService for Mine {
    async fn connect(&self) -> Outcome<u32> {
        Ok(7)
    }
}

impl MachineClient {
    fn connect() -> Self {
        Self::new(Channel::new(Memory::new(MachineServer::new(Mine))))
    }
}

#[cfg_attr(test, test)]
fn main() -> Outcome<()> {
    let proto = MachineService::descriptor().proto().unwrap();
    assert!(proto.contains("service Vm {") && proto.contains("message VmAddRequest {"), "{proto}");
    block_on(async {
        let vm = MachineClient::connect();
        assert_eq!(vm.add(1, 2).await?, [3]);
        let lines = vm.echo(&Cx::background(), RpcStream::from_iter(["a".to_owned()])).await?;
        assert_eq!(lines.collect().await?, ["a"]);
        let other = VmServiceClient::new(Channel::new(Memory::new(VmServiceServer::new(Mine))));
        assert_eq!(VmServiceClient::connect(&other).await?, 7);
        Ok(())
    })
}
