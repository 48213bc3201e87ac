//! Compiles only while every public item of the last release keeps its path and signature.
//!
//! `.ci/semver` generates the checks from the release's rustdoc JSON with `generate.py`, and type-checks this crate with
//! them. In any other build, the crate is empty. Nothing in it ever runs.
#![expect(unexpected_cfgs, reason = "`.ci/semver` sets `released_api`")]

#[cfg(released_api)]
#[allow(
    warnings,
    reason = "the checks are never called, and use deprecated names"
)]
mod checks {
    use std::fmt::Debug;
    use std::panic::{RefUnwindSafe, UnwindSafe};
    use std::sync::Arc;

    trait Is<T: ?Sized> {}
    impl<T: ?Sized> Is<T> for T {}

    /// Requires a value to have exactly the type `T`. A `let` with a type would accept a coercion.
    fn is<T: ?Sized>(_: &(impl Is<T> + ?Sized)) {}

    fn send<F: Send>(future: F) -> F {
        future
    }

    include!(env!("QUORATE_API_CHECKS"));
}
