package io.quorate.locks;

import io.quorate.locks.internal.EndedTests;
import io.quorate.locks.internal.Reservable;
import java.io.InterruptedIOException;
import java.net.SocketException;
import java.nio.channels.ClosedByInterruptException;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.BooleanSupplier;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The state of one acquisition that the work sees: the stop signal, the loss and the result. It sends no requests. */
final class Tenure implements Lease, Reservable {
    static final Logger LOG = LoggerFactory.getLogger("io.quorate.locks");
    static final String RELEASED = "released";
    static final String UNCONFIRMED = "unconfirmed";
    static final String SHUT_DOWN = "shut_down";
    static final String FAILED = "failed";

    /** The innermost lock under which this thread works. */
    private static final ThreadLocal<Tenure> CURRENT = new ThreadLocal<>();

    volatile String cause;
    volatile String reason;
    volatile String loss;

    private final Target target;
    private final Session session;
    private final Runnable cancelWait;
    private final long endedTests = EndedTests.count();
    private final Tenure enclosing = CURRENT.get();
    /** Guards the mutable state. Nested tenures share it, because signals travel inwards and checks travel outwards. */
    private final Object guard = enclosing == null ? new Object() : enclosing.guard;
    private final Set<Tenure> nested = new HashSet<>();
    private final Map<Thread, Worker> workers = new HashMap<>();
    private final Map<Object, StopAction> actions = new HashMap<>();
    private final Deadlines deadlines = new Deadlines(Clock.now());
    /** The innermost job whose work has begun under this lock or an enclosing one, or null. */
    private Tenure job = enclosing == null ? null : enclosing.job;
    /** The work, tasks and stop actions that are running. */
    private int parts;
    private volatile long token;
    private volatile boolean hasStarted;
    private volatile boolean isEnded;
    private volatile boolean isSignalled;
    /** The work has learnt of the stop signal from {@link #isStopping} or {@link #check}. */
    private volatile boolean hasSeenSignal;
    private volatile boolean isOverdue;
    private volatile BooleanSupplier isProtected = () -> false;
    /** An enclosing lock was stopped during this acquisition. An earlier stop does not count: this is then its clean-up. */
    private boolean isEnclosingStopped;
    private boolean hasRunAction;
    private long owner;
    private Throwable failure;
    private boolean hasSignalledFailure;

    Tenure(Target target, Session session, Runnable cancelWait) {
        this.target = target;
        this.session = session;
        this.cancelWait = cancelWait;
    }

    /** Subscribes to the signals of the enclosing lock, until {@link #end}. */
    void enter() throws InterruptedException, LockException {
        synchronized (guard) {
            if (enclosing != null) {
                enclosing.nested.add(this);
            }
            refuseIfStopped();
        }
    }

    /** Throws if the work must not start. */
    void refuseIfStopped() throws InterruptedException, LockException {
        synchronized (guard) {
            applyDeadlines();
            Worker.CURRENT.get().deliver();
            Tenure lost = firstLost();
            isEnclosingStopped |= enclosing != null && enclosing.firstLost() != null;
            if (Thread.interrupted() || isEnclosingStopped && lost == null) {
                throw new InterruptedException("interrupted while waiting for " + target.path);
            }
            if (isSignalled || lost != null) {
                throw stopError(null);
            }
        }
    }

    /** Runs the work, and waits for its tasks. Throws only if the work has not started. */
    void run(long grantedToken, long grantedOwner, Work work) throws InterruptedException, LockException {
        synchronized (guard) {
            token = grantedToken;
            owner = grantedOwner;
            refuseIfStopped();
            hasStarted = true;
            parts = 1;
            enlist();
        }
        perform(work);
        awaitParts();
    }

    /** Makes this thread receive the interrupt. */
    private void enlist() {
        synchronized (guard) {
            Worker worker = Worker.CURRENT.get();
            worker.isTold = false;
            workers.put(Thread.currentThread(), worker);
            if (isSignalled) {
                tell(worker);
            }
        }
    }

