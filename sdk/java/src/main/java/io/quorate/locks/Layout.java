package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.quorate.locks.LockException.IncompatiblePath;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.UUID;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Contenders' names and requests, in version 1 of the znode layout (docs/reference/lock-layout.md). No I/O. */
final class Layout {
    static final String LOCK = "lock";
    static final String ELECTION = "election";
    static final Pattern REQUEST = Pattern.compile("__(REVOKE|TRANSFER|TAKE_OVER)__(?: (.*))?", Pattern.DOTALL);
    /** The length of {@code _c_MARK-}. */
    static final int MARK_LENGTH = 36;
    /** Follows the mark in the name of a companion, the second znode of a contender, for which kazoo waits. */
    static final String COMPANION = "kazoo-__lock__";

    private static final int TAG_DIGITS = 16;
    private static final Pattern LATCH_KEY = Pattern.compile(".*latch-([0-9]{10})?", Pattern.DOTALL);
    private static final Pattern BARE_MARK = Pattern.compile("[0-9a-fA-F]{32}");
    private static final Map<String, String> RECIPES = Map.of("latch-", ELECTION, "lease-", "semaphore",
            "__rlock__", "read-write-lock", "__READ__", "read-write-lock", "__WRIT__", "read-write-lock");

    private Layout() { }

    static final class Child {
        final long number;
        final String name;
        /** Null for a name that this library never uses. */
        final Naming naming;
        /** The only recipe that uses such names, or null. */
        final String recipe;
        /** A child of an unknown library is a contender only if it is ephemeral. */
        final boolean isKnown;
        /** The name starts like those of Quorate's libraries and go-zookeeper. */
        final boolean isMarked;
        /** The parent's sequence numbers have overflowed. */
        final boolean isNegative;

        private Child(String name, int numberAt) {
            this.name = name;
            number = Long.parseLong(name, numberAt, name.length(), 10);
            isNegative = name.startsWith("--", numberAt - 2) || name.startsWith("_-", numberAt - 2);
            String head = name.substring(0, isNegative ? numberAt - 1 : numberAt);
            naming = Naming.of(head);
            boolean isLock = naming == Naming.LOCK || naming == Naming.KAZOO;
            recipe = isLock ? null
                    : RECIPES.keySet().stream().filter(word -> endsWithWord(head, word)).findAny().map(RECIPES::get).orElse(null);
            isKnown = isLock || recipe != null;
            isMarked = hasMark(name);
        }

        /** Returns true for a mutex's contender that reads a grant from the record, provided that it has an identity. */
        boolean acceptsGrant() {
            return isMarked && naming != null && recipe == null;
        }

        /** Returns the number by which Curator's {@code LeaderLatch} sorts this child, or 0 if it has none. */
        long latchKey() {
            Matcher match = LATCH_KEY.matcher(name);
            return match.lookingAt() && match.group(1) != null ? Long.parseLong(match.group(1)) : 0;
        }
    }

    /** A key above its child's number does not count: that child joins again, and copying the key would spread the error. */
    static long highestLatchKey(List<Child> children) {
        return children.stream().filter(child -> child.latchKey() <= child.number).mapToLong(Child::latchKey).max().orElse(0);
    }

    /** Returns true if a {@code LeaderLatch} sorts {@code own} after the children ahead of it, and before all later ones. */
    static boolean isInLatchOrder(Child own, List<Child> ahead) {
        return highestLatchKey(ahead) <= own.latchKey() && own.latchKey() <= own.number;
    }

    /** Returns the part of a candidate's name that follows its mark. */
    static String latchPrefix(long key) {
        return String.format(Locale.ROOT, "latch-%010d-", key);
    }

    static boolean isCompanion(String name) {
        return name.startsWith(COMPANION, MARK_LENGTH) && hasMark(name);
    }

    /** Returns true if {@code head} ends with the whole word: {@code block-} does not end with {@code lock-}. */
    static boolean endsWithWord(String head, String word) {
        int at = head.length() - word.length();
        return head.endsWith(word) && (at == 0 || word.startsWith("_") || !Character.isLetter(head.charAt(at - 1)));
    }

