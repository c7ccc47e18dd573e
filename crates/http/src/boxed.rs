//! Builds a large future in its box.

use std::pin::Pin;

/// `Box::pin` would build the future on the stack, and copy all of its kilobytes. This allocates
/// first, so the compiler writes only the few fields that a new future has.
#[inline]
pub fn boxed<F>(future: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), future()))
}
