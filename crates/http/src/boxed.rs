//! Constructs a large future directly on the heap.

use std::pin::Pin;

/// Returns the future that the closure creates, pinned in a box.
///
/// `Box::pin` would build the future on the stack, and then copy all of its kilobytes. This
/// function allocates first, so the compiler writes only the few fields that a new future
/// initializes.
#[inline]
pub fn boxed<F>(future: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), future()))
}
