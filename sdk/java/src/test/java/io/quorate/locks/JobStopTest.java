package io.quorate.locks;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.quorate.locks.JobStatus.State;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Whether work that meets the stop signal completes its period. */
class JobStopTest extends ServerTestBase {
    private ServerSocket provider;
    private PeriodicJob job;

    @BeforeEach
    void createJob() throws IOException {
        provider = new ServerSocket(0, 8, InetAddress.getLoopbackAddress());
        job = new PeriodicJob(client, "/job");
    }

    @AfterEach
    void closeProvider() throws IOException {
        provider.close();
    }

    /** A call that ignores interrupts, like JDBC. */
    private void charge() throws IOException {
        try (Socket socket = new Socket(provider.getInetAddress(), provider.getLocalPort())) {
            assertEquals(-1, socket.getInputStream().read());
        }
    }

    /** Closes {@code closed} while the work waits for the provider, which then responds to that many calls. */
    private <T> CompletableFuture<T> closeDuring(AutoCloseable closed, int calls, Callable<T> call) throws Exception {
        CompletableFuture<T> result = spawn(call);
        Socket first = provider.accept();
        CompletableFuture<Object> closing = spawn(() -> {
            closed.close();
            return null;
        });
        // The monitor gets several chances to interrupt the work.
        Thread.sleep(400);
        first.close();
        for (int more = 1; more < calls; more++) {
            provider.accept().close();
        }
        closing.join();
        return result;
    }

    private void assertRun(State state, int attempt) throws Exception {
        JobStatus status = new PeriodicJob(client, "/job").status().orElseThrow();
        assertEquals(List.of(state, attempt), List.of(status.state(), status.attempt()));
    }

    @Test
    void blockingCallsThatFinishDuringAShutdownCompleteThePeriod() throws Exception {
        assertTrue(closeDuring(job, 3, () -> job.runOnce("1", run -> {
            for (int call = 0; call < 3; call++) {
                charge();
            }
        })).join());
        assertRun(State.DONE, 1);
    }

    @Test
    void aForkedTaskAndAnInnerLockFinishToo() throws Exception {
        assertTrue(closeDuring(job, 1, () -> job.runOnce("1", run -> run.fork(task -> lock.run(held -> charge())))).join());
        assertRun(State.DONE, 1);
    }

    @Test
    void theEndOfAnEnclosingTermLetsTheWorkFinishAndThenInterruptsTheTerm() throws Exception {
        Election election = new Election(client, "/leader");
        closeDuring(election, 1, () -> {
            election.run(term -> job.run(Duration.ofDays(1000), run -> charge()));
            return null;
        }).join();
        assertRun(State.DONE, 1);
    }

    @Test
    void workThatNeverChecksTheSignalCompletesItsPeriod() throws Exception {
        Work waits = held -> spawn(() -> {
            charge();
            return null;
        }).get();
        // Libraries build their own futures on latches and monitors.
        Work awaits = held -> {
            CountDownLatch response = new CountDownLatch(1);
            spawn(() -> {
                charge();
                response.countDown();
                return null;
            });
            response.await();
        };
        Work polls = held -> {
            charge();
            assertFalse(Thread.currentThread().isInterrupted());
        };
        List<Work> ways = List.of(waits, awaits, held -> held.fork(task -> task.fork(polls)),
                held -> lock.run(own -> own.fork(polls)),
                held -> {
                    charge();
                    held.fork(task -> assertFalse(Thread.currentThread().isInterrupted()));
                }, held -> assertThrows(IOException.class, () -> lock.run(own -> {
                    charge();
                    throw new IOException("the card is declined");
                })));
        for (Work way : ways) {
            PeriodicJob own = new PeriodicJob(client, "/job");
            assertTrue(closeDuring(own, 1, () -> own.runOnce("" + ways.indexOf(way), way::run)).join());
            assertRun(State.DONE, 1);
        }
    }

    @Test
    void aTermsTaskAndStopActionDoNotInterruptItsJob() throws Exception {
        Election election = new Election(client, "/leader");
        closeDuring(election, 1, () -> {
            election.run(term -> {
                term.fork(task -> Thread.sleep(Long.MAX_VALUE));
                term.onStop(() -> { });
                job.runOnce("1", run -> charge());
            });
            return null;
        }).join();
        assertRun(State.DONE, 1);
    }

