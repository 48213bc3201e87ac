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
