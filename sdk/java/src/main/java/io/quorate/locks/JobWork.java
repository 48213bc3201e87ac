package io.quorate.locks;

/** The work of a {@link PeriodicJob}. A crash repeats it, so it must be idempotent, or pass the token to its store. */
@FunctionalInterface
public interface JobWork {
    /** Processes {@link JobRun#period}. Returning completes it, unless the work has seen the stop signal or was interrupted. */
    void run(JobRun run) throws Exception;
}
