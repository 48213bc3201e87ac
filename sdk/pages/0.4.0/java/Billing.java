import io.quorate.locks.Election;
import org.apache.curator.framework.CuratorFramework;

class Billing {
    static void lead(CuratorFramework client) throws Exception {
        Election election = new Election(client, "/leader/billing");
        Runtime.getRuntime().addShutdownHook(new Thread(election::close));
        election.run(term -> {
            while (true) {
                System.out.println("billing with token " + term.token());
                Thread.sleep(1000);
            }
        });
    }
}
