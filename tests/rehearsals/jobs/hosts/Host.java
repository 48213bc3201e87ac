package rehearsal;

import io.quorate.locks.Election;
import io.quorate.locks.JobRun;
import io.quorate.locks.PeriodicJob;
import io.quorate.locks.Quorate;
import java.io.IOException;
import java.io.PrintStream;
import java.net.Socket;
import java.time.Duration;
import java.util.Scanner;
import org.apache.curator.framework.CuratorFramework;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/** A Spring Boot service that calls the job from the default scheduler, or runs its loop inside a leader's term. */
@SpringBootApplication
@EnableScheduling
public class Host implements AutoCloseable {
    private static final Duration EVERY = seconds("EVERY");
    private final CuratorFramework client = Quorate.connect();
    private final Election election = isSet("ELECTION") ? new Election(client, System.getenv("ELECTION")) : null;
    private final PeriodicJob job;

    Host() throws Exception {
        // Reflection lets this file compile with a release that lacks these methods.
        Object built = new PeriodicJob(client, System.getenv("JOB"));
        if (isSet("CATCH_UP")) {
            built = PeriodicJob.class.getMethod("withCatchUp").invoke(built);
        }
        if (!seconds("OFFSET").isZero()) {
            built = PeriodicJob.class.getMethod("withOffset", Duration.class).invoke(built, seconds("OFFSET"));
        }
        job = (PeriodicJob) built;
        System.err.println("the host is ready");
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Host.class, arguments);
    }

    @Scheduled(fixedDelay = 1000)
    void fire() throws Exception {
        if (election == null) {
            job.runOnce(EVERY, Host::bill);
        } else {
            election.run(_ -> job.run(EVERY, Duration.ofSeconds(1), Host::bill));
        }
    }

    @EventListener(ContextClosedEvent.class)
    void stop() {
        if (election != null) {
            election.close();
        }
        job.close();
    }

    @Override
    public void close() {
        client.close();
    }

    /** Like JDBC, the socket ignores interrupts. */
    private static void bill(JobRun run) throws Exception {
        String[] address = System.getenv("LEDGER").split(":");
        try (var ledger = new Socket(address[0], Integer.parseInt(address[1]))) {
            var output = new PrintStream(ledger.getOutputStream());
            output.println(System.getenv("HOST") + " " + ProcessHandle.current().pid() + " " + run.period() + " " + run.attempt());
            String order = new Scanner(ledger.getInputStream()).nextLine();
            if (order.equals("fail")) {
                output.print("failed");
                throw new IOException("the ledger has failed the run");
            }
            if (order.equals("check") && run.isStopping()) {
                output.print("stopped");
                run.check();
            }
            output.print("billed");
        }
    }

    private static boolean isSet(String name) {
        return System.getenv(name) != null;
    }

    private static Duration seconds(String name) {
        return Duration.ofSeconds(Long.parseLong(System.getenv(name)));
    }
}
