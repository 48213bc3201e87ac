package billing;

import io.quorate.locks.PeriodicJob;
import io.quorate.locks.Quorate;
import java.time.Duration;
import org.apache.curator.framework.CuratorFramework;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.DependsOn;

/** A billing service: one of the instances charges all subscribers once a day, and any instance charges an order on request. */
@SpringBootApplication
public class Application {
    public static void main(String[] arguments) {
        SpringApplication.run(Application.class, arguments);
    }

    @Bean
    CuratorFramework client() throws Exception {
        return Quorate.connect();
    }

    @Bean
    @DependsOn("billing") // Spring closes the job first, and then the client and the work's connection pool
    PeriodicJob job(CuratorFramework client) {
        return new PeriodicJob(client, "/billing/job").withCatchUp();
    }

    @Bean(initMethod = "start")
    Thread loop(PeriodicJob job, Billing billing, @Value("${billing.interval-seconds:86400}") long seconds) {
        return new Thread(() -> {
            try {
                job.run(Duration.ofSeconds(seconds), /* retryAfter= */ Duration.ofSeconds(1), billing::bill);
            } catch (Exception error) {
                throw new IllegalStateException("the job's loop has ended", error); // /livez now fails
            }
        }, "billing");
    }
}
