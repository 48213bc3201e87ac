package io.quorate.locks;

/** The library's errors. A rejection by the server is ZooKeeper's own {@code KeeperException}. */
public class LockException extends Exception {
    private static final long serialVersionUID = 1;

    LockException(String message, Throwable cause) {
        super(message, cause);
    }

    /** The path belongs to another recipe, or holds data that a lock would overwrite. */
    public static final class IncompatiblePath extends LockException {
        private static final long serialVersionUID = 1;

        IncompatiblePath(String message) {
            super(message, null);
        }
    }

    /** The ensemble did not answer in time, so it is unknown whether the lock is taken. */
    public static final class Unavailable extends LockException {
        private static final long serialVersionUID = 1;

        Unavailable(String message) {
            super(message, null);
        }
    }

    /** A job's period is not done, and another host's attempt or the pause after lost attempts outlasts the call's limit. */
    public static final class NotAcquired extends LockException {
        private static final long serialVersionUID = 1;

        NotAcquired(String message) {
            super(message, null);
        }
    }

    /** A job's record cannot tell whether the period is done, so the work has not run. */
    public static final class UnknownPeriod extends LockException {
        private static final long serialVersionUID = 1;

        UnknownPeriod(String message) {
            super(message, null);
        }
    }

    /** This host's clock and the servers' disagree about a job's period, so the work has not run. */
    public static final class ClockSkew extends LockException {
        private static final long serialVersionUID = 1;

        ClockSkew(String message) {
            super(message, null);
        }
    }

    /** The stop signal ended the work early. */
    public static class Stopped extends LockException {
        private static final long serialVersionUID = 1;

        Stopped(String message, Throwable cause) {
            super(message, cause);
        }
    }

    /** The lock may have passed to another holder before the work ended. */
    public static final class Lost extends Stopped {
        private static final long serialVersionUID = 1;

        Lost(String message, Throwable cause) {
            super(message, cause);
        }
    }
}