    /** Runs one part of the work on this thread. */
    private void perform(Work work) {
        Tenure outer = CURRENT.get();
        CURRENT.set(this);
        Throwable error = null;
        try {
            work.run(this);
        } catch (Throwable thrown) {
            error = thrown;
        }
        CURRENT.set(outer);
        synchronized (guard) {
            workers.remove(Thread.currentThread());
            parts--;
            guard.notifyAll();
            applyDeadlines();
            if (isSignalled) {
                Thread.interrupted();
            }
            Worker worker = Worker.CURRENT.get();
            // A lock inside a job must not report success either for work that an interrupt may have cut short.
            if (job != null && job != this && isSignalled && worker.isTold) {
                hasSeenSignal = true;
            }
            worker.isTold = outer != null && outer.isSignalled && !worker.isPending();
            if (error != null) {
                noteFailure(error);
            }
        }
    }

    /** Runs a job's work. Its tasks, and those of the locks inside it, belong to the job too. */
    void runAsJob(Work work) throws Exception {
        synchronized (guard) {
            job = this;
        }
        runInJob(work);
    }

    /** Runs a part of a job's work, and throws if an interrupt may have cut it short. See {@link Worker}. */
    private void runInJob(Work work) throws Exception {
        Worker worker = Worker.CURRENT.get();
        Tenure outer = worker.job;
        boolean wasTold;
        boolean wasInterrupted;
        synchronized (guard) {
            worker.job = job;
        }
        try {
            work.run(this);
        } finally {
            synchronized (guard) {
                wasTold = worker.isTold;
                wasInterrupted = Thread.currentThread().isInterrupted();
                worker.job = outer;
                if (outer == null || !outer.isSignalled) {
                    worker.settle();
                }
            }
        }
        if (wasTold) {
            job.check();
        } else if (wasInterrupted) {
            Thread.interrupted();
            throw new InterruptedException("the work under " + target.path + " has returned after an interrupt, so it may be "
                    + "unfinished: stop a job with close");
        }
    }

    /** Keeps the first failure, unless a later one reports a possible overlap. */
    private void noteFailure(Throwable error) {
        if (failure == null) {
            failure = classify(error);
            hasSignalledFailure = !isSignalled;
            // An inner lock's signal is an interrupt too, but is a failure of this work.
            stop(isInterrupt(error) && !isStop(error) ? SHUT_DOWN : FAILED, "the work threw " + error.getClass().getSimpleName());
        } else if (isLoss(error) && !isLoss(failure) && !(failure instanceof Error)) {
            error.addSuppressed(failure);
            failure = error;
        }
    }

    /** Reports an exception that the stop signal has caused as a stop. */
    private Throwable classify(Throwable error) {
        boolean isStop = isInterrupt(error) || isStop(error) || hasRunAction && error instanceof Exception;
        if (!isSignalled || !isStop || isLoss(error)) {
            return error;
        }
        if (isEnclosingStopped && enclosing.workers.containsKey(Thread.currentThread())) {
            // The enclosing work may catch this lock's Stopped and continue, so it gets its own interrupt instead.
            return isInterrupt(error) ? error : new InterruptedException(reason).initCause(error);
        }
        return stopError(error);
    }

    private static Stream<Throwable> causes(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(16);
    }

    private static boolean isInterrupt(Throwable error) {
        return causes(error).anyMatch(it -> it instanceof InterruptedException || it instanceof ClosedByInterruptException
                || it.getClass() == InterruptedIOException.class
                // On a virtual thread, an interrupt closes the socket. Only the message distinguishes that.
                || it instanceof SocketException && "Closed by interrupt".equals(it.getMessage()));
    }

    private static boolean isStop(Throwable error) {
        return causes(error).anyMatch(LockException.Stopped.class::isInstance);
    }

    private static boolean isLoss(Throwable error) {
        return causes(error).anyMatch(LockException.Lost.class::isInstance);
    }

