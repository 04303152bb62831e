//! [`Life`]: the state machine of one machine.

use std::time::{Duration, SystemTime};

use blixard_rpc::{Result, Status, message};

use super::{
    recovery::delay,
    step::{Action, Observation, Request},
    stop::{DEFAULT_GRACE, MAX_GRACE, StopPlan},
};
use crate::vm::api::{
    Cause,
    DesiredState::{self, Deleted},
    Migration, MigrationMode, MigrationPhase, Reason, RecoveryPolicy,
    VmState::{
        self, Created, Deleting, Failed, Migrating, Paused, Running, Starting, Stopped, Stopping,
    },
};

/// State of the state machine.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Life {
    /// Current state.
    pub(crate) state: VmState,
    /// Requested state.
    pub(crate) desired: DesiredState,
    /// Explains the current state.
    pub(crate) reason: Option<Reason>,
    /// Time at which the machine entered its current state.
    pub(crate) since: Option<SystemTime>,
    /// Plan of the stop. Set while a stop is requested or in progress.
    pub(crate) stop: Option<StopPlan>,
    /// Number of consecutive automatic restarts since the machine last counted as recovered.
    pub(crate) recoveries: u32,
    /// Time of the next automatic restart. Set while one is pending.
    pub(crate) recover_at: Option<SystemTime>,
    /// Progress of the migration. Set while the machine is `Migrating`.
    pub(crate) migration: Option<Migration>,
}

impl Life {
    /// Creates the state of a new machine.
    #[must_use]
    pub(crate) const fn new(now: SystemTime) -> Self {
        Self {
            state: Created,
            desired: DesiredState::Stopped,
            reason: None,
            since: Some(now),
            stop: None,
            recoveries: 0,
            recover_at: None,
            migration: None,
        }
    }

    /// Creates the state of a machine that is being received from another node.
    #[must_use]
    pub(crate) const fn receiving(mut migration: Migration, now: SystemTime) -> Self {
        migration.phase = MigrationPhase::Receiving;
        migration.began = Some(now);
        Self {
            state: Migrating,
            desired: match migration.mode {
                MigrationMode::Live => DesiredState::Running,
                _ => DesiredState::Stopped,
            },
            reason: None,
            since: Some(now),
            stop: None,
            recoveries: 0,
            recover_at: None,
            migration: Some(migration),
        }
    }

    /// Returns whether the machine has a process, or may have one.
    #[must_use]
    pub(crate) const fn is_active(&self) -> bool {
        !matches!(self.state, Created | Stopped | Failed | Deleting)
    }

    /// Returns whether the machine is being removed because it was not received from another node. The other node still owns it.
    #[must_use]
    pub(crate) fn was_never_here(&self) -> bool {
        let cause = self.reason.as_ref().map(|reason| reason.cause);
        self.state == Deleting && cause == Some(Cause::NotMoved)
    }

    /// Applies a request. Returns whether it changed anything.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the current state does not allow the request. Nothing has changed then.
    pub(crate) fn request(&mut self, request: Request, now: SystemTime) -> Result<bool> {
        let before = self.clone();
        match request {
            Request::Start => self.start(now)?,
            Request::ShutDown => self.stop(None, now)?,
            Request::Stop(grace) => self.stop(Some(grace), now)?,
            Request::Pause => self.pause()?,
            Request::Resume => self.resume()?,
            Request::Reboot => self.restart(None, now)?,
            Request::Restart(grace) => self.restart(Some(grace), now)?,
            Request::Delete { force } => self.delete(force, now)?,
        }
        Ok(*self != before)
    }

    fn start(&mut self, now: SystemTime) -> Result<()> {
        match (self.state, self.desired) {
            (Created | Stopped | Failed, _) if self.desired != Deleted => {
                self.recoveries = 0;
                self.recover_at = None;
                self.desired = DesiredState::Running;
                self.go(Starting, requested(), now);
                Ok(())
            }
            (Starting | Running | Stopping, DesiredState::Running) => Ok(()),
            (Paused, _) => refuse("is paused: resume it"),
            (Running, DesiredState::Paused) => refuse("is being paused: resume it"),
            (Starting | Stopping | Running, _) => {
                refuse("is being stopped: start it when it has stopped")
            }
            _ => self.refuse_otherwise(),
        }
    }

