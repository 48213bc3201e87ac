package billing;

import io.quorate.locks.Election;
import io.quorate.locks.Quorate;
import org.apache.curator.framework.CuratorFramework;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.DependsOn;

/** A billing service: the leader charges all due orders once per period, and any instance charges one on request. */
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
    @DependsOn("billing") // Spring closes the election first, and then the client and the work's connection pool
    Election election(CuratorFramework client) {
        return new Election(client, "/billing/leader");
    }

    @Bean
    ApplicationRunner campaign(Election election, Billing billing) {
        return arguments -> new Thread(() -> {
            try {
                election.run(billing::lead);
            } catch (Exception error) {
                throw new IllegalStateException("the election has failed", error); // isLive() is now false
            }
        }, "leader").start();
    }
}
