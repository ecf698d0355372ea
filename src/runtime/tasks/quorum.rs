//! Waits for several calls without allocating, which `join_all` and `FuturesUnordered` cannot do.

use std::fmt;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use smallvec::SmallVec;

use super::arrivals::Lease;
use super::pending::Pending;
use crate::kv::CallError;
use crate::wire::ErrorCode;

/// The number of calls that need no allocation. The largest challenge has 25 nodes.
const INLINE_CALLS: usize = 32;

/// Waits until `count` calls have succeeded, and returns `count` replies in the order of their calls. The other calls
/// are dropped.
///
/// A `count` of 1 waits for the first success, and the number of calls waits for all. Up to 32 calls need no
/// allocation. To count only some replies, or to learn who sent them, use [`quorum_where`].
///
/// # Errors
/// Fails as soon as too few calls are left. The error is definite only if no call can have taken effect.
pub fn quorum<T, I: IntoIterator<Item = Pending<Result<T, CallError>>>>(
    count: usize,
    calls: I,
) -> impl Future<Output = Result<Replies<T>, CallError>> {
    let mut quorum = Quorum::new(count, calls.into_iter().map(|call| ((), call)));
    poll_fn(move |context| quorum.poll(context.waker(), &mut |(), _| true).map_ok(Replies))
}

/// Like [`quorum`], but counts only the replies for which `accept` returns `true`.
///
/// Each call comes with a label, usually its peer, which is returned with its reply. `accept` sees each reply once, and
/// may use the node's state.
///
/// # Errors
/// Fails as soon as too few calls are left. A reply that was not accepted makes the error
/// [indefinite](CallError::Indefinite), because its request was executed.
pub fn quorum_where<L, T>(
    count: usize,
    calls: impl IntoIterator<Item = (L, Pending<Result<T, CallError>>)>,
    mut accept: impl FnMut(&L, &T) -> bool,
) -> impl Future<Output = Result<impl Iterator<Item = (L, T)>, CallError>> {
    let mut quorum = Quorum::new(count, calls);
    poll_fn(move |context| quorum.poll(context.waker(), &mut accept))
}

/// An iterator over the replies of a [`quorum`].
pub struct Replies<T>(Accepted<(), T>);

impl<T> Iterator for Replies<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        let ((), reply) = self.0.next()?;
        Some(reply)
    }
}

impl<T> fmt::Debug for Replies<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(Accepted(members)) = self;
        f.debug_struct("Replies").field("len", &members.len()).finish()
    }
}

struct Member<L, T> {
    label: L,
    call: Pending<Result<T, CallError>>,
    is_accepted: bool,
}

/// An iterator over the accepted replies and their labels.
struct Accepted<L, T>(smallvec::IntoIter<Member<L, T>, INLINE_CALLS>);

impl<L, T> Iterator for Accepted<L, T> {
    type Item = (L, T);

    fn next(&mut self) -> Option<(L, T)> {
        let Member { label, call, .. } = self.0.next()?;
        Some((label, call.into_result().and_then(Result::ok).expect("the call has succeeded")))
    }
}

/// The definite error of one call.
struct Refusal {
    index: usize,
    code: ErrorCode,
}

struct Quorum<L, T> {
    members: SmallVec<Member<L, T>, INLINE_CALLS>,
    /// `None` if there are no calls. This field comes after `members`, so that it is dropped after them.
    arrivals: Option<Lease>,
    needed: usize,
    pending: usize,
    accepted: usize,
    /// The number of calls that have failed with a definite error.
    refused: usize,
    /// The refusal with the highest index, so that the reported code does not depend on the order of the replies.
    last_refusal: Refusal,
    /// The error to return unless all calls were refused.
    failure: CallError,
}

impl<L, T> Quorum<L, T> {
    fn new(needed: usize, calls: impl IntoIterator<Item = (L, Pending<Result<T, CallError>>)>) -> Self {
        let members: SmallVec<_, INLINE_CALLS> =
            calls.into_iter().map(|(label, call)| Member { label, call, is_accepted: false }).collect();

        // All calls belong to one node, so any of them can supply the list of arrivals.
        let arrivals = members.first().map(|member| Lease::new(member.call.spare_arrivals()));
        if let Some(arrivals) = &arrivals {
            for (index, member) in members.iter().enumerate() {
                member.call.announce_in(arrivals, index);
            }
        }

        Self {
            pending: members.len(),
            members,
            arrivals,
            needed,
            accepted: 0,
            refused: 0,
            // A quorum without any calls fails with this code.
            last_refusal: Refusal { index: 0, code: ErrorCode::TEMPORARILY_UNAVAILABLE },
            failure: CallError::Indefinite,
        }
    }

    /// Counts the calls that have completed, and returns the outcome once it is certain.
    fn poll(
        &mut self,
        waker: &Waker,
        accept: &mut impl FnMut(&L, &T) -> bool,
    ) -> Poll<Result<Accepted<L, T>, CallError>> {
        while let Some(index) = self.arrivals.as_ref().and_then(|arrivals| arrivals.pop(waker)) {
            self.count(index, accept);
        }

        if self.accepted >= self.needed {
            self.members.retain(|member| member.is_accepted);
            self.members.truncate(self.needed);
            Poll::Ready(Ok(Accepted(std::mem::take(&mut self.members).into_iter())))
        } else if self.accepted + self.pending >= self.needed {
            Poll::Pending
        } else if self.refused == self.members.len() {
            Poll::Ready(Err(CallError::Definite(self.last_refusal.code)))
        } else {
            Poll::Ready(Err(self.failure))
        }
    }

    /// Counts the outcome of a call that has completed.
    fn count(&mut self, index: usize, accept: &mut impl FnMut(&L, &T) -> bool) {
        let Member { label, call, is_accepted } = &mut self.members[index];
        self.pending -= 1;
        call.inspect(|result| match *result {
            Ok(ref reply) => {
                if accept(label, reply) {
                    *is_accepted = true;
                    self.accepted += 1;
                }
            }
            Err(CallError::Indefinite) => {}
            Err(CallError::Unexpected) => self.failure = CallError::Unexpected,
            Err(CallError::Definite(code)) => {
                self.refused += 1;
                if index >= self.last_refusal.index {
                    self.last_refusal = Refusal { index, code };
                }
            }
        });
    }
}