    fn stop(&mut self, grace: Option<Duration>, now: SystemTime) -> Result<()> {
        if self.desired == Deleted {
            return self.refuse_otherwise();
        }
        match self.state {
            // The process does not exist yet. The machine is stopped as soon as it runs.
            Starting => {
                self.desired = DesiredState::Stopped;
                self.plan(grace, now);
            }
            Created | Stopped | Failed => {
                self.desired = DesiredState::Stopped;
                self.recover_at = None;
            }
            Running | Paused | Stopping | VmState::Unspecified | VmState::Other(_) => {
                self.desired = DesiredState::Stopped;
                self.plan(grace, now);
                if self.state != Stopping {
                    self.go(Stopping, requested(), now);
                }
            }
            Migrating | Deleting => return self.refuse_otherwise(),
        }
        Ok(())
    }

    fn pause(&mut self) -> Result<()> {
        match (self.state, self.desired) {
            (Running | Paused, DesiredState::Running | DesiredState::Paused) => {
                self.desired = DesiredState::Paused;
                Ok(())
            }
            (Starting, _) => refuse("is starting: pause it when it runs"),
            (Created | Stopped | Failed, _) => refuse("does not run: start it"),
            _ => self.refuse_otherwise(),
        }
    }

    fn resume(&mut self) -> Result<()> {
        match (self.state, self.desired) {
            (Running | Paused, DesiredState::Running | DesiredState::Paused) => {
                self.desired = DesiredState::Running;
                Ok(())
            }
            (Starting, _) => refuse("is starting, and not paused"),
            (Created | Stopped | Failed, _) => refuse("does not run: start it"),
            _ => self.refuse_otherwise(),
        }
    }

    fn restart(&mut self, grace: Option<Duration>, now: SystemTime) -> Result<()> {
        match (self.state, self.desired) {
            (Stopping, DesiredState::Running) => {
                self.plan(grace, now);
                Ok(())
            }
            (Running | Paused, DesiredState::Running | DesiredState::Paused) => {
                self.desired = DesiredState::Running;
                self.plan(grace, now);
                self.go(Stopping, requested(), now);
                Ok(())
            }
            (Starting, _) => refuse("is starting already"),
            (Created | Stopped | Failed, _) => refuse("does not run: start it"),
            (VmState::Unspecified, _) => refuse(
                "does not answer: stop it with force, which kills its process if necessary, and start it",
            ),
            _ => self.refuse_otherwise(),
        }
    }

    fn delete(&mut self, force: bool, now: SystemTime) -> Result<()> {
        if self.desired == Deleted {
            return Ok(());
        }
        match self.state {
            Created | Stopped | Failed => {
                self.desired = Deleted;
                self.recover_at = None;
                self.go(Deleting, requested(), now);
            }
            Migrating => return self.refuse_otherwise(),
            _ if !force => {
                return refuse("is not stopped: stop it first, or delete it with force");
            }
            state => {
                self.desired = Deleted;
                self.plan(Some(Duration::ZERO), now);
                if !matches!(state, Starting | Stopping) {
                    self.go(Stopping, requested(), now);
                }
            }
        }
        Ok(())
    }

