//! The authority of a cluster signs certificates, and a node renews its own before it expires.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use blixard_harness::folder::Folder;
use blixard_node::{
    certificates::{
        self, Renewal, Renewed,
        authority::{Authority, NODE_VALIDITY},
    },
    layout::Layout,
};
use blixard_rpc::{
    Channel, Context, Result, Router,
    call::KeyId,
    iroh_service,
    runner::TlsSettings,
    transport::grpc::{ClientTls, GrpcConnector, GrpcServer, ServerTls},
};

fn read(folder: &Folder, file: &str) -> Vec<u8> {
    fs::read(folder.path().join(file)).unwrap()
}

#[iroh_service(package = "test.authority")]
trait Caller {
    /// Returns the names in the caller's certificate, and the ids of its keys.
    async fn names(&self, cx: &Context) -> Result<String>;
}

struct Handler;

impl Caller for Handler {
    async fn names(&self, cx: &Context) -> Result<String> {
        let names = cx.peer().certificate().unwrap().names().iter().cloned();
        let names = names.chain(KeyId::of(cx.peer()).map(|id| id.to_string()));
        Ok(names.collect::<Vec<_>>().join(" "))
    }
}

/// Calls a server that has the certificate in `server`, with the certificate in `client`.
async fn call(folder: &Folder, server: &str, client: &str) -> Result<Vec<String>> {
    let file = |who: &str, name: &str| read(folder, &format!("{who}/{name}.pem"));
    let authority = read(folder, "authority.pem");
    let tls = ServerTls::mutual(
        &file(server, "certificate"),
        &file(server, "key"),
        &authority,
    )?;
    let server = GrpcServer::new(Router::new().add(CallerServer::new(Handler))).tls(tls);
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let peer = format!("https://{}", server.local_addr().unwrap());
    let tls = ClientTls::mutual(
        &authority,
        &file(client, "certificate"),
        &file(client, "key"),
    )?;
    let connection = GrpcConnector::new().tls(tls).dial(&peer.parse()?).await?;
    let client = CallerClient::new(Channel::new(connection));
    let names = client.names(&Context::background()).await?;
    Ok(names.split(' ').map(str::to_owned).collect())
}

fn issue(folder: &Folder, who: &str, valid: Duration) -> String {
    let names = [who.to_owned(), "127.0.0.1".to_owned()];
    let authority = Authority::open(folder.path()).unwrap();
    let key = certificates::create(&folder.path().join(who), &names, &authority, valid);
    key.unwrap().to_string()
}

/// With a certificate from each release, as in a cluster that has grown.
#[tokio::test]
async fn new_certificates_work_with_those_of_commit_aaa05ce() {
    let folder = Folder::new("authority-mixed");
    let layout = Layout::create(folder.path(), 1).unwrap();
    Authority::create(folder.path(), "demo").unwrap();
    let key = issue(&folder, "node-2", NODE_VALIDITY);
    let names = call(&folder, "1", "node-2").await.unwrap();
    assert_eq!(names[0], "node-2");
    assert_eq!(names[2], key, "the key of iroh is recognized: {names:?}");
    assert!(names[3].starts_with("sha256:"), "{names:?}");
    let names = call(&folder, "node-2", "1").await.unwrap();
    assert_eq!(names[1], layout.members[0].key.to_string());
}