    @Test
    void aNewInnerLockIsRefusedAfterTheSignalAndLeavesTheWorkUnfinished() throws Exception {
        assertInstanceOf(LockException.Stopped.class, failureOf(closeDuring(job, 1, () -> job.runOnce("1", run -> {
            lock.run(held -> charge());
            assertThrows(InterruptedException.class, () -> lock.run(held -> charge()));
        }))));
        assertRun(State.STOPPED, 0);
    }

    @Test
    void workThatObeysTheSignalInAnyWayIsUnfinishedAndCostsNoAttempt() throws Exception {
        List<Work> ways = List.of(held -> {
            revoke("/job/lock");
            await(held::isStopping);
        }, held -> {
            held.onStop(() -> { });
            revoke("/job/lock");
            while (!Thread.currentThread().isInterrupted()) {
                LockSupport.park();
            }
        }, held -> {
            revoke("/job/lock");
            sleepUntilInterrupted();
        }, held -> {
            held.onStop(() -> { });
            revoke("/job/lock");
            new CountDownLatch(1).await();
        }, held -> lock.call(own -> {
            CompletableFuture<Boolean> statement = new CompletableFuture<>();
            own.onStop(() -> statement.complete(false));
            revoke("/job/lock");
            return statement.join();
        }), held -> {
            held.fork(task -> lock.run(own -> own.fork(inner -> sleepUntilInterrupted())));
            revoke("/job/lock");
            await(held::isStopping);
            held.check();
        });
        for (Work way : ways) {
            assertThrows(LockException.Stopped.class, () -> job.runOnce("1", way::run));
            assertRun(State.STOPPED, 0);
        }
        assertTrue(job.runOnce("1", JobRun::check));
    }

    @Test
    void workThatReturnsAfterTheProgramsOwnInterruptIsUnfinished() throws Exception {
        assertThrows(InterruptedException.class, () -> job.runOnce("1", run -> Thread.currentThread().interrupt()));
        assertFalse(Thread.interrupted());
        assertRun(State.STOPPED, 0);
    }

    @Test
    void aLossDeliversTheInterruptThatAShutdownHasHeldBack() throws Exception {
        assertThrows(LockException.Lost.class, () -> job.runOnce("1", run -> {
            Thread worker = Thread.currentThread();
            spawn(() -> {
                Socket call = provider.accept();
                revoke("/job/lock");
                Thread.sleep(300);
                boolean wasInterrupted = worker.isInterrupted();
                deleteHolder("/job/lock");
                await(() -> !wasInterrupted && worker.isInterrupted());
                call.close();
                return null;
            });
            charge();
        }));
        assertRun(State.RUNNING, 1);
    }

    @Test
    void theLossOfAnEnclosingLockInterruptsATaskThatARevocationHasSpared() throws Exception {
        assertThrows(LockException.Lost.class, () -> lock.run(held -> job.runOnce("1", run -> run.fork(task -> {
            revoke("/lock");
            await(((Tenure) task)::isSignalled);
            deleteHolder("/lock");
            sleepUntilInterrupted();
        }))));
        assertRun(State.RUNNING, 1);
    }

    @Test
    void workThatReturnsAfterTheInterruptOfAnInnerLockIsUnfinished() throws Exception {
        assertThrows(LockException.Stopped.class, () -> job.runOnce("1", run -> lock.run(held -> {
            revoke("/lock");
            sleepUntilInterrupted();
        })));
        assertRun(State.FAILED, 1);
    }

    @Test
    void theStopOfAnInnerLockIsAFailureThatTheLoopRetries() throws Exception {
        job.run(Duration.ofDays(1000), Duration.ZERO, run -> {
            if (run.attempt() == 1) {
                lock.run(held -> {
                    revoke("/lock");
                    Thread.sleep(Long.MAX_VALUE);
                });
            }
            job.close();
        });
        assertRun(State.DONE, 2);
    }
}
