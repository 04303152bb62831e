//! [`Routing`]: applies the plan of the cluster and the configuration file to this node.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use blixard_raft_transport::Transport as RaftTransport;
use blixard_rpc::{
    Result,
    runner::{Carry, Migration, MigrationStrategy, Mode, Transport},
};
use tokio::time::sleep;

use super::{
    api::Plan,
    plan::{self, RAFT, SERVICES},
    shared::Shared,
};

/// The transports on which a node serves and calls.
#[derive(Debug)]
pub(crate) struct Routing {
    /// Transports that accept the calls of each service.
    pub(crate) served: Migration,
    shared: Shared,
    raft: RaftTransport,
    mode: Mode,
    /// Full names of the services of this node.
    services: Vec<&'static str>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    plan: Plan,
    file: (MigrationStrategy, Mode),
    is_pinned: bool,
}

impl Routing {
    pub(crate) fn new(
        shared: Shared,
        raft: RaftTransport,
        mode: Mode,
        services: Vec<&'static str>,
    ) -> Result<Self> {
        let state = State {
            plan: shared.get(plan::KEY)?,
            file: (MigrationStrategy::default(), raft.mode()),
            is_pinned: false,
        };
        Ok(Self {
            served: Migration::default(),
            shared,
            raft,
            mode,
            services,
            state: Mutex::new(state),
        })
    }

    /// Applies the settings of the configuration file. `serve` checks and sets the resulting strategy.
    /// Nothing changes after an error.
    pub(crate) fn configure(
        &self,
        file: (MigrationStrategy, Mode),
        is_pinned: bool,
        serve: impl FnOnce(MigrationStrategy) -> Result<()>,
    ) -> Result<()> {
        let mut state = self.lock();
        let next = State {
            plan: state.plan.clone(),
            file,
            is_pinned,
        };
        let ((strategy, mode), before) = (self.choose(&next), self.raft.mode());
        self.raft.set_mode(mode)?;
        if let Err(status) = serve(strategy) {
            self.raft.set_mode(before)?;
            return Err(status);
        }
        if !is_pinned && !next.plan.moved.is_empty() {
            tracing::info!(
                kind = "transport",
                moved = ?next.plan.moved,
                "`blixard transport move` overrides the configuration file for these services"
            );
        }
        self.steer(&next);
        *state = next;
        Ok(())
    }

    /// Applies the changes of the plan until the node stops.
    pub(crate) async fn follow(&self) {
        loop {
            sleep(INTERVAL).await;
            if let Err(status) = self.refresh() {
                tracing::warn!(%status, "the transports of the cluster cannot be applied");
                sleep(100 * INTERVAL).await;
            }
        }
    }

    pub(super) fn refresh(&self) -> Result<()> {
        let mut state = self.lock();
        let plan = self.shared.get(plan::KEY)?;
        if state.plan == plan {
            return Ok(());
        }
        state.plan = plan;
        let (strategy, mode) = self.choose(&state);
        self.served.set(strategy);
        self.steer(&state);
        self.raft.set_mode(mode)
    }

    /// Calls other members as this node serves. Forwarded writes cannot be repeated, so they stay off a
    /// transport that is closed or on trial.
    fn steer(&self, state: &State) {
        let mut strategy = self.served.current().as_ref().clone();
        if let Some(moving) = state
            .plan
            .moving
            .as_ref()
            .filter(|it| !it.is_closing() && !state.is_pinned)
        {
            let proven = plan::settled(RAFT, plan::transport(&moving.to).other());
            for (_, full) in self
                .own()
                .filter(|it| moving.services.iter().any(|name| name == it.0))
            {
                strategy = strategy.service(full, proven);
            }
        }
        self.shared.directory.dialler().prefer(strategy);
    }

    fn choose(&self, state: &State) -> (MigrationStrategy, Mode) {
        let (mut strategy, configured) = state.file.clone();
        if state.is_pinned {
            return (strategy, configured);
        }
        let is_served = |carry: Carry| {
            Transport::ALL
                .into_iter()
                .any(|it| carry.on(it) && self.mode.serves(it))
        };
        for (short, full) in self.own() {
            let carry = match state.plan.carry(short, strategy.of(full)) {
                carry if carry == strategy.of(full) || !is_served(carry) => continue,
                // A member must accept the entry that tells it of another transport.
                _ if short == RAFT => Carry::default(),
                carry => carry,
            };
            strategy = strategy.service(full, carry);
        }
        let mode = state.plan.raft(configured);
        let can_call = Transport::ALL
            .into_iter()
            .all(|it| !mode.serves(it) || self.shared.directory.dialler().has(it));
        (strategy, if can_call { mode } else { configured })
    }

    /// Returns the applied plan, and whether the file overrides it.
    pub(super) fn applied(&self) -> (Plan, bool) {
        let state = self.lock();
        (state.plan.clone(), state.is_pinned)
    }

    /// Returns the services that were moved to a transport which the file closes.
    pub(super) fn overridden(&self) -> Vec<String> {
        let State { plan, file, .. } = &*self.lock();
        let is_closed = |&(short, full): &(&str, &str)| {
            plan.moved
                .get(short)
                .map(|it| plan::transport(it))
                .is_some_and(|it| !file.0.of(full).on(it) || short == RAFT && !file.1.serves(it))
        };
        self.own()
            .filter(is_closed)
            .map(|it| it.0.to_owned())
            .collect()
    }

    /// Returns the current transports by the short names of the services.
    pub(super) fn carriers(&self) -> BTreeMap<&'static str, Carry> {
        let strategy = self.served.current();
        let carry = |(short, full)| match (short, self.mode) {
            (RAFT, _) => (short, plan::carry_of(self.raft.mode())),
            (_, Mode::Dual) => (short, strategy.of(full)),
            (_, mode) => (short, plan::carry_of(mode)),
        };
        self.own().map(carry).collect()
    }

    fn own(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        SERVICES
            .into_iter()
            .filter(|it| self.services.contains(&it.1))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const INTERVAL: Duration = Duration::from_millis(200);
