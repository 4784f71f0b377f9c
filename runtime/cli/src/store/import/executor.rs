//! Runs the asynchronous steps of an import one after another, until a signal arrives.

use std::cell::RefCell;

use futures::future::{Fuse, FutureExt, LocalBoxFuture};
use tokio::runtime::Runtime;

use crate::shared::exit::{Exit, Failure, OrExit};
use crate::store::interrupt::interrupted;
use crate::store::transfer::failure;

pub(super) struct Executor {
    /// All steps share it, so that a signal between two of them is not lost.
    signal: RefCell<Fuse<LocalBoxFuture<'static, Exit>>>,
    runtime: Runtime,
}

impl Executor {
    pub(super) fn new() -> Result<Self, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        Ok(Self { signal: RefCell::new(interrupted().boxed_local().fuse()), runtime })
    }

    /// Runs a step. On SIGINT or SIGTERM, it is dropped and fails.
    pub(super) fn run<T, E: From<Failure>>(&self, step: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let signal = &mut *self.signal.borrow_mut();
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                exit = signal => Err(failure(exit, "interrupted").into()),
                result = step => result,
            }
        })
    }
}
