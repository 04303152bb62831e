//! [`CallPolicy`]: selects the settings of a call by its method.

use std::{
    collections::BTreeMap,
    ptr,
    sync::{Arc, OnceLock},
};

use super::method::MethodPolicy;
use crate::{
    call::{
        Channel, Dispatch, Layer, LayerState, Request, Response, Wait,
        retry::{Retrying, Throttle, respond_early},
    },
    message::{Result, ServiceDescriptor, Status},
    middleware::deadline::{Deadline, Deadlined},
    platform::Registry,
};

/// Layer of a client that sets deadlines, retries and hedging for services and methods.
///
/// The most specific entry applies alone: that of the method, of its service, or of all. With the feature
/// `json`, `CallPolicy::from_json` reads the service config of gRPC.
///
/// The calls of a generated client fail with `INVALID_ARGUMENT` if an entry names a method that its service lacks, or names the
/// service without its package. Otherwise a misspelt exception would leave its method to the retries of a wider entry.
///
/// # Examples
/// ```no_run
/// # async fn run(tickets: &str) -> blixard_rpc::Result<()> {
/// use std::time::Duration;
/// use blixard_rpc::{Code, connect, middleware::{CallPolicy, MethodPolicy}};
///
/// let limited = MethodPolicy::new().timeout(Duration::from_secs(2));
/// let policy = CallPolicy::new()
///     .service("shop.v1.Stock", limited.clone().retry(3, [Code::Unavailable]))
///     .method("shop.v1.Stock", "Count", limited.hedge(2, Duration::from_millis(20), []))
///     .retry_budget(10, 0.1);
/// let channel = connect(tickets).layer(policy).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
#[must_use]
pub struct CallPolicy {
    /// By `service/method`, `service` or the empty text.
    pub(super) methods: BTreeMap<String, MethodPolicy>,
    budget: Option<(u32, f64)>,
    pub(super) unsupported: Vec<String>,
}

impl CallPolicy {
    /// Creates a policy without entries.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the entry for methods that have no other.
    pub fn all(self, policy: MethodPolicy) -> Self {
        self.service("", policy)
    }

    /// Sets the entry of a service, whose name includes its package.
    pub fn service(mut self, service: &str, policy: MethodPolicy) -> Self {
        self.methods.insert(service.to_owned(), policy);
        self
    }

    /// Sets the entry of a method. Its name is that of the schema: `GetStock` for `fn get_stock`. Prefer [`path`](Self::path).
    pub fn method(self, service: &str, method: &str, policy: MethodPolicy) -> Self {
        self.service(&format!("{service}/{method}"), policy)
    }

    /// Sets the entry of a method by its generated constant, such as `StockService::GET_STOCK`. The compiler then notices a new name.
    pub fn path(self, path: &str, policy: MethodPolicy) -> Self {
        self.service(path.trim_start_matches('/'), policy)
    }

    /// Checks that each entry names one of `services`, or one of their methods. Use it for a policy from a file.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the first name that matches nothing.
    pub fn check(self, services: &[&ServiceDescriptor]) -> Result<Self> {
        let exists = |name: &str| name.is_empty() || services.iter().any(|it| has(it, name));
        match self.methods.keys().find(|name| !exists(name)) {
            None => Ok(self),
            Some(name) => Err(unknown(name)),
        }
    }

    /// Stops retries and hedging while many calls of the channel fail. By default, this layer has no budget.
    ///
    /// A failure with a listed code takes a token, and a success returns `token_ratio` tokens. Further attempts
    /// need more than half of `max_tokens`.
    pub const fn retry_budget(mut self, max_tokens: u32, token_ratio: f64) -> Self {
        self.budget = Some((max_tokens, token_ratio));
        self
    }

    /// Returns the paths of the fields of a service config that have no effect.
    #[must_use]
    pub fn unsupported(&self) -> &[String] {
        &self.unsupported
    }
}

impl Layer for CallPolicy {
    type Dispatch<D: Dispatch> = Channel;

    fn layer<D: Dispatch>(&self, inner: D) -> Channel {
        self.layer_shared(inner, &LayerState::default())
    }

