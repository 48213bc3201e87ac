package io.quorate.locks;

/** The options of a lock or an election. Instances are immutable. */
public final class Options {
    /** The default options. */
    public static final Options DEFAULT = new Options("", false, false);

    final String identity;
    final boolean hasKazooNames;
    final boolean mustExit;

    private Options(String identity, boolean hasKazooNames, boolean mustExit) {
        this.identity = identity;
        this.hasKazooNames = hasKazooNames;
        this.mustExit = mustExit;
    }

    /** Names the holder in {@code quorate who}. The default is the host name and process ID. */
    public Options withIdentity(String name) {
        if (Layout.REQUEST.matcher(name).matches()) {
            throw new IllegalArgumentException("the identity " + name + " is reserved for requests to holders: choose another");
        }
        return new Options(name, hasKazooNames, mustExit);
    }

    /** Makes the lock exclude kazoo's own {@code Lock} instead of Curator's. */
    public Options withKazooNames() {
        return new Options(identity, true, mustExit);
    }

    /** Halts the JVM with exit code 123 if work is still running when its lease has ended. */
    public Options withExitOnOverrun() {
        return new Options(identity, hasKazooNames, true);
    }
}
