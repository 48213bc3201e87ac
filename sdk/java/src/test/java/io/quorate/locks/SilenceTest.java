package io.quorate.locks;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.quorate.locks.Silence.Answers;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;

/** The rule for leaving a server, with a session timeout of 160 ticks. */
class SilenceTest {
    private final Silence silence = new Silence();
    private long now;

    /** Returns the times of the moves. */
    private List<Long> advance(long until, boolean isQuiet, boolean isArmed, Answers answers) {
        List<Long> moves = new ArrayList<>();
        for (; now < until; now++) {
            if (silence.next(now, 160, isQuiet, isArmed, answers) == Silence.Step.LEAVE) {
                moves.add(now);
            }
        }
        return moves;
    }

    @Test
    void movesStartAtAQuarterAndBackOffUntilAConfirmation() {
        assertEquals(List.of(40L, 120L, 280L), advance(281, true, true, Answers.ONLY_OTHER));
        silence.confirm();
        assertEquals(List.of(320L), advance(330, true, true, Answers.ONLY_OTHER));
    }

    @Test
    void theClientStaysWithoutALockWhileBytesArriveOrIfNoServerIsBetter() {
        assertEquals(List.of(), advance(200, false, true, Answers.ONLY_OTHER));
        assertEquals(List.of(), advance(400, true, false, Answers.ONLY_OTHER));
        assertEquals(List.of(), advance(600, true, true, Answers.CURRENT));
        assertEquals(List.of(), advance(800, true, true, Answers.NONE));
    }

    @Test
    void afterAPauseOfAllServersTheCurrentOneGetsTimeToAnswer() {
        advance(50, true, true, Answers.NONE);
        assertEquals(List.of(60L), advance(70, true, true, Answers.ONLY_OTHER));
    }

    @Test
    void aPauseOfThisProcessIsNotSilence() {
        advance(39, true, true, Answers.ONLY_OTHER);
        now = 70;
        assertEquals(List.of(110L), advance(120, true, true, Answers.ONLY_OTHER));
    }
}
