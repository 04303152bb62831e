//! [`FairSemaphore`]: permits that groups of clients share fairly. A group with many requests does not delay the other groups.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
};

use tokio::sync::oneshot;

use super::{
    group::ClientGroup,
    quota::{Account, Quota},
};
use crate::platform::lock;

/// A semaphore with a maximum number of permits in total and for each group.
///
/// Waiting requests are granted in turns: one request of each group, and within a group in the order of arrival. Requests with an account
/// that has a standing are also subject to the shares and reserves of a [`Quota`].
#[derive(Debug)]
pub(crate) struct FairSemaphore {
    max: usize,
    quota: Arc<Quota>,
    state: Mutex<State>,
}

impl FairSemaphore {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            quota: Quota::new(max, 0),
            state: Mutex::default(),
        })
    }

    /// Waits for a permit of a group that may have at most `max` permits. The permit is charged to `account`, or to a new account without a
    /// standing.
    ///
    /// # Cancel safety
    /// Dropping the future gives up the place in the queue.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        group: ClientGroup,
        max: usize,
        account: Option<Arc<Account>>,
    ) -> Permit {
        let account = account.unwrap_or_else(|| Arc::new(self.quota.account(None)));
        let queued = self.state().request(&group, max, &account);
        let mut permit = Permit {
            semaphore: Arc::clone(self),
            group,
            account,
            queued,
        };
        if let Some(QueuedRequest { granted, .. }) = &mut permit.queued {
            // Does not fail: the sender is dropped only after the grant, or when this permit is dropped.
            let _ = granted.await;
        }
        permit.queued = None;
        permit
    }

    /// Returns the number of queued requests of a group that were granted. The count is kept as long as the group has permits or requests.
    pub(crate) fn granted(&self, group: &ClientGroup) -> u64 {
        let state = self.state();
        state.groups.get(group).map_or(0, |queue| queue.granted)
    }

    /// Returns the number of permits that a group has.
    pub(crate) fn taken(&self, group: &ClientGroup) -> usize {
        let state = self.state();
        state.groups.get(group).map_or(0, |queue| queue.taken)
    }

    /// Returns the number of permits that are taken, and the limit.
    pub(crate) fn gauge(&self) -> (usize, usize) {
        (self.state().taken, self.max)
    }

    /// Returns the most permits that one of these groups has.
    pub(crate) fn most(&self, is_meant: fn(&ClientGroup) -> bool) -> usize {
        self.state()
            .groups
            .iter()
            .filter(|it| is_meant(it.0))
            .map(|it| it.1.taken)
            .max()
            .unwrap_or(0)
    }

    /// Returns whether all permits are taken, apart from the reserves.
    pub(crate) fn is_full(&self) -> bool {
        self.state().taken >= self.max
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// A permit, or a queued request for one. Dropping it returns the permit or cancels the request.
#[derive(Debug)]
pub(crate) struct Permit {
    semaphore: Arc<FairSemaphore>,
    group: ClientGroup,
    account: Arc<Account>,
    queued: Option<QueuedRequest>,
}

/// A request in the queue of its group.
#[derive(Debug)]
struct QueuedRequest {
    ticket: u64,
    granted: oneshot::Receiver<()>,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.semaphore.state();
        // Permits are granted under the same lock, so no grant can happen between this check and the removal.
        if let Some(QueuedRequest { ticket, granted }) = &mut self.queued
            && granted.try_recv().is_err()
        {
            state.cancel(&self.group, *ticket);
        } else {
            state.release(&self.group, &self.account);
        }
    }
}

#[derive(Debug, Default)]
struct State {
    taken: usize,
    /// Groups with a permit or a queued request.
    groups: HashMap<ClientGroup, Queue>,
    /// Groups with queued requests, in the order of their turns. Each group occurs once.
    turns: VecDeque<ClientGroup>,
    next_ticket: u64,
}

#[derive(Debug, Default)]
struct Queue {
    taken: usize,
    max: usize,
    granted: u64,
    waiting: BTreeMap<u64, Request>,
}

#[derive(Debug)]
struct Request {
    account: Arc<Account>,
    grant: oneshot::Sender<()>,
}

impl State {
    /// Takes a permit, or queues the request. If there is room for the group, none of its requests is queued, because each release grants
    /// all requests that it can.
    fn request(
        &mut self,
        group: &ClientGroup,
        max_of_group: usize,
        account: &Arc<Account>,
    ) -> Option<QueuedRequest> {
        let queue = self.groups.entry(group.clone()).or_default();
        queue.max = max_of_group;
        if queue.taken < max_of_group && account.take(1).is_ok() {
            queue.taken += 1;
            self.taken += 1;
            return None;
        }
        if queue.waiting.is_empty() {
            self.turns.push_back(group.clone());
        }
        let (grant, granted) = oneshot::channel();
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        let account = Arc::clone(account);
        queue.waiting.insert(ticket, Request { account, grant });
        Some(QueuedRequest { ticket, granted })
    }

    fn cancel(&mut self, group: &ClientGroup, ticket: u64) {
        if let Some(queue) = self.groups.get_mut(group) {
            queue.waiting.remove(&ticket);
            if queue.waiting.is_empty() {
                self.turns.retain(|turn| turn != group);
            }
        }
        self.remove_if_idle(group);
    }

    fn release(&mut self, group: &ClientGroup, account: &Account) {
        if let Some(queue) = self.groups.get_mut(group) {
            queue.taken -= 1;
            self.taken -= 1;
            account.give_back(1);
        }
        self.grant();
        self.remove_if_idle(group);
    }