#[test]
fn the_authority_refuses_what_it_cannot_sign() {
    let folder = Folder::new("authority-refuses");
    let missing = Authority::open(folder.path()).unwrap_err().to_string();
    assert!(
        missing.contains("authority.pem") && missing.contains("copy"),
        "{missing}"
    );
    let authority = Authority::create(folder.path(), "demo").unwrap();
    let twice = Authority::create(folder.path(), "demo")
        .unwrap_err()
        .to_string();
    assert!(twice.contains("authority already"), "{twice}");
    let truncated = [0x30, 0x84, 0xFF, 0xFF, 0xFF, 0xFF];
    for key in [&[][..], &[0x30, 0x80, 0, 0], &truncated] {
        let error = authority.issue(&["node-1"], key, NODE_VALIDITY);
        let error = error.unwrap_err().to_string();
        assert!(error.contains("ECDSA on P-256"), "{error}");
    }
    let names = ["nöde".to_owned()];
    let error = certificates::create(&folder.path().join("1"), &names, &authority, NODE_VALIDITY);
    assert!(error.unwrap_err().to_string().contains("nöde"));
    assert!(!folder.path().join("1").exists());

    let key = folder.path().join("authority.key");
    let mode = |mode| fs::set_permissions(&key, fs::Permissions::from_mode(mode)).unwrap();
    assert_eq!(
        fs::metadata(&key).unwrap().permissions().mode() & 0o777,
        0o600
    );
    mode(0o644);
    let public = Authority::open(folder.path()).unwrap_err().to_string();
    assert!(public.contains("chmod 600"), "{public}");
    mode(0o600);
    let other = Folder::new("authority-other");
    Authority::create(other.path(), "demo").unwrap();
    fs::copy(other.path().join("authority.key"), &key).unwrap();
    let foreign = Authority::open(folder.path()).unwrap_err().to_string();
    assert!(foreign.contains("no certificate for the key"), "{foreign}");
}

#[tokio::test]
async fn a_certificate_is_renewed_in_the_last_third_of_its_validity() {
    let folder = Folder::new("authority-renewal");
    Authority::create(folder.path(), "demo").unwrap();
    let valid = |hours: u64| Duration::from_secs(hours * 60 * 60);
    let renew = |who: &str, authority: &Path| {
        let file = folder.path().join(who).join("certificate.pem");
        certificates::renew(&file, authority, NODE_VALIDITY)
    };
    // Every certificate is valid for an hour before it was issued. After 2 of 6 hours have passed, 4 remain; after 1 of 1.25, a fifth.
    issue(&folder, "fresh", valid(5));
    issue(&folder, "old", valid(1) / 4);
    let before = read(&folder, "fresh/certificate.pem");
    assert!(matches!(
        renew("fresh", folder.path()),
        Ok(Renewed::NotDue { .. })
    ));
    assert_eq!(read(&folder, "fresh/certificate.pem"), before);

    // A warning in time if the authority is missing or another one.
    let other = Folder::new("authority-renewal-other");
    for says in ["copy the authority", "another authority has issued it"] {
        let error = renew("old", other.path()).unwrap_err().to_string();
        for says in [says, "expires in 0 hours", "old/certificate.pem"] {
            assert!(error.contains(says), "{error}");
        }
        let _ = Authority::create(other.path(), "demo");
    }

    // An expired certificate is renewed too. Names and keys remain.
    issue(&folder, "expired", Duration::ZERO);
    // The validity ends with the current second.
    let status = loop {
        if let Err(status) = call(&folder, "expired", "fresh").await {
            break status;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert!(status.message().contains("expired"), "{status}");
    let names = call(&folder, "fresh", "old").await.unwrap();
    let key = read(&folder, "old/key.pem");
    assert!(matches!(
        renew("old", folder.path()),
        Ok(Renewed::Done { .. })
    ));
    assert!(matches!(
        renew("old", folder.path()),
        Ok(Renewed::NotDue { .. })
    ));
    assert_eq!(read(&folder, "old/key.pem"), key);
    assert_eq!(call(&folder, "fresh", "old").await.unwrap(), names);
    let own = folder.path().join("expired");
    let tls = serde_json::json!({
        "certificate_file": own.join("certificate.pem"),
        "key_file": own.join("key.pem"),
        "client_authorities_file": folder.path().join("authority.pem"),
    });
    let tls: TlsSettings = serde_json::from_value(tls).unwrap();
    let _renewal = Renewal::start(&tls, NODE_VALIDITY);
    call(&folder, "expired", "fresh").await.unwrap();
}
