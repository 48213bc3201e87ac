package io.quorate.locks;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertThrowsExactly;
import static org.junit.jupiter.api.Assertions.fail;

import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;

/** The result of work that returns normally after its stop signal. */
class ResultTest extends ServerTestBase {
    private void leaveLoop(Lease held, String revoked) {
        revoke(revoked);
        while (!held.isStopping()) {
            LockSupport.parkNanos(1_000_000);
        }
    }

    @Test
    void workThatHasSeenTheSignalIsStopped() {
        assertThrowsExactly(LockException.Stopped.class, () -> lock.run(held -> leaveLoop(held, "/lock")));
        assertThrowsExactly(LockException.Stopped.class, () -> lock.tryRun(Duration.ZERO, held -> leaveLoop(held, "/lock")));
        assertThrowsExactly(LockException.Stopped.class, () -> lock.run(held -> held.fork(task -> leaveLoop(task, "/lock"))));
        assertFalse(Thread.interrupted());
    }

    @Test
    void workThatCatchesAFailedCheckIsStopped() {
        assertThrowsExactly(LockException.Stopped.class, () -> lock.run(held -> {
            revoke("/lock");
            sleepUntilInterrupted();
            assertThrows(LockException.Stopped.class, held::check);
        }));
    }

    @Test
    void workWhoseCancelledCallReturnsNormallyIsStopped() {
        assertThrowsExactly(LockException.Stopped.class, () -> lock.run(held -> {
            CompletableFuture<Void> call = new CompletableFuture<>();
            held.onStop(() -> call.complete(null));
            revoke("/lock");
            call.join();
        }));
    }

    @Test
    void workWhoseChecksHaveAllPassedSucceeds() throws Exception {
        lock.run(held -> {
            held.check();
            assertFalse(held.isStopping());
            revoke("/lock");
            while (!Thread.currentThread().isInterrupted()) {
                LockSupport.park();
            }
        });
    }

    @Test
    void aValueOrAnExceptionOfTheWorkIsKept() throws Exception {
        Computation<Integer> partial = held -> {
            leaveLoop(held, "/lock");
            return 10;
        };
        assertEquals(10, lock.call(partial));
        assertEquals(Optional.of(10), lock.tryCall(Duration.ZERO, partial));
        assertThrows(IOException.class, () -> lock.run(held -> {
            leaveLoop(held, "/lock");
            throw new IOException();
        }));
    }

    @Test
    void aLeaderMayLeaveItsLoop() throws Exception {
        AtomicInteger terms = new AtomicInteger();
        new Election(client, "/leader").run(term -> {
            if (terms.incrementAndGet() == 1) {
                leaveLoop(term, "/leader");
            }
        });
        assertEquals(2, terms.get());
    }

    @Test
    void anOuterSignalCountsThroughEitherLease() {
        DistributedLock nested = new DistributedLock(client, "/inner");
        assertThrowsExactly(LockException.Stopped.class, () -> lock.run(outer -> {
            nested.run(inner -> leaveLoop(outer, "/lock"));
            fail();
        }));
        assertThrowsExactly(LockException.Stopped.class, () -> lock.run(outer -> nested.call(inner -> {
            leaveLoop(inner, "/lock");
            return null;
        })));
    }

    @Test
    void anInnerSignalDoesNotStopTheOuterWork() throws Exception {
        DistributedLock nested = new DistributedLock(client, "/inner");
        lock.run(outer -> assertThrowsExactly(LockException.Stopped.class,
                () -> nested.run(inner -> leaveLoop(inner, "/inner"))));
    }
}