    /// Starts to send the machine to another node. Returns whether that changed anything.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the current state does not allow a migration of this kind.
    pub(crate) fn migrate(&mut self, mut migration: Migration, now: SystemTime) -> Result<bool> {
        use MigrationMode::{Cold, Live, Unspecified};
        if let Some(under_way) = self.migration.as_ref().filter(|_| self.state == Migrating) {
            let same = under_way.node == migration.node
                && under_way.phase != MigrationPhase::Receiving
                && [Unspecified, under_way.mode].contains(&migration.mode);
            return match same {
                true => Ok(false),
                false => self.refuse_otherwise(),
            };
        }
        migration.mode = match (self.state, self.desired, migration.mode) {
            (Running, DesiredState::Running, Live | Unspecified) => Live,
            (Running, DesiredState::Running | DesiredState::Paused, Cold) => {
                return refuse("runs: stop it first, or migrate it live");
            }
            (Running, DesiredState::Paused, _) => {
                return refuse("is being paused: resume it first");
            }
            (Paused, _, _) if self.desired != Deleted => {
                return refuse("is paused: resume it, or stop it, first");
            }
            (Created | Stopped | Failed, DesiredState::Stopped, Cold | Unspecified) => Cold,
            (Failed, DesiredState::Running, Cold | Unspecified) if self.recover_at.is_none() => {
                Cold
            }
            (Failed, DesiredState::Running, Cold | Unspecified) => {
                return refuse("has failed, and is to be started again: stop it first");
            }
            (Created | Stopped | Failed, _, Live) if self.desired != Deleted => {
                return refuse("does not run: start it first, or migrate it cold");
            }
            (Starting, DesiredState::Running, _) => {
                return refuse("is starting: migrate it when it runs");
            }
            _ => return self.refuse_otherwise(),
        };
        if migration.mode == Cold {
            self.desired = DesiredState::Stopped;
        }
        migration.phase = MigrationPhase::Sending;
        migration.began = Some(now);
        self.migration = Some(migration);
        self.go(Migrating, requested(), now);
        Ok(true)
    }

    /// Cancels the migration to another node. Returns whether that changed anything.
    ///
    /// In the phase `Offered`, the migration can only be cancelled if the other node is lost for good (`other_is_gone`).
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the machine is not being sent, or if the other node decides about the migration.
    pub(crate) fn cancel_migration(&mut self, other_is_gone: bool) -> Result<bool> {
        let Some(migration) = self.migration.as_mut().filter(|_| self.state == Migrating) else {
            return refuse("is not being sent to another node");
        };
        match migration.phase {
            MigrationPhase::Sending => {}
            MigrationPhase::Offered if other_is_gone => {}
            MigrationPhase::Offered => {
                return refuse(
                    "was sent, and only the other node knows whether it took the machine: this node asks until it answers; if the other node is lost for good, cancel again with `other_node_is_gone`, and the machine continues here",
                );
            }
            _ => {
                return refuse("is being received from another node: cancel the migration there");
            }
        }
        let changed = !migration.cancelled;
        migration.cancelled = true;
        Ok(changed)
    }

    fn phase(&self) -> MigrationPhase {
        match &self.migration {
            Some(migration) if self.state == Migrating => migration.phase,
            _ => MigrationPhase::Unspecified,
        }
    }

    fn refuse_otherwise<T>(&self) -> Result<T> {
        if self.desired == Deleted {
            return refuse("is being deleted");
        }
        match self.state {
            Stopping => refuse("is stopping: wait until it has stopped"),
            Migrating => match self.phase() {
                MigrationPhase::Receiving => {
                    refuse("is being received from another node: wait until that is complete")
                }
                MigrationPhase::Received => {
                    refuse("was just received from another node: wait until it runs")
                }
                _ => refuse(
                    "is being sent to another node: wait until that is complete, or cancel its migration",
                ),
            },
            Running | Paused | Starting => refuse("is being stopped: wait until it has stopped"),
            _ => {
                refuse("does not answer: stop it with force, which kills its process if necessary")
            }
        }
    }

