//! Roles of keys, and rules and policies that name methods by generated constants.

use blixard_harness::folder::Folder;
use blixard_rpc::{
    Code, Context, Layer, Memory, Result, Router, iroh_service,
    middleware::{Authorize, CallPolicy, MethodPolicy, Role, Roles},
    serve,
    setup::Serving,
    transport::iroh::SecretKey,
};

#[iroh_service(package = "shop.v1")]
trait Shop {
    async fn log_in(&self, cx: &Context) -> Result<()> {
        cx.session()?.set(Role("guest"));
        Ok(())
    }
    async fn look(&self) -> Result<()> {
        Ok(())
    }
    #[rpc(name = "Purchase")]
    async fn buy(&self) -> Result<()> {
        Ok(())
    }
    async fn r#type(&self) -> Result<()> {
        Ok(())
    }
}

impl Shop for () {}

async fn start(roles: Roles) -> Result<Serving> {
    let router = Router::new()
        .add(ShopServer::new(()))
        .layer(Authorize::new(roles));
    serve(router).bind("127.0.0.1:0").spawn().await
}

fn load(text: &str) -> Result<Roles> {
    let folder = Folder::new("roles");
    let path = folder.path().join("roles.toml");
    std::fs::write(&path, text)?;
    Roles::load(path)
}

#[test]
fn constants_have_the_paths_of_their_methods() {
    let paths = ShopService::descriptor().methods.iter().map(|it| it.path);
    assert!(paths.eq([
        ShopService::LOG_IN,
        ShopService::LOOK,
        ShopService::BUY,
        ShopService::TYPE
    ]));
    assert_eq!(ShopService::BUY, "/shop.v1.Shop/Purchase");
}

#[tokio::test]
async fn a_caller_needs_a_role_of_its_key_or_of_its_login() {
    let (customer, stranger) = (SecretKey::generate(), SecretKey::generate());
    let file = format!(
        "\u{feff}[customer]\r\nkeys = ['{}']\r\nmethods = ['/shop.v1.Shop/Look']\r\n",
        customer.public()
    );
    let roles = load(&file)
        .unwrap()
        .allow("customer", [ShopService::BUY])
        .allow("guest", [ShopService::LOOK]);
    let server = start(roles.open([ShopService::LOG_IN])).await.unwrap();
    for (key, logs_in, expected) in [
        (&customer, false, [true, true, false]),
        (&stranger, true, [true, false, false]),
        (&stranger, false, [false; 3]),
    ] {
        let shop = ShopClient::connect(server.ticket())
            .key(key.clone())
            .await
            .unwrap();
        if logs_in {
            shop.log_in(&Context::background()).await.unwrap();
        }
        let results = [shop.look().await, shop.buy().await, shop.r#type().await];
        let expected = expected.map(|it| it.then_some(()).ok_or(Code::PermissionDenied));
        assert_eq!(
            results.map(|it| it.map_err(|status| status.code())),
            expected
        );
    }
}

#[tokio::test]
async fn a_mistake_in_the_file_prevents_the_start() {
    for (text, cause) in [
        (
            "[customer]\nmethods = ['/shop.v1.Shop/Buy']",
            "customer.methods: the server has no method",
        ),
        ("[customer]\nmethods = ['shop.v1.Shop/Look']", "no method"),
        ("[custmer]\nkeys = []", "custmer"),
        ("[customer]\nkeys = ['abc']", "customer.keys"),
        ("[customer]\nkey = []", "unknown field"),
    ] {
        let started = async { start(load(text)?.allow("customer", [ShopService::BUY])).await };
        let status = started.await.unwrap_err();
        assert!(
            status.message().contains(cause) && status.message().contains("roles.toml"),
            "{status}"
        );
    }
}

#[test]
fn a_call_policy_names_methods_that_exist() {
    let by_name = |name| CallPolicy::new().method("shop.v1.Shop", name, MethodPolicy::new());
    assert_eq!(
        CallPolicy::new().path(ShopService::BUY, MethodPolicy::new()),
        by_name("Purchase")
    );
    let check = |name: &str| {
        let json = format!(
            r#"{{"methodConfig": [{{"name": [{{}}, {{"service": "shop.v1.Shop", "method": "{name}"}}], "timeout": "1s"}}]}}"#
        );
        CallPolicy::from_json(&json)?
            .check(&[ShopService::descriptor()])
            .map(drop)
    };
    check("Purchase").unwrap();
    check("").unwrap();
    assert!(
        check("Buy")
            .unwrap_err()
            .message()
            .contains("shop.v1.Shop/Buy")
    );
}

#[tokio::test]
async fn a_misspelt_entry_of_a_call_policy_fails_the_calls_of_its_service() {
    for (name, is_mistake) in [
        ("shop.v1.Shop", false),
        ("shop.v1.Shop/Purchase", false),
        ("shop.v2.Shop/Buy", false),
        ("shop.v1.Shopping/Buy", false),
        ("shop.v1.Shop/Buy", true),
        ("shop.v1.Shop/purchase", true),
        ("Shop/Purchase", true),
        ("Shop", true),
    ] {
        let retried = MethodPolicy::new().retry(3, [Code::Unavailable]);
        let policy = CallPolicy::new()
            .all(retried)
            .path(name, MethodPolicy::new());
        let shop = ShopClient::new(policy.layer(Memory::new(ShopServer::new(()))));
        match shop.buy().await {
            Ok(()) => assert!(!is_mistake, "{name}"),
            Err(status) => {
                assert!(
                    is_mistake && status.message().contains(name),
                    "{name}: {status}"
                );
                assert_eq!(status.code(), Code::InvalidArgument);
            }
        }
    }
}