    /// Grants queued requests as long as permits are available, one request of each group in turn.
    fn grant(&mut self) {
        let mut skipped = 0;
        while skipped < self.turns.len() {
            let Some(group) = self.turns.pop_front() else {
                return;
            };
            let Some(queue) = self.groups.get_mut(&group) else {
                continue;
            };
            let Some(first) = queue.waiting.first_entry() else {
                continue;
            };
            let account = &first.get().account;
            let is_at_max = queue.taken >= queue.max;
            if is_at_max || account.take(1).is_err() {
                if !is_at_max && account.standing().is_none() {
                    // All permits are taken. This keeps a release cheap while many groups wait.
                    self.turns.push_front(group);
                    return;
                }
                skipped += 1;
                self.turns.push_back(group);
                continue;
            }
            skipped = 0;
            let Request { account, grant } = first.remove();
            if grant.send(()).is_ok() {
                queue.taken += 1;
                queue.granted += 1;
                self.taken += 1;
            } else {
                account.give_back(1);
            }
            if !queue.waiting.is_empty() {
                self.turns.push_back(group);
            }
        }
    }

    /// Removes a group without permits and requests.
    fn remove_if_idle(&mut self, group: &ClientGroup) {
        let is_idle = |queue: &Queue| queue.taken == 0 && queue.waiting.is_empty();
        if self.groups.get(group).is_some_and(is_idle) {
            self.groups.remove(group);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::Future, net::IpAddr, pin::Pin, task::Poll};

    use futures_util::{FutureExt as _, poll};

    use super::*;
    use crate::call::Standing;

    fn group(last: u8) -> ClientGroup {
        ClientGroup::Address(IpAddr::from([10, 0, 0, last]))
    }

    type Request = Pin<Box<dyn Future<Output = Permit>>>;

    /// Creates a request that is queued.
    async fn waiting(semaphore: &Arc<FairSemaphore>, of: u8, max: usize) -> Request {
        let semaphore = Arc::clone(semaphore);
        let mut request: Request =
            Box::pin(async move { semaphore.acquire(group(of), max, None).await });
        assert!(poll!(&mut request).is_pending());
        request
    }

    fn taken(semaphore: &Arc<FairSemaphore>, of: u8, max: usize) -> Permit {
        semaphore
            .acquire(group(of), max, None)
            .now_or_never()
            .unwrap()
    }

    #[tokio::test]
    async fn a_group_at_its_maximum_does_not_hold_up_others() {
        let semaphore = FairSemaphore::new(3);
        let (one, _two) = (taken(&semaphore, 1, 2), taken(&semaphore, 1, 2));
        let first = waiting(&semaphore, 1, 2).await;
        let _second = waiting(&semaphore, 1, 2).await;
        assert!(!semaphore.is_full());
        drop(taken(&semaphore, 2, 2));
        drop(one);
        first.now_or_never().unwrap();
    }

    #[tokio::test]
    async fn groups_take_turns() {
        let semaphore = FairSemaphore::new(1);
        let held = taken(&semaphore, 1, 9);
        let mut greedy = Vec::new();
        for _ in 0..3 {
            greedy.push(waiting(&semaphore, 1, 9).await);
        }
        let mut modest = waiting(&semaphore, 2, 9).await;
        drop(held);
        // The group that came first has the first turn, and the other group has the second.
        let held = greedy.remove(0).now_or_never().unwrap();
        drop(held);
        let Poll::Ready(held) = poll!(&mut modest) else {
            panic!("the second turn is that of the second group");
        };
        assert!(poll!(&mut greedy[0]).is_pending());
        drop(held);
        greedy.remove(0).now_or_never().unwrap();
    }

    #[tokio::test]
    async fn nodes_get_permits_beyond_the_maximum() {
        let semaphore = FairSemaphore::new(8);
        let acquire = |of, standing| {
            let account = Arc::new(semaphore.quota.account(Some(standing)));
            let semaphore = Arc::clone(&semaphore);
            Box::pin(async move { semaphore.acquire(group(of), 99, Some(account)).await })
        };
        let mut held = Vec::new();
        let mut waiting = Vec::new();
        for of in 0..20 {
            let mut request = acquire(of, Standing::Member);
            match poll!(&mut request) {
                Poll::Ready(permit) => held.push(permit),
                Poll::Pending => waiting.push(request),
            }
        }
        assert_eq!((held.len(), waiting.len()), (8, 12));
        assert!(poll!(&mut acquire(20, Standing::Guest)).is_pending());
        let node = acquire(21, Standing::Node).now_or_never().unwrap();
        // The permit of the node was beyond the maximum, so the members still wait.
        drop(node);
        assert!(poll!(&mut waiting[0]).is_pending());
        drop(held.pop());
        let first = poll!(&mut waiting[0]);
        assert!(first.is_ready() && poll!(&mut waiting[1]).is_pending());
    }

    #[tokio::test]
    async fn requests_that_are_given_up_leave_nothing_behind() {
        let semaphore = FairSemaphore::new(1);
        let held = taken(&semaphore, 1, 1);
        let (granted, given_up) = (
            waiting(&semaphore, 2, 1).await,
            waiting(&semaphore, 3, 1).await,
        );
        drop(given_up);
        drop(held);
        // The request was granted, but its future was dropped before it received the permit.
        drop(granted);
        let state = semaphore.state();
        assert_eq!(
            (state.taken, state.groups.len(), state.turns.len()),
            (0, 0, 0)
        );
    }
}