    private void awaitParts() {
        boolean isInterrupted = false;
        synchronized (guard) {
            while (parts > 0) {
                try {
                    guard.wait();
                } catch (InterruptedException error) {
                    isInterrupted = true;
                    stop(SHUT_DOWN, "the holder's thread was interrupted");
                    // The program's own interrupt reaches the tasks of a job, as it would have reached the work.
                    if (!Worker.CURRENT.get().isTold) {
                        workers.values().forEach(Worker::deliver);
                    }
                }
            }
        }
        if (isInterrupted) {
            Thread.currentThread().interrupt();
        }
    }

    @Override
    public void fork(Work task) {
        synchronized (guard) {
            if (parts == 0) {
                throw new IllegalStateException("cannot fork a task: the work under " + target.path + " has ended");
            }
            new Thread(() -> {
                Worker.CURRENT.get().job = job;
                enlist();
                perform(job == null ? task : held -> runInJob(task));
            }, "quorate-task").start();
            parts++;
        }
    }

    @Override
    public Registration onStop(StopAction action) {
        Object key = new Object();
        synchronized (guard) {
            if (parts == 0) {
                throw new IllegalStateException("cannot add a stop action: the work under " + target.path + " has ended");
            }
            actions.put(key, Objects.requireNonNull(action));
            if (isSignalled) {
                startActions();
            }
        }
        return () -> {
            synchronized (guard) {
                actions.remove(key);
            }
        };
    }

    /** Each action gets a thread, so that one that blocks delays no other. */
    private void startActions() {
        for (StopAction action : actions.values()) {
            Session.THREADS.execute(() -> perform(held -> {
                try {
                    action.run();
                } catch (Exception error) {
                    LOG.warn("a stop action of {} has failed", target.path, error);
                }
            }));
            parts++;
            hasRunAction = true;
        }
        actions.clear();
        reviewInterrupts();
    }

    @Override
    public long token() {
        return token;
    }

    @Override
    public boolean isStopping() {
        applyDeadlines();
        if (cause == null) {
            return false;
        }
        hasSeenSignal = true;
        // Nested work can learn of a shared signal from any of its leases.
        for (Tenure own = CURRENT.get(); own != null; own = own.enclosing) {
            if (own.isSignalled) {
                own.hasSeenSignal = true;
            }
        }
        return true;
    }

    /** Counts work that has seen the stop signal and returned as stopped. Call it after {@link #run}. */
    void requireCompletion() {
        synchronized (guard) {
            // A call that a stop action has cancelled may return normally.
            if ((hasSeenSignal || hasRunAction) && failure == null) {
                noteFailure(stopError(null));
            }
        }
    }

    @Override
    public void check() throws LockException.Stopped {
        synchronized (guard) {
            if (isStopping()) {
                if (workers.containsKey(Thread.currentThread())) {
                    Worker.CURRENT.get().settle();
                    Thread.interrupted();
                }
                throw stopError(null);
            }
        }
    }

    boolean hasStarted() {
        return hasStarted;
    }

    boolean isSignalled() {
        return isSignalled;
    }

    /** Returns the work's exception or null, once the work has ended. */
    Throwable failure() {
        return failure;
    }

    /** Returns true if the work threw before any stop signal or interrupt. */
    boolean hasFailed() {
        return FAILED.equals(cause);
    }

    boolean isHeld() {
        return !isEnded && loss == null;
    }

    boolean isOverdue() {
        return isOverdue && !isEnded;
    }

    /** Returns true if an enclosing call holds the same lock, so that this one cannot be granted. */
    boolean isReentrant() {
        for (Tenure outer = enclosing; outer != null; outer = outer.enclosing) {
            if (outer.target.path.equals(target.path) && outer.session.hasSameServers(session)) {
                return true;
            }
        }
        return false;
    }

    /** Returns true if this acquisition cannot finish while the calling thread waits for it. */
    boolean dependsOnCaller() {
        for (Tenure own = CURRENT.get(); own != null; own = own.enclosing) {
            if (own == this) {
                return true;
            }
        }
        return isEnded ? session.isEventThread() : isExiting();
    }

    /** Returns true if the work has called {@code System.exit}, which waits for the shutdown hooks and never returns. */
    private boolean isExiting() {
        synchronized (guard) {
            return nested.stream().anyMatch(Tenure::isExiting) || workers.keySet().stream().anyMatch(Tenure::isInExit);
        }
    }