    static boolean hasMark(String name) {
        boolean isMarked = name.startsWith("_c_") && name.startsWith("-", MARK_LENGTH - 1);
        for (int at = 3; isMarked && at < MARK_LENGTH - 1; at++) {
            isMarked = isDigit(name.charAt(at)) || name.charAt(at) >= 'a' && name.charAt(at) <= 'f';
        }
        return isMarked;
    }

    private static boolean isDigit(char character) {
        return character >= '0' && character <= '9';
    }

    /**
     * Returns the start of a contender's name. Its first digits are a hash of the identity, so that a predecessor that has
     * seen the identity before can write the grant without reading the znode. The others are random.
     */
    static String mark(String identityTag, UUID random) {
        return "_c_" + identityTag + hexadecimal(random.getMostSignificantBits() ^ random.getLeastSignificantBits()) + "-";
    }

    static String tagOfIdentity(String identity) {
        try {
            return hexadecimal(ByteBuffer.wrap(MessageDigest.getInstance("SHA-256").digest(identity.getBytes(UTF_8))).getLong());
        } catch (NoSuchAlgorithmException error) {
            throw new AssertionError("every Java platform has SHA-256", error);
        }
    }

    private static String hexadecimal(long value) {
        return HexFormat.of().toHexDigits(value);
    }

    static String tagOfName(String markedName) {
        return markedName.substring(3, 3 + TAG_DIGITS);
    }

    /** Returns the identity in a contender's data, or an empty string if a request has replaced it. */
    static String identity(byte[] data) {
        String text = data == null ? "" : new String(data, UTF_8);
        return REQUEST.matcher(text).matches() ? "" : text;
    }

    /** Such a child is a holder of kazoo's semaphore if it is ephemeral, and otherwise a nested lock. */
    static boolean isBareMark(String name) {
        return name.length() == 32 && BARE_MARK.matcher(name).matches();
    }

    /** Returns true if a znode's {@code ephemeralOwner} is a session, and not the marker of a container. */
    static boolean isSession(long owner) {
        return owner != 0 && owner != Long.MIN_VALUE;
    }

    static IncompatiblePath usedBySemaphore(String path, String child) {
        return incompatible(path, "is used by a semaphore or lease (its child " + child + ")");
    }

    static IncompatiblePath incompatible(String path, String why) {
        return new IncompatiblePath(path + " " + why + ": choose another path");
    }

    /** Returns the numbered children in order, without companions. Throws if a child belongs to another recipe. */
    static List<Child> queue(String path, List<String> names, LockRecord record) throws IncompatiblePath {
        return queue(path, names, record.recipe, record.exists());
    }

    static List<Child> queue(String path, List<String> names, String recipe, boolean hasRecord) throws IncompatiblePath {
        List<Child> queue = new ArrayList<>();
        for (String name : names) {
            if (name.equals("leases") || name.equals("lease_holder")) {
                throw usedBySemaphore(path, name);
            }
            int digits = 0;
            while (digits < Math.min(10, name.length()) && isDigit(name.charAt(name.length() - digits - 1))) {
                digits++;
            }
            if (digits < 9 || isBareMark(name) || isCompanion(name)) {
                continue;
            }
            Child child = new Child(name, name.length() - digits);
            // A misplaced Quorate contender withdraws when it finds the record, so it is only waited for.
            if (child.recipe != null && !child.recipe.equals(recipe) && !(hasRecord && child.isMarked)) {
                throw incompatible(path, "is used by the recipe " + child.recipe + " (its child " + name + ")");
            }
            queue.add(child);
        }
        queue.sort(Comparator.<Child>comparingLong(child -> child.number).thenComparing(child -> child.name));
        return queue;
    }

    /** Returns the child directly behind {@code name}, or null. */
    static Child behind(List<Child> queue, String name) {
        for (int at = 1; at < queue.size(); at++) {
            if (queue.get(at - 1).name.equals(name)) {
                return queue.get(at);
            }
        }
        return null;
    }

    /** Returns the reason to stop if {@code request} asks the holder to release, or else null. */
    static String revocation(String request) {
        Matcher match = REQUEST.matcher(request);
        if (!match.matches() || !match.group(1).equals("REVOKE")) {
            return null;
        }
        return match.group(2) == null ? "revoked" : "revoked: " + match.group(2);
    }
}
