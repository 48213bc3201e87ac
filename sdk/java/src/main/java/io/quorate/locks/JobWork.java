package io.quorate.locks;

/** The work of a {@link PeriodicJob}. A crash repeats it, so it must be idempotent, or pass the token to its store. */
@FunctionalInterface
public interface JobWork {
    /** Processes {@link JobRun#period}. Returning marks the period as done, unless the work has seen the stop signal. */
    void run(JobRun run) throws Exception;
}
