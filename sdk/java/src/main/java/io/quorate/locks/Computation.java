package io.quorate.locks;

/** {@link Work} that returns a value. */
@FunctionalInterface
public interface Computation<T> {
    /** Does the work, and returns its result. */
    T call(Lease held) throws Exception;
}
