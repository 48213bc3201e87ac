package io.quorate.locks.internal;

import java.util.function.BooleanSupplier;

/** A lease whose work can also be protected by other means. It is public only for the ShedLock provider, and may change. */
public interface Reservable {
    /** Keeps an overrun from halting the JVM while {@code isProtected}, which must not block, returns true. */
    void deferExitWhile(BooleanSupplier isProtected);
}
