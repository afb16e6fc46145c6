//! A wrapper that saves the compiler from proving `Send` and `Sync` for the same large type many times.
//!
//! The node's components contain thousands of nested types. The compiler walks all of them again for each
//! `#[async_trait]` implementation, because it cannot reuse a proof under different lifetime bounds. Those walks
//! would take more than half of the time that checking this crate needs.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

/// A value whose type was proven `Send` and `Sync` when it was wrapped.
pub(crate) struct ThreadSafe<T>(T, PhantomData<fn(T) -> T>);

// SAFETY: `new` is the only constructor and requires both traits. The marker makes `T` invariant, so the value cannot
// be coerced to a type without them.
#[allow(unsafe_code, reason = "see above")]
unsafe impl<T> Send for ThreadSafe<T> {}
#[allow(unsafe_code, reason = "see above")]
unsafe impl<T> Sync for ThreadSafe<T> {}

impl<T> ThreadSafe<T> {
    pub(crate) fn new(value: T) -> Self
    where
        T: Send + Sync,
    {
        Self(value, PhantomData)
    }
}

impl<T> Deref for ThreadSafe<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: fmt::Debug> fmt::Debug for ThreadSafe<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
