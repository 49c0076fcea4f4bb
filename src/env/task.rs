//! Tasks and threads.

use std::{
    future::{Future, poll_fn},
    task::{Context, Poll},
};
pub use tokio::task::JoinHandle;

/// Runs `work` on the runtime of the caller.
pub fn spawn<F>(work: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    tokio::spawn(work)
}

/// Lets whatever else is ready on this thread run first.
pub async fn yield_now() {
    let mut waited = false;
    poll_fn(move |cx| {
        if std::mem::replace(&mut waited, true) {
            return Poll::Ready(());
        }
        poll_again_later(cx);
        Poll::Pending
    })
    .await;
}

/// Has the task polled again when whatever else is ready on its thread has run.
#[cfg(madsim)]
pub fn poll_again_later(cx: &mut Context<'_>) {
    // tokio's way leaves the waking to its driver, which the simulation does not run.
    cx.waker().wake_by_ref();
}

/// Has the task polled again when whatever else is ready on its thread has run.
#[cfg(not(madsim))]
#[allow(clippy::disallowed_methods)]
pub fn poll_again_later(cx: &mut Context<'_>) {
    // For a task that wakes itself tokio would wake another thread too, to take it over.
    let polled = std::pin::pin!(tokio::task::yield_now()).poll(cx);
    assert!(polled.is_pending(), "it yields once");
}

/// Runs `work` on a thread of its own (production) or as a task (simulation).
/// The name shows in the process list.
#[cfg(madsim)]
pub fn dedicated<F>(_name: &str, work: F)
where
    F: Future<Output = ()> + Send + 'static,
{
    drop(tokio::spawn(work));
}

/// Runs `work` on a thread of its own (production) or as a task (simulation).
/// The name shows in the process list.
#[cfg(not(madsim))]
#[allow(clippy::disallowed_methods)]
pub fn dedicated<F>(name: &str, work: F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime needs only file descriptors, which start-up checked");
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || runtime.block_on(work))
        .expect("the process can start a thread");
}
