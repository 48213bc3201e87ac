package io.quorate.locks;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;

/** The calls in progress on one lock or election, so that it can be shut down. */
final class Calls {
    private final Map<Tenure, CompletableFuture<Void>> running = new ConcurrentHashMap<>();
    private volatile boolean isClosed;

    boolean run(Acquisition acquisition, Work work) throws Exception {
        running.put(acquisition.tenure, new CompletableFuture<>());
        try {
            if (isClosed) {
                signal(acquisition.tenure);
            }
            return acquisition.run(work);
        } finally {
            running.remove(acquisition.tenure).complete(null);
        }
    }

    boolean isClosed() {
        return isClosed;
    }

    void close() {
        isClosed = true;
        running.keySet().forEach(Calls::signal);
        running.forEach(Calls::await);
    }

    /** Waits for a call to return, unless that depends on this thread. {@code tenure} may be null. */
    static void await(Tenure tenure, CompletableFuture<Void> returned) {
        while (!returned.isDone() && (tenure == null || !tenure.dependsOnCaller())) {
            returned.copy().completeOnTimeout(null, Session.RETRY_NS, NANOSECONDS).join();
        }
    }

    private static void signal(Tenure tenure) {
        tenure.stop(Tenure.SHUT_DOWN, "shut down by the program");
    }
}