    /// Applies an observation. Returns whether it changed anything. An observation that is impossible in the current state is ignored.
    pub(crate) fn observe(
        &mut self,
        seen: Observation,
        policy: Option<&RecoveryPolicy>,
        now: SystemTime,
    ) -> bool {
        let before = self.clone();
        let sent = matches!(
            self.phase(),
            MigrationPhase::Sending | MigrationPhase::Offered | MigrationPhase::Receiving
        );
        match (seen, self.state) {
            (Observation::Offered, Migrating) if self.phase() == MigrationPhase::Sending => {
                if let Some(migration) = self.migration.as_mut().filter(|it| !it.cancelled) {
                    migration.phase = MigrationPhase::Offered;
                }
            }
            (Observation::NotMoved(message), Migrating)
                if sent && self.phase() != MigrationPhase::Receiving =>
            {
                let to = match self.migration.as_ref().map(|it| it.mode) {
                    Some(MigrationMode::Live) => Running,
                    _ => Stopped,
                };
                let cause = Cause::NotMoved;
                self.go(to, Some(Reason { cause, message }), now);
            }
            (Observation::NotReceived(message), Migrating)
                if self.phase() == MigrationPhase::Receiving =>
            {
                self.desired = Deleted;
                let cause = Cause::NotMoved;
                self.go(Deleting, Some(Reason { cause, message }), now);
            }
            (Observation::Received, Migrating) if self.phase() == MigrationPhase::Receiving => {
                match &mut self.migration {
                    Some(migration) if migration.mode == MigrationMode::Live => {
                        migration.phase = MigrationPhase::Received;
                    }
                    _ => self.go(Stopped, requested(), now),
                }
            }
            // During a transfer, the state of the process does not determine which node owns the machine. The task that sends or receives
            // the machine handles these events.
            (
                Observation::Running
                | Observation::Paused(_)
                | Observation::Ended(_)
                | Observation::Gone(_)
                | Observation::Unreachable(_),
                Migrating,
            ) if sent => {}
            (
                Observation::Running,
                Starting | Paused | Migrating | VmState::Unspecified | VmState::Other(_),
            ) => {
                self.go(Running, None, now);
            }
            (Observation::Paused(why), Running | VmState::Unspecified | VmState::Other(_)) => {
                let reason = match why {
                    None => requested(),
                    Some(message) => {
                        // Otherwise the machine would be resumed immediately and paused again by the hypervisor, in an endless loop.
                        if self.desired == DesiredState::Running {
                            self.desired = DesiredState::Paused;
                        }
                        Some(Reason {
                            cause: Cause::Hypervisor,
                            message,
                        })
                    }
                };
                self.go(Paused, reason, now);
            }
            (Observation::Ended(reason), Running | Paused | VmState::Unspecified)
                if reason.cause == Cause::GuestShutdown =>
            {
                if self.desired != Deleted {
                    self.desired = DesiredState::Stopped;
                }
                self.plan(Some(Duration::ZERO), now);
                self.go(Stopping, Some(reason), now);
            }
            (Observation::Gone(reason), Stopping) => {
                self.stop = None;
                let reason = match self.reason.take() {
                    Some(first) if first.cause != Cause::Requested => first,
                    _ if reason.cause == Cause::Lost => reason,
                    _ => Reason {
                        cause: Cause::Requested,
                        message: reason.message,
                    },
                };
                self.go(Stopped, Some(reason), now);
            }
            (Observation::Ended(_), Stopping) => {}
            (Observation::NotStopped(plan), Stopping)
                if self.stop == Some(plan) && plan.gives_up =>
            {
                self.desired = DesiredState::Running;
                let message = format!(
                    "its guest has not powered off within {:?}, and keeps running: repeat the request, or let the node switch it off with `--grace TIME` or `--force`",
                    plan.grace
                );
                self.go(
                    Running,
                    Some(Reason {
                        cause: Cause::Unspecified,
                        message,
                    }),
                    now,
                );
            }
            (Observation::Ended(reason) | Observation::Gone(reason), _) if self.is_active() => {
                self.fail(reason, policy, now);
            }
            (Observation::Unreachable(message), Starting | Running | Paused | Migrating) => {
                let reason = Reason {
                    cause: Cause::Unspecified,
                    message,
                };
                self.go(VmState::Unspecified, Some(reason), now);
            }
            (Observation::Well, Running) => self.recoveries = 0,
            (Observation::RecoveryDue, Failed)
                if self.recover_at.take().is_some_and(|at| at <= now)
                    && self.desired == DesiredState::Running =>
            {
                self.recoveries += 1;
                let mut reason = self.reason.take().unwrap_or_default();
                reason.message = format!("recovery {}: {}", self.recoveries, reason.message);
                self.go(Starting, Some(reason), now);
            }
            _ => {
                *self = before;
                return false;
            }
        }
        *self != before
    }