    private static boolean isInExit(Thread worker) {
        return Arrays.stream(worker.getStackTrace())
                .anyMatch(it -> it.getClassName().equals("java.lang.Runtime") && it.getMethodName().equals("exit"));
    }

    /** Returns true if a part of the work has neither ended nor called {@code System.exit}. */
    private boolean isRunning() {
        synchronized (guard) {
            return parts > workers.keySet().stream().filter(Tenure::isInExit).count()
                    || nested.stream().anyMatch(Tenure::isRunning);
        }
    }

    /** Returns true if the stop signal came neither from the work's own failure nor from an enclosing lock. */
    boolean wasStopped() {
        synchronized (guard) {
            return !isEnclosingStopped && (isSignalled && !hasSignalledFailure || loss != null);
        }
    }

    /** Sends the stop signal, or ends the wait for the lock. The first reason counts. */
    void stop(String newCause, String newReason) {
        synchronized (guard) {
            if (cause != null) {
                return;
            }
            reason = newReason;
            cause = newCause;
            isSignalled = true;
            workers.values().forEach(this::tell);
            // Otherwise, the work's grace begins with the interrupt that a deadline causes.
            if (workers.values().stream().noneMatch(Worker::isPending)) {
                deadlines.signal(Clock.now());
            } else if (job == this) {
                Session.THREADS.execute(() -> LOG.info("waiting for the work under {} to finish, or to check its stop signal: {}",
                        target.path, newReason));
            }
            cancelWait.run();
            stopNested(newCause, target.path + ": " + newReason);
            if (parts > 0) {
                startActions();
            }
        }
    }

    /** Interrupts a thread after the stop signal, unless it works for a job that can still complete its period. */
    private void tell(Worker worker) {
        boolean isOrderly = !cause.equals(UNCONFIRMED) && !cause.equals(FAILED) && !isRunningOut();
        boolean isUnfinished = job != null && (hasRunAction || failure != null || job.failure != null);
        if (isOrderly && !isUnfinished && (isEnclosingStopped && worker.job != null || encloses(worker.job))) {
            worker.holdBack();
        } else {
            worker.interrupt();
        }
    }

    private void reviewInterrupts() {
        if (isSignalled) {
            workers.values().stream().filter(Worker::isPending).forEach(this::tell);
        }
    }

    /** Returns true if this lease or an enclosing one is ending, whatever has caused the first stop signal. */
    private boolean isRunningOut() {
        return loss != null || session.age(owner) >= Session.STOP || enclosing != null && enclosing.isRunningOut();
    }

    private boolean encloses(Tenure inner) {
        return inner != null && (inner == this || encloses(inner.enclosing));
    }

    private void stopNested(String outerCause, String outerReason) {
        for (Tenure inner : nested) {
            inner.isEnclosingStopped = true;
            inner.stop(outerCause, "the enclosing lock " + outerReason);
            if (outerCause.equals(UNCONFIRMED)) {
                inner.stopNested(outerCause, outerReason);
            }
        }
    }

    /** Records a loss, unless the work has ended. From then on, the release decides. */
    void lose(String why) {
        synchronized (guard) {
            if (isHeld()) {
                loss = why;
                deadlines.lose(Clock.now());
                stop(UNCONFIRMED, why);
                // Unlike a stop, a loss also applies to locks that the clean-up has taken.
                stopNested(UNCONFIRMED, target.path + ": " + why);
            }
        }
    }

    /** Applies the deadlines of this lease and the enclosing ones. */
    void applyDeadlines() {
        synchronized (guard) {
            if (enclosing != null) {
                enclosing.applyDeadlines();
            }
            if (isEnded || token == 0) {
                return;
            }
            if (session.hasEnded(owner)) {
                lose(session.isClosed() ? "the Curator client was closed before the work ended" : "the session has ended");
                return;
            }
            deadlines.advance(Clock.now(), session.timeoutNs(), session.age(owner));
            if (deadlines.state() == Deadlines.State.LOST) {
                lose("the session was not confirmed within its timeout");
            } else if (deadlines.state() == Deadlines.State.STOPPING) {
                stop(UNCONFIRMED, "the session was not confirmed within two thirds of its timeout");
            }
        }
    }

