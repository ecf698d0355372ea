//! Polls tasks in the order in which they were started or woken. It knows nothing about messages or timers.

use std::any::Any;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Wake, Waker};

use super::admission::{TaskCounts, TaskKind};
use super::pool::Pool;

/// Maximum number of polls of a task in one round, after which the task is paused. A task inherits the count of the
/// task that started it, so an endless chain of tasks is paused too.
const MAX_POLLS: u32 = 64;

/// Returns a number that differs between any two running threads. It is cheaper to get than a `ThreadId`.
fn current_thread() -> usize {
    thread_local!(static MARKER: u8 = const { 0 });
    MARKER.with(|marker| std::ptr::from_ref(marker).addr())
}

/// The indices of the tasks that are ready to run. A waker must be `Send`, so the queue needs a lock.
struct ReadyQueue {
    indices: Mutex<VecDeque<usize>>,
    /// Whether `indices` has an element. Reading this flag is cheaper than locking.
    has_any: AtomicBool,
    /// The executor's thread.
    thread: usize,
    /// Called when another thread has woken a task, because the executor may not be running.
    interrupt: Waker,
}

impl ReadyQueue {
    fn lock(&self) -> MutexGuard<'_, VecDeque<usize>> {
        self.indices.lock().expect("nothing panics while it holds the lock")
    }

    fn push(&self, index: usize) {
        let mut indices = self.lock();
        indices.push_back(index);
        self.has_any.store(true, Ordering::Relaxed);
    }

    fn pop(&self) -> usize {
        let mut indices = self.lock();
        self.has_any.store(indices.len() > 1, Ordering::Relaxed);
        indices.pop_front().expect("only the executor removes tasks")
    }
}

/// The target of a task's waker. It is reused with the task, so an old waker can cause a needless poll.
struct Signal {
    index: usize,
    /// Whether the task is in the queue or paused.
    is_woken: AtomicBool,
    ready: Arc<ReadyQueue>,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let was_woken = self.is_woken.swap(true, Ordering::AcqRel);
        if was_woken {
            return;
        }
        self.ready.push(self.index);
        if current_thread() != self.ready.thread {
            self.ready.interrupt.wake_by_ref();
        }
    }
}

/// The number of polls of a task in a round.
#[derive(Debug, Clone, Copy, Default)]
struct Polls {
    round: u64,
    count: u32,
}

struct Task<F: ?Sized> {
    signal: Arc<Signal>,
    waker: Waker,
    kind: Cell<TaskKind>,
    polls: Cell<Polls>,
    future: F,
}

/// The place of a task's future, which is empty while the task is unused.
type Place<F> = RefCell<Pin<Box<Option<F>>>>;

/// A [`Place`] for any type of future.
trait AnyPlace: Any {
    /// Polls the future, if there is one. Returns whether it has just finished.
    fn poll(&self, waker: &Waker) -> bool;
}

impl<F: Future<Output = ()> + 'static> AnyPlace for Place<F> {
    fn poll(&self, waker: &Waker) -> bool {
        poll(self.borrow_mut(), waker)
    }
}

/// See [`AnyPlace::poll`].
#[inline(always)]
#[expect(clippy::inline_always, reason = "the first poll of a handler then needs no call")]
fn poll<F: Future<Output = ()>>(mut place: RefMut<'_, Pin<Box<Option<F>>>>, waker: &Waker) -> bool {
    let Some(future) = place.as_mut().as_pin_mut() else { return false };
    let has_finished = future.poll(&mut Context::from_waker(waker)).is_ready();
    if has_finished {
        place.set(None);
    }
    has_finished
}

/// The tasks of one node. A running task can start another, so these cells are not borrowed during a poll.
pub(super) struct Executor {
    tasks: RefCell<Pool<Task<dyn AnyPlace>>>,
    unfinished: TaskCounts,
    /// The task that [`start`](Self::start) uses next. Most handlers finish in their first poll, and keeping their task
    /// here avoids a search of the pool.
    spare: Cell<Option<Rc<Task<dyn AnyPlace>>>>,
    ready: Arc<ReadyQueue>,
    /// The tasks that have reached [`MAX_POLLS`].
    paused: RefCell<Vec<usize>>,
    /// The current round, and the polls of the task that is running.
    polls: Cell<Polls>,
}

impl Executor {
    /// Creates an executor for this thread. `interrupt` is called when another thread has woken a task.
    pub(super) fn new(interrupt: Waker) -> Self {
        let ready = ReadyQueue {
            indices: Mutex::default(),
            has_any: AtomicBool::new(false),
            thread: current_thread(),
            interrupt,
        };
        Self {
            tasks: RefCell::default(),
            unfinished: TaskCounts::default(),
            spare: Cell::new(None),
            ready: Arc::new(ready),
            paused: RefCell::default(),
            polls: Cell::default(),
        }
    }

