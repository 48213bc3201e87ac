//! Reports a build that is not optimized for production, in `--version` and at startup.

/// `quick` or `debug`, as `build.rs` has found. Empty for an optimized build.
const SLOW_BUILD: &str = env!("QUORATE_SLOW_BUILD");

/// Returns the warning that a server logs at startup, if it needs one.
pub(crate) fn warning() -> Option<String> {
    match SLOW_BUILD {
        "" => None,
        build => Some(format!(
            "this is a {build} build, which is slower than an optimized one: use --release for production and benchmarks"
        )),
    }
}