    /// Makes one transition that needs no action. Returns whether there was one.
    pub(crate) fn settle(&mut self, now: SystemTime) -> bool {
        match (self.state, self.desired) {
            (Running | Paused | VmState::Unspecified, DesiredState::Stopped | Deleted) => {
                if self.stop.is_none() {
                    self.plan(None, now);
                }
                self.go(Stopping, requested(), now);
            }
            (Stopped, DesiredState::Running) => self.go(Starting, self.reason.clone(), now),
            (Created | Stopped | Failed, Deleted) => self.go(Deleting, requested(), now),
            _ => return false,
        }
        true
    }

    /// Returns the action to carry out next.
    #[must_use]
    pub(crate) fn action(&self) -> Option<Action> {
        match (self.state, self.desired) {
            (Starting, _) => Some(Action::Launch),
            (Running, DesiredState::Paused) => Some(Action::Pause),
            (Paused, DesiredState::Running) => Some(Action::Resume),
            (Stopping, _) => self.stop.map(Action::Stop),
            (Failed, DesiredState::Running) => self.recover_at.map(Action::Recover),
            (Deleting, _) => Some(Action::Remove),
            (Migrating, _) => match self.phase() {
                MigrationPhase::Sending => Some(Action::Send),
                MigrationPhase::Offered => Some(Action::Ask),
                MigrationPhase::Receiving => Some(Action::Receive),
                _ => Some(Action::Resume),
            },
            _ => None,
        }
    }

    /// Changes to `Failed`, and schedules an automatic restart if the policy has attempts left.
    fn fail(&mut self, reason: Reason, policy: Option<&RecoveryPolicy>, now: SystemTime) {
        self.stop = None;
        // A paused machine was meant to continue later, so it is restarted like a running one.
        if self.desired == DesiredState::Paused {
            self.desired = DesiredState::Running;
        }
        self.go(Failed, Some(reason), now);
        self.recover_at = policy
            .filter(|_| self.desired == DesiredState::Running)
            .and_then(|policy| delay(policy, self.recoveries))
            .and_then(|delay| now.checked_add(delay));
    }

    /// Plans a stop. Only a plan with a grace period switches the guest off. An existing plan is only
    /// replaced if the new one switches the guest off sooner.
    pub(super) fn plan(&mut self, grace: Option<Duration>, now: SystemTime) {
        let ends = |plan: StopPlan| (plan.gives_up, plan.began + plan.grace);
        let plan = StopPlan {
            began: now,
            grace: grace.unwrap_or(DEFAULT_GRACE).min(MAX_GRACE),
            gives_up: grace.is_none(),
        };
        if self.stop.is_none_or(|before| ends(plan) < ends(before)) {
            self.stop = Some(plan);
        }
    }

    fn go(&mut self, state: VmState, reason: Option<Reason>, now: SystemTime) {
        debug_assert!(
            VmState::STEPS.contains(&(self.state, Some(state)))
                || matches!(self.state, VmState::Other(_)),
            "there is no step from {:?} to {state:?}",
            self.state
        );
        self.state = state;
        self.reason = reason;
        self.since = Some(now);
        if state != Migrating {
            self.migration = None;
        }
        // Keep a stop that was requested while the machine was starting. It follows as soon as the machine runs.
        let to_stop = matches!(self.desired, DesiredState::Stopped | Deleted);
        if !(matches!(state, Starting | Stopping) || to_stop && self.is_active()) {
            self.stop = None;
        }
    }
}

fn requested() -> Option<Reason> {
    Some(Reason {
        cause: Cause::Requested,
        message: String::new(),
    })
}

/// Creates the error for a request that the current state does not allow. The caller prepends the name of the machine.
fn refuse<T>(why: &str) -> Result<T> {
    Err(Status::failed_precondition(why))
}