    /// Returns the number of unfinished tasks.
    pub(super) const fn len(&self) -> usize {
        self.unfinished.total()
    }

    /// Returns whether another task of this kind may be started.
    #[inline]
    pub(super) fn has_room_for(&self, kind: TaskKind) -> bool {
        self.unfinished.has_room_for(kind)
    }

    /// Gives every task a new allowance of polls. Call this when input has arrived or time has passed.
    #[inline]
    pub(super) fn next_round(&self) {
        self.polls.set(Polls { round: self.polls.get().round + 1, count: 0 });
    }

    /// Starts a task, which runs after those that are ready.
    pub(super) fn spawn<F: Future<Output = ()> + 'static>(&self, kind: TaskKind, future: F) {
        let task = self.acquire::<F>();
        self.place(&task, kind).set(Some(future));
        task.polls.set(self.polls.get());
        task.waker.wake_by_ref();
    }

    /// Starts a task and polls it at once. Taking a function lets the compiler build the future in its place. Every
    /// call must pass the same type of future.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "see `poll`")]
    pub(super) fn start<F: Future<Output = ()> + 'static>(&self, kind: TaskKind, future: impl FnOnce() -> F) {
        let task = self.spare.take().unwrap_or_else(|| self.acquire::<F>());
        let mut place = self.place(&task, kind);
        place.set(Some(future()));

        self.count_poll(&task, Polls { count: 1, ..self.polls.get() });
        let has_finished = poll(place, &task.waker);
        if has_finished {
            self.unfinished.remove(kind);
            self.spare.set(Some(task));
        }
    }

    /// Returns an unused task for a future of type `F`.
    #[inline(never)]
    fn acquire<F: Future<Output = ()> + 'static>(&self) -> Rc<Task<dyn AnyPlace>> {
        self.tasks.borrow_mut().acquire::<F>(|index| {
            let signal = Arc::new(Signal { index, is_woken: AtomicBool::new(false), ready: Arc::clone(&self.ready) });
            let future: Place<F> = RefCell::new(Box::pin(None));
            Rc::new(Task {
                waker: Arc::clone(&signal).into(),
                signal,
                kind: Cell::default(),
                polls: Cell::default(),
                future,
            })
        })
    }

    /// Counts an unused task as unfinished, and returns the place for its future.
    #[inline]
    fn place<'a, F: 'static>(&self, task: &'a Task<dyn AnyPlace>, kind: TaskKind) -> RefMut<'a, Pin<Box<Option<F>>>> {
        self.unfinished.add(kind);
        task.kind.set(kind);
        let place: &Place<F> = (&task.future as &dyn Any).downcast_ref().expect("the task is for this type of future");
        place.borrow_mut()
    }

    #[inline]
    fn count_poll(&self, task: &Task<dyn AnyPlace>, polls: Polls) {
        task.polls.set(polls);
        self.polls.set(polls);
    }

    #[inline]
    pub(super) fn has_ready_tasks(&self) -> bool {
        self.ready.has_any.load(Ordering::Relaxed)
    }

    /// Polls the first task that is ready, or pauses it if it has used up its polls for this round.
    pub(super) fn run_next(&self) {
        let index = self.ready.pop();
        let task = Rc::clone(self.tasks.borrow().get(index));

        let round = self.polls.get().round;
        let earlier_polls = task.polls.get();
        let count = if earlier_polls.round == round { earlier_polls.count } else { 0 };
        if count == MAX_POLLS {
            self.paused.borrow_mut().push(index);
            return;
        }

        let was_woken = task.signal.is_woken.swap(false, Ordering::AcqRel);
        assert!(was_woken, "a task is in the queue at most once");
        self.count_poll(&task, Polls { round, count: count + 1 });
        let has_finished = task.future.poll(&task.waker);
        if has_finished {
            self.unfinished.remove(task.kind.get());
            self.tasks.borrow_mut().release(index);
        }
    }

    pub(super) fn has_paused_tasks(&self) -> bool {
        !self.paused.borrow().is_empty()
    }

    /// Makes the paused tasks ready again.
    pub(super) fn resume(&self) {
        for index in self.paused.borrow_mut().drain(..) {
            self.ready.push(index);
        }
    }

    /// Drops all tasks, including those that a destructor starts.
    pub(super) fn clear(&self) {
        while self.len() > 0 {
            self.unfinished.reset();
            drop(self.tasks.take());
        }
    }
}
