package io.quorate.locks;

/** The options of a lock, an election or a job. Instances are immutable. */
public final class Options {
    /** The default options. */
    public static final Options DEFAULT = new Options("", Naming.DEFAULT, true, false, true);

    final String identity;
    final Naming naming;
    final boolean mustExit;
    final boolean deletesWhenIdle;
    final boolean leavesSilentServer;

    private Options(String identity, Naming naming, boolean mustExit, boolean deletesWhenIdle, boolean leavesSilentServer) {
        if (deletesWhenIdle && naming == Naming.KAZOO) {
            throw new IllegalArgumentException("withDeleteWhenIdle conflicts with withKazooNames, because kazoo creates "
                    + "a lock's znode only once: omit one of them");
        }
        this.identity = identity;
        this.naming = naming;
        this.mustExit = mustExit;
        this.deletesWhenIdle = deletesWhenIdle;
        this.leavesSilentServer = leavesSilentServer;
    }

    /** Names the holder in {@code quorate who}. The default is the host name and process ID. */
    public Options withIdentity(String name) {
        if (Layout.REQUEST.matcher(name).matches()) {
            throw new IllegalArgumentException("the identity " + name + " is reserved for requests to holders: choose another");
        }
        return new Options(name, naming, mustExit, deletesWhenIdle, leavesSilentServer);
    }

    /** Uses one znode, which excludes kazoo's and go-zookeeper's recipes, but not Curator's. The default excludes all three. */
    public Options withKazooNames() {
        return with(Naming.KAZOO);
    }

    /** Uses one znode, which excludes {@code LeaderSelector}, {@code InterProcessMutex} and go-zookeeper, but not kazoo. */
    public Options withLeaderSelectorNames() {
        return with(Naming.LOCK);
    }

    /** Uses the names of {@code WriteLock} in ZooKeeper's own recipes, which Curator, kazoo and go-zookeeper cannot share. */
    public Options withJavaRecipeNames() {
        return with(Naming.JAVA_RECIPE);
    }

    /** Equals {@code withExitOnOverrun(true)}, which is the default. */
    public Options withExitOnOverrun() {
        return withExitOnOverrun(true);
    }

    /**
     * Sets whether the JVM halts with exit code 123 if work is still running when its lease has ended. The default is true.
     * With false, the overrun is logged and the work runs beside the next holder, so its store must check fencing tokens.
     */
    public Options withExitOnOverrun(boolean isEnabled) {
        return new Options(identity, naming, isEnabled, deletesWhenIdle, leavesSilentServer);
    }

    /**
     * Creates a missing lock as a container, which the servers delete when it is idle. Tokens keep increasing.
     * Do not use this if a contender has a lock delay, if the znode's ACL is changed later, or if kazoo shares the lock.
     * Elections and jobs reject it.
     */
    public Options withDeleteWhenIdle() {
        return new Options(identity, naming, mustExit, true, leavesSilentServer);
    }

    /** Sets whether the client moves from a silent server to a responsive one while this lock is in use. The default is true. */
    public Options withLeaveSilentServer(boolean isEnabled) {
        return new Options(identity, naming, mustExit, deletesWhenIdle, isEnabled);
    }

    private Options with(Naming names) {
        return new Options(identity, names, mustExit, deletesWhenIdle, leavesSilentServer);
    }
}
