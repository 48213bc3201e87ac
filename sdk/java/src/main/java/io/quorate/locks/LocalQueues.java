package io.quorate.locks;

import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.SequencedSet;
import java.util.Set;

/** Admits a few of a client's waiters per path to the servers' queue. The others wait here in order, without a znode. */
final class LocalQueues {
    static final int ADMITTED_MAX = 8;

    /** Has an entry only while a path has waiters, and each queued ticket belongs to a blocked thread of the program. */
    private final Map<String, Queue> queues = new HashMap<>();

    private static final class Queue {
        final Set<Ticket> admitted = new HashSet<>();
        final SequencedSet<Ticket> waiting = new LinkedHashSet<>();
    }

    static final class Ticket {
        volatile boolean isAdmitted;
        /** The ticket's owner is watching a contender ahead of it. */
        volatile boolean isBlocked;
        private final String path;
        private final Runnable wake;

        Ticket(String path, Runnable wake) {
            this.path = path;
            this.wake = wake;
        }
    }

    synchronized void enter(Ticket ticket) {
        Queue queue = queues.computeIfAbsent(ticket.path, path -> new Queue());
        ticket.isAdmitted = queue.admitted.size() < ADMITTED_MAX;
        (ticket.isAdmitted ? queue.admitted : queue.waiting).add(ticket);
    }

    /** Returns true if an admitted waiter knows that the lock is taken. */
    synchronized boolean isContended(Ticket ticket) {
        return queues.get(ticket.path).admitted.stream().anyMatch(other -> other.isBlocked);
    }

    /** Does nothing if the ticket has already left. */
    synchronized void leave(Ticket ticket) {
        Queue queue = queues.get(ticket.path);
        if (queue == null || queue.waiting.remove(ticket) || !queue.admitted.remove(ticket)) {
            return;
        }
        if (!queue.waiting.isEmpty()) {
            Ticket next = queue.waiting.removeFirst();
            queue.admitted.add(next);
            next.isAdmitted = true;
            next.wake.run();
        } else if (queue.admitted.isEmpty()) {
            queues.remove(ticket.path);
        }
    }
}