    fn layer_shared<D: Dispatch>(&self, inner: D, state: &LayerState) -> Channel {
        let (inner, kept_bytes) = (Arc::new(Channel::new(inner)), Arc::default());
        let throttle = self
            .budget
            .map(|(max, ratio)| state.get(|| Throttle::with(max, ratio)));
        let apply = |policy: &MethodPolicy| {
            let repeated = Repeated {
                inner: Arc::clone(&inner),
                waits: policy.waits,
                has_rule: policy.has_rule,
                retrying: Arc::new(Retrying {
                    rule: policy.rule,
                    throttle: throttle.clone(),
                    kept_bytes: Arc::clone(&kept_bytes),
                }),
            };
            policy
                .timeout
                .map(Deadline::at_most)
                .unwrap_or_default()
                .layer(repeated)
        };
        Channel::new(ByMethod {
            methods: self
                .methods
                .iter()
                .map(|(name, it)| (name.clone(), apply(it)))
                .collect(),
            inner: apply(self.methods.get("").unwrap_or(&MethodPolicy::new())),
            checked: Registry::new(),
        })
    }
}

/// Applies one entry to all calls of a channel.
#[derive(Clone)]
struct Repeated {
    inner: Arc<Channel>,
    waits: bool,
    has_rule: bool,
    retrying: Arc<Retrying>,
}

impl Dispatch for Repeated {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        if self.waits {
            request.attempt.wait = request.attempt.wait.max(Wait::Yes);
        }
        let applies = self.has_rule && !request.is_oneway();
        // Clients of tonic and relays know only the path of a method, so any of their calls may return a stream.
        if !applies
            || request
                .method
                .descriptor()
                .is_some_and(|method| !method.shape.server_streams())
        {
            return self
                .retrying
                .call(&self.inner, request, applies, None)
                .await;
        }
        let (
            Self {
                inner, retrying, ..
            },
            opened,
        ) = (self.clone(), Arc::default());
        respond_early(
            Arc::clone(&opened),
            Box::pin(async move { retrying.call(&inner, request, true, Some(&opened)).await }),
        )
        .await
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

struct ByMethod {
    methods: BTreeMap<String, Deadlined<Repeated>>,
    /// Takes the calls of all other methods.
    inner: Deadlined<Repeated>,
    /// The result of [`Self::check`] for each service that was called, by the address of its descriptor.
    checked: Registry<usize, OnceLock<Result<()>>>,
}

impl ByMethod {
    /// Checks the entries that are meant for `service`. A policy may also have entries for other services.
    fn check(&self, service: &ServiceDescriptor) -> Result<()> {
        let entries_of = |named| {
            let names = self.methods.keys();
            names.filter(move |name| name.split('/').next() == named)
        };
        // If the service has an entry, another service may have its name without a package.
        let misspelt = match entries_of(Some(service.name)).next() {
            Some(_) => entries_of(Some(service.name)).find(|name| !has(service, name)),
            None => entries_of(service.name.rsplit('.').next()).next(),
        };
        misspelt.map_or(Ok(()), |name| Err(unknown(name)))
    }
}

impl Dispatch for ByMethod {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        // The health checks of a group are not the calls that the author had in mind.
        if let Some(method) = request.method.descriptor().filter(|_| !request.is_hook()) {
            let service = method.service();
            let checked = self.checked.of(ptr::from_ref(service).addr());
            checked.get_or_init(|| self.check(service)).clone()?;
        }
        let name = request.method.path().trim_start_matches('/');
        let entry = self
            .methods
            .get(name)
            .or_else(|| self.methods.get(name.split_once('/')?.0));
        entry.unwrap_or(&self.inner).dispatch(request).await
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

/// Returns whether `name` is that of the service, or of one of its methods.
fn has(service: &ServiceDescriptor, name: &str) -> bool {
    let mut paths = service.methods.iter().map(|it| it.path);
    name == service.name || paths.any(|path| path.trim_start_matches('/') == name)
}

fn unknown(name: &str) -> Status {
    Status::invalid_argument(format!(
        "the call policy names {name:?}, but no such service or method exists; an entry has the form package.Service/Method"
    ))
}