    @Override
    public void deferExitWhile(BooleanSupplier condition) {
        isProtected = condition;
    }

    /** Applies the deadlines. After an overrun, halts the JVM if it may, and otherwise logs the overrun once. */
    void supervise() {
        long timeoutNs = session.timeoutNs();
        synchronized (guard) {
            applyDeadlines();
            reviewInterrupts();
            if (!deadlines.isOverrun(Clock.now(), timeoutNs) || parts == 0) {
                return;
            }
        }
        String message = "the work under " + target.path + " is still running after its lease has ended: " + loss;
        if (target.options.mustExit && !isProtected.getAsBoolean() && endedTests == EndedTests.count() && isRunning()) {
            Halt.withReport(message, timeoutNs / 100);
        }
        if (!isOverdue) {
            isOverdue = true;
            Session.THREADS.execute(() -> LOG.error(message));
        }
    }

    /** Returns the innermost lost lock among this one and the enclosing ones, or null. */
    private Tenure firstLost() {
        return loss != null ? this : enclosing == null ? null : enclosing.firstLost();
    }

    private LockException.Stopped stopError(Throwable error) {
        Tenure lost = firstLost();
        return lost != null
                ? new LockException.Lost("lost " + lost.target.path + ": " + lost.loss, error)
                : new LockException.Stopped("stopped the work under " + target.path + ": " + reason, error);
    }

    /** Records that the work or the wait has ended. */
    void end() {
        synchronized (guard) {
            applyDeadlines();
            if (cause == null) {
                reason = "released by the holder";
                cause = RELEASED;
            }
            isEnded = true;
            if (enclosing != null) {
                enclosing.nested.remove(this);
            }
        }
    }

    /** Returns true if an enclosing lease is running out, so that any wait here could make its work overrun. */
    boolean isEnclosingUnconfirmed() {
        return enclosing != null
                && (enclosing.loss != null || UNCONFIRMED.equals(enclosing.cause) || enclosing.isEnclosingUnconfirmed());
    }

    /** Returns how long the result may wait for the release. */
    long releaseLimitNs() {
        if (loss != null || failure != null && cause.equals(UNCONFIRMED)) {
            return 0;
        }
        // The outer work cannot obey its stop signal while it waits for this release.
        long limitNs = timeUntil(enclosing != null ? Session.STOP : Session.END);
        for (Tenure outer = enclosing; outer != null; outer = outer.enclosing) {
            limitNs = Math.min(limitNs, outer.timeUntil(Session.STOP));
        }
        return limitNs;
    }

    private long timeUntil(double age) {
        return (long) (Math.max(0, age - session.age(owner)) * session.timeoutNs());
    }

    /** Adopts a loss that only the release has revealed. */
    void noteRelease(boolean isDone, String revealedLoss) {
        loss = loss != null ? loss : revealedLoss;
        if (!isDone && failure == null && loss == null) {
            if (session.hasEnded(owner) && session.age(owner) < 1) {
                loss = "the session was ended before the release";
            } else {
                LOG.warn("no server has confirmed the release of {}; continuing in the background", target.path);
            }
        }
    }

    /** Decides the result: throws if the work has failed, or if the lock may have been lost before the work ended. */
    void conclude() throws Exception {
        Throwable error = failure;
        if (loss != null && !(error instanceof Error || error instanceof LockException.Lost)) {
            error = stopError(error);
        }
        // The interrupt that this work has used up was also that of the enclosing lock.
        synchronized (guard) {
            if (isEnclosingStopped && !Worker.CURRENT.get().isPending() && !(error instanceof InterruptedException)) {
                Thread.currentThread().interrupt();
            }
        }
        switch (error) {
            case null -> { }
            case Error fatal -> throw fatal;
            case Exception exception -> throw exception;
            default -> throw new LockException("the work has failed", error);
        }
    }
}
