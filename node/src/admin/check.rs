//! `node check`: validates a configuration without starting the node.

use std::path::Path;

use blixard_rpc::{Router, internal::small_file, transport::grpc::ServerTls};

use crate::{Failure, cluster::gate::Gate, config::NodeConfig, output::say};

/// Checks a configuration file, and the roles, keys and certificates that it names. Writes no file and binds no port, so the node may run.
///
/// # Errors
///
/// Returns the first mistake, with the file and the key.
pub(crate) fn run(file: &Path) -> Result<(), Failure> {
    let config = NodeConfig::load(file)?;
    check(&config).map_err(|mistake| format!("{}: {mistake}", file.display()))?;
    say!(
        "{} is valid: node {} of the cluster {:?}",
        file.display(),
        config.node.id,
        config.raft.cluster
    );
    Ok(())
}

fn check(config: &NodeConfig) -> Result<(), String> {
    Gate::check(&config.node.access).map_err(|error| format!("node.access: {error}"))?;
    for (index, member) in config.members.iter().enumerate() {
        member
            .member()
            .map_err(|error| format!("members[{index}].grpc: {}", error.message()))?;
        if config.members[..index]
            .iter()
            .any(|it| it.id == member.id || it.key == member.key)
        {
            return Err(format!(
                "members[{index}]: an earlier member has the same id or key"
            ));
        }
    }
    config.check_key()?;
    if config.needs_iroh() {
        config
            .server
            .endpoint()
            .map_err(|error| error.to_string())?;
    }
    if let Some(tls) = config.server.tls() {
        let certificate = read("grpc.tls.certificate_file", &tls.certificate_file)?;
        let key = read("grpc.tls.key_file", &tls.key_file)?;
        let valid = match &tls.client_authorities_file {
            Some(path) => ServerTls::mutual(
                &certificate,
                &key,
                &read("grpc.tls.client_authorities_file", path)?,
            ),
            None => ServerTls::new(&certificate, &key),
        };
        valid.map_err(|error| format!("grpc.tls: {}", error.message()))?;
    }
    // The roles of a node always decide who may call.
    config
        .server
        .check_grpc(Router::new().allow_everyone())
        .map_err(|error| error.to_string())
}

fn read(key: &str, path: &Path) -> Result<Vec<u8>, String> {
    small_file::read(path)
        .map_err(|error| format!("{key}: {} cannot be read: {error}", path.display()))
}
