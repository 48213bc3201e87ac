//! Reports a build that is not optimized for production, in `--version` and at startup.

/// Returns the warning that a server logs at startup, if it needs one.
pub(crate) fn warning() -> Option<String> {
    let warning = "this is a debug build, which is slower than an optimized one: for production and benchmarks, \
                   run `cargo install --locked --path cli`";
    (env!("QUORATE_IS_DEBUG") == "true").then(|| warning.to_owned())
}
