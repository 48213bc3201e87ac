import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.quorate.locks.testing.QuorateExtension;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Runs the first program of docs/recipes/java.md in its own process, because it reads the environment. */
class MainTest {
    @RegisterExtension
    final QuorateExtension quorate = new QuorateExtension(1, null);

    @Test
    void theProgramConnectsAndRunsItsJob() throws Exception {
        var command = new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"), "Report").redirectErrorStream(true);
        command.environment().put("QUORATE_SERVER", quorate.connect());
        Process program = command.start();
        String output = new String(program.getInputStream().readAllBytes(), UTF_8);
        assertEquals(0, program.waitFor(), output);
        assertTrue(output.contains("report for 2"), output);
    }
}
