package io.quorate.locks;

/** Code that runs under a lock. It must return soon after the stop signal, which also interrupts its thread. */
@FunctionalInterface
public interface Work {
    /** Does the work. */
    void run(Lease held) throws Exception;
}
