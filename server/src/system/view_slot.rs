//! Storage for a released view of a value. Only `compat/` knows the view's type.

use std::any::Any;
use std::sync::OnceLock;

/// Lets a released method return a reference to a view that is created on first use.
#[derive(Default)]
pub(crate) struct ViewSlot(OnceLock<Box<dyn Any + Send + Sync>>);

impl ViewSlot {
    /// All calls on one slot must use the same `T`.
    pub(crate) fn get_or_init<T: Any + Send + Sync>(&self, create: impl FnOnce() -> T) -> &T {
        let view = self.0.get_or_init(|| Box::new(create()));
        view.downcast_ref().expect("a slot holds one type")
    }
}
